"""Retention and compaction remove the right records, without disturbing concurrent readers."""

import json
import os
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from headworks.streams.log import log_cleaner
from headworks.streams.log.committed_reader import CommittedReader
from headworks.streams.log.compaction_jobs import CompactionJob, due_compaction
from headworks.streams.log.log import Log
from headworks.streams.log.log_cleaner import MERGED, JobCancelled
from headworks.streams.log.partition import Partition
from headworks.streams.log.reader import Reader
from headworks.streams.log.record_batch import Record
from headworks.streams.log.recovery.inventory import PLAN_NAME
from headworks.streams.log.retention import apply_retention
from headworks.streams.log.segment import base_offsets
from headworks.streams.log.topic_settings import settings_of
from support.log_batches import NOW_MS, sent_by, values

DAY_MS = 24 * 3600 * 1000
COMPACT = {"cleanup.policy": "compact", "segment.bytes": "1500", "durability": "none"}


@pytest.fixture
def log(tmp_path: Path) -> Iterator[Log]:
    with Log.open(tmp_path) as opened:
        yield opened


def new(log: Log, configs: dict[str, str]) -> Partition:
    log.create("t", configs=configs)
    partition = log.partition("t")
    assert isinstance(partition, Partition)
    return partition


def fill(partition: Partition, count: int, keys: int = 5) -> None:
    for number in range(count):
        record = Record(b"%d" % (number % keys), b"%d" % number + b"." * 50, (), NOW_MS + number)
        partition.write([record], now_ms=NOW_MS + number)


def everything(partition: Partition, offset: int = 0) -> list[Record]:
    out: list[Record] = []
    while records := partition.records(offset):
        out += records
        offset = records[-1].offset + 1
    return out


def job_of(partition: Partition, now_ms: int = NOW_MS + 1000) -> CompactionJob:
    partition.sync()  # only data before the recovery point may be rewritten
    job = due_compaction(partition, now_ms)
    assert job is not None
    return job


def clean(partition: Partition, now_ms: int = NOW_MS + 1000) -> int:
    job = job_of(partition, now_ms)
    job.run()
    return job.finish()


def test_retention_by_time_and_size_removes_whole_old_segments(log: Log) -> None:
    partition = new(log, {"segment.bytes": "1500", "retention.ms": "1000", "durability": "none"})
    fill(partition, 100)
    assert apply_retention(partition, NOW_MS + 1000) == 0
    assert apply_retention(partition, NOW_MS + 1060) > 0
    assert 0 < partition.log_start <= 60
    assert everything(partition, partition.log_start)[-1].offset == 99
    log.configure("t", {"retention.ms": "-1", "retention.bytes": "3000"})
    assert apply_retention(partition, NOW_MS + DAY_MS) > 0
    assert 3000 <= partition.size_bytes <= 4600
    log.configure("t", {"retention.ms": "10", "retention.bytes": None})
    apply_retention(partition, NOW_MS + DAY_MS)
    assert (partition.log_start, partition.end, partition.size_bytes, partition.count()) == (100, 100, 0, 0)


@pytest.mark.parametrize(("configs", "grace_ms"), [({}, 300_000), ({"retention.ms": "10000"}, 10_000)])
def test_records_that_were_old_when_they_were_written_can_be_read(
    log: Log, configs: dict[str, str], grace_ms: int
) -> None:
    """They stay at least as long as in Apache Kafka, which checks retention every five minutes."""
    partition, now_ms = new(log, configs), round(time.time() * 1000)
    for day in range(30, 0, -1):
        partition.write([Record(b"k", b"v", (), now_ms - (day + 7) * DAY_MS)], now_ms=now_ms)
    care_for(log, partition, now_ms + grace_ms - 2000, times=3)
    assert len(everything(partition)) == 30
    care_for(log, partition, now_ms + grace_ms + 10_000, times=3)
    assert (partition.log_start, partition.count()) == (30, 0)


def test_compaction_preserves_record_age(log: Log) -> None:
    partition = new(log, {**COMPACT, "cleanup.policy": "compact,delete", "retention.ms": "10000"})
    fill(partition, 100)
    now_ms = round(time.time() * 1000)
    for path in partition.folder.glob("*.log"):
        os.utime(path, (now_ms / 1000 - 60, now_ms / 1000 - 60))
    assert clean(partition) > 0
    care_for(log, partition, now_ms, times=2)
    assert partition.count() == 0


def test_compaction_keeps_the_newest_of_each_key_at_its_offset(log: Log) -> None:
    partition = new(log, COMPACT)
    fill(partition, 100)
    before = {record.key: record for record in everything(partition)}
    assert clean(partition) > 0
    after = everything(partition)
    assert {record.key: record for record in after} == before
    assert len(after) < 30 and partition.count() == len(after)
    assert partition.log_start == 0 and partition.records(0)[0].offset > 0
    assert due_compaction(partition, NOW_MS + 1000) is None, "there is nothing new to compact"
    modes = {path.stat().st_mode & 0o777 for path in partition.folder.glob("0*")}
    assert modes == {0o640}  # users who may not read the records may not read the remaining ones either


def test_reads_stay_correct_during_a_compaction(log: Log) -> None:
    partition = new(log, COMPACT)
    fill(partition, 100)
    job = job_of(partition)
    seen = [partition.records(0, 1)[0]]
    job.run()
    seen += partition.records(1, 1)
    fill(partition, 5)
    job.finish()
    seen += everything(partition, 2)
    assert [record.offset for record in seen] == sorted({record.offset for record in seen})
    assert {record.key: record for record in seen} == {record.key: record for record in everything(partition)}


@pytest.mark.parametrize("read", [0, 3, 12, 40])
def test_a_direct_reader_misses_no_surviving_record_during_compaction(log: Log, read: int) -> None:
    """Data triggers read this way. They may hold an old segment open after its successors are gone."""
    partition = new(log, COMPACT)
    fill(partition, 100, keys=30)
    log.configure("t", {"segment.bytes": "100000"})
    job = job_of(partition)
    partition.advance(partition.sync())
    with CommittedReader(partition.folder) as follower:
        offset = 0
        while offset < read:
            _, offset = follower.read(offset, 1)
        job.run()
        job.finish()
        left, seen = everything(partition, offset), []
        while (chunk := follower.read(offset, 1))[1] > offset:
            seen += chunk[0]
            offset = chunk[1]
        assert [record.offset for record in left if record not in seen] == []


@pytest.mark.parametrize("steps", range(4))
def test_every_offset_can_be_read_while_a_compaction_replaces_files(log: Log, steps: int) -> None:
    """The new index briefly coexists with the old records."""
    partition = new(log, {**COMPACT, "segment.bytes": "30000"})
    fill(partition, 500, keys=300)
    job = job_of(partition)
    job.run()
    newest = {record.key: record.offset for record in everything(partition)}.values()
    (base, *_), *_ = plan = [merged.bases for merged in job.cleaning.merged]
    (partition.folder / PLAN_NAME).write_text(json.dumps(plan))
    for suffix in (".index", ".timeindex", ".log")[:steps]:
        fresh = partition.folder / f"{base:020d}{suffix}{MERGED}"
        assert suffix == ".log" or fresh.read_bytes() != fresh.with_suffix("").read_bytes()
        fresh.replace(fresh.with_suffix(""))
    for offset in newest:
        with Reader(partition.folder) as reader:
            assert reader.read(offset, 1)[0].offset == offset
    with Reader(partition.folder) as reader:
        assert set(newest) <= {batch.header.base_offset for block in reader.backward() for batch in block}


def test_tombstones_expire_after_a_day(log: Log) -> None:
    partition = new(log, {**COMPACT, "min.cleanable.dirty.ratio": "0"})
    partition.write([Record(b"gone", b"x", (), NOW_MS)], now_ms=NOW_MS)
    partition.write([Record(b"gone", None, (), NOW_MS)], now_ms=NOW_MS)
    fill(partition, 50)
    clean(partition)
    assert [record.value for record in everything(partition) if record.key == b"gone"] == [None]
    fill(partition, 50)
    clean(partition, NOW_MS + DAY_MS)
    assert b"gone" in {record.key for record in everything(partition)}
    fill(partition, 50)
    clean(partition, NOW_MS + DAY_MS + 1001)
    assert b"gone" not in {record.key for record in everything(partition)}


def test_aborted_records_are_removed_before_their_marker(log: Log) -> None:
    partition = new(log, {**COMPACT, "min.cleanable.dirty.ratio": "0"})
    partition.append(sent_by((1, 0), 0, values("no", key=b"0"), transactional=True), now_ms=NOW_MS)
    partition.end_transaction(1, 0, commit=False, coordinator_epoch=0, now_ms=NOW_MS)
    partition.append(sent_by((1, 0), 1, values("yes", key=b"mine"), transactional=True), now_ms=NOW_MS)
    assert due_compaction(partition, NOW_MS) is None, "an open transaction keeps its segment from being compacted"
    partition.end_transaction(1, 0, commit=True, coordinator_epoch=0, now_ms=NOW_MS)
    fill(partition, 50)
    for now_ms in (NOW_MS, NOW_MS + 2 * DAY_MS):
        clean(partition, now_ms)
        fill(partition, 50)
        assert [record.value for record in everything(partition) if record.key == b"mine"] == [b"yes"]
        unfiltered = partition.records(0, isolation=0)
        assert b"no" not in {record.value for record in unfiltered}
    assert partition.read(0, 100, isolation=1).aborted == []


def test_a_producers_last_sequence_outlives_its_records(tmp_path: Path) -> None:
    with Log.open(tmp_path) as log:
        partition = new(log, COMPACT)
        batch = sent_by((1, 0), 0, values("old", key=b"0"))
        partition.append(batch, now_ms=NOW_MS)
        fill(partition, 50)
        clean(partition)
        assert b"old" not in {record.value for record in everything(partition)}
    (tmp_path / "data" / "t-0" / "state.json").unlink()
    with Log.open(tmp_path) as log:
        assert log.partition("t").append(batch, now_ms=NOW_MS).duplicate


@pytest.mark.parametrize("steps", range(7))
def test_an_interrupted_merge_is_completed(tmp_path: Path, steps: int) -> None:
    """The process crashed after storing the plan and completing some steps."""
    with Log.open(tmp_path) as log:
        partition = new(log, {**COMPACT, "segment.bytes": "3000"})
        fill(partition, 100)
        log.configure("t", {"segment.bytes": "100000"})
        before = {record.key: record for record in everything(partition)}
        job = job_of(partition)
        job.run()
        plan = [merged.bases for merged in job.cleaning.merged]
        assert len(plan[0]) > 2
        folder = partition.folder
        (folder / PLAN_NAME).write_text(json.dumps(plan))
        fresh = [folder / f"{plan[0][0]:020d}{suffix}{MERGED}" for suffix in (".index", ".timeindex", ".log")]
        for path in fresh[:steps]:
            path.replace(path.with_suffix(""))
        for base in plan[0][1 : 1 + max(0, steps - 3)]:
            (folder / f"{base:020d}.log").unlink()
        partition.abandon()
    with Log.open(tmp_path) as log:
        partition = log.partition("t")  # type: ignore[assignment]
        after = everything(partition)
        assert {record.key: record for record in after} == before and len(after) < 40
        assert (
            len(base_offsets(folder)) == 2 and not list(folder.glob(f"*{MERGED}")) and not (folder / PLAN_NAME).exists()
        )
        assert partition.count() == len(after)


def test_a_compaction_that_failed_changes_nothing(log: Log) -> None:
    partition = new(log, COMPACT)
    fill(partition, 100)
    before = everything(partition)
    job = job_of(partition)
    assert job.finish() == 0  # `run` raised or was never called
    assert everything(partition) == before and not list(partition.folder.glob(f"*{MERGED}"))
    assert clean(partition) > 0, "the next one works"


def care_for(log: Log, partition: Partition, now_ms: int, times: int = 1) -> None:
    """Run maintenance and syncs, as the broker does periodically."""
    for _ in range(times):
        partition.advance(partition.sync())
        for job in log.maintain(now_ms):
            job.run()
            job.finish()


def test_time_retention_is_enforced_during_writes(log: Log) -> None:
    partition = new(log, {"retention.ms": "21000"})
    for second in range(600):
        now_ms = NOW_MS + second * 1000
        partition.write([Record(b"k", b"v", (), now_ms)], now_ms=now_ms)
        if second % 5 == 0:
            care_for(log, partition, now_ms)
            assert now_ms - partition.records(partition.log_start)[0].timestamp_ms <= 40_000
            assert len(partition.segments.bases) <= 6
    care_for(log, partition, now_ms + 30_000, times=2)
    assert partition.count() == 0, "also the last ones go when no client writes any more"


def test_size_retention_is_enforced_during_writes(log: Log) -> None:
    partition = new(log, {"retention.ms": str(DAY_MS), "retention.bytes": "1000000"})
    for _ in range(400):
        partition.write([Record(b"k", b"v" * 500, (), NOW_MS)] * 100, now_ms=NOW_MS)
        log.flush()
        assert partition.size_bytes <= 1_300_000 and len(partition.segments.bases) <= 11
    assert partition.size_bytes >= 1_000_000


def test_records_of_last_year_do_not_get_a_segment_each(log: Log) -> None:
    partition = new(log, {"retention.ms": str(3600 * 1000)})
    for day in range(365):
        partition.write([Record(b"k", b"v", (), NOW_MS - (365 - day) * DAY_MS)], now_ms=NOW_MS + day)
    assert len(partition.segments.bases) == 1
    partition.write([Record(b"k", b"v", (), NOW_MS)], now_ms=NOW_MS + 600_000)
    assert len(partition.segments.bases) == 2, "its age is that of the file"


def test_a_compacted_topic_is_compacted_long_before_its_segment_is_full(log: Log) -> None:
    partition = new(log, {"cleanup.policy": "compact", "retention.ms": "-1"})
    for number in range(600):
        records = [Record(b"%d" % key, b"%d" % number, (), NOW_MS) for key in range(100)]
        partition.write(records, now_ms=NOW_MS)
    care_for(log, partition, NOW_MS + 5000, times=2)
    assert partition.count() == 100 and partition.size_bytes < 10_000
    newest = {record.key: record.value for record in everything(partition)}
    assert newest == {b"%d" % key: b"599" for key in range(100)}


def test_few_new_records_are_compacted_after_an_hour(log: Log) -> None:
    partition = new(log, {"cleanup.policy": "compact", "retention.ms": "-1"})
    fill(partition, 50)
    for after_ms, left in ((60_000, 50), (4_000_000, 5)):
        care_for(log, partition, NOW_MS + after_ms, times=2)
        assert partition.count() == left


def test_segment_settings_are_derived_from_retention_by_default() -> None:
    def segments(**configs: str) -> tuple[int, int]:
        settings = settings_of({name.replace("_", "."): value for name, value in configs.items()})
        return settings.segment_bytes, settings.segment_ms

    whole, week_ms = 256 << 20, 7 * DAY_MS
    assert segments() == (whole, week_ms // 8)
    assert segments(retention_ms="-1") == (whole, week_ms)
    assert segments(retention_ms="1", retention_bytes="1") == (65536, 10_000), "no thousands of tiny files"
    assert segments(retention_ms=str(365 * DAY_MS), retention_bytes=str(1 << 40)) == (whole, week_ms)
    assert segments(retention_bytes="8000000", segment_ms="5") == (1_000_000, 5)
    assert segments(retention_bytes="8000000", segment_bytes="5000") == (5000, week_ms // 8)
    assert segments(cleanup_policy="compact", retention_ms="1000") == (whole, week_ms)


def test_a_segment_that_contains_the_read_limit_is_not_rewritten(log: Log) -> None:
    """A marker grows when it is compacted; a limit at the old end of the segment would cut the last batch."""
    partition = new(log, {**COMPACT, "durability": "group"})
    partition.append(sent_by((1, 0), 0, values("a"), transactional=True), now_ms=NOW_MS)
    for _ in range(2):
        partition.end_transaction(1, 0, commit=True, coordinator_epoch=0, now_ms=NOW_MS)
    partition.write([Record(b"last", b"one", (), NOW_MS)], now_ms=NOW_MS)
    log.flush()
    partition.roll()
    partition.sync()  # the owner has not applied the result
    assert due_compaction(partition, NOW_MS + 1000) is None
    log.advance()
    partition.advance(partition.sync())
    clean(partition)
    assert everything(partition)[-1].key == b"last"


def test_maintenance_covers_all_topics(log: Log) -> None:
    partition = new(log, {**COMPACT, "durability": "group"})
    fill(partition, 100)
    log.flush()
    (job,) = log.maintain(NOW_MS + 1000)
    assert log.maintain(NOW_MS + 1000) == [], "one job per partition at a time"
    job.run()
    assert job.finish() > 0


def test_maintenance_reports_a_completed_pass_over_many_partitions(log: Log) -> None:
    partition = new(log, {**COMPACT, "durability": "group"})
    log.create("before", partitions=120)
    fill(partition, 100)
    log.flush()
    jobs = []
    for _ in range(3):
        jobs += log.maintain(NOW_MS + 1000)
        assert log.round_complete == bool(jobs), "the only topic with records comes last"
    assert [job.partition for job in jobs] == [partition]
    jobs[0].finish()


def test_producer_state_survives_a_crash_and_record_expiry(tmp_path: Path) -> None:
    batch = sent_by((1, 0), 0, values("a"))
    for life in range(3):
        log = Log.open(tmp_path)
        partition = log.partition("t") if life else new(log, {"segment.bytes": "1500"})
        assert isinstance(partition, Partition)
        assert partition.append(batch, now_ms=NOW_MS).duplicate == (life > 0)
        if life == 0:
            fill(partition, 50)  # the snapshots of these segments are never saved
        if life == 1:
            partition.delete_records(40)
            assert partition.segments.bases[0] > 0
        log._sync_threads.close()
        partition.abandon()
        os.close(log._lock_fd)


def test_a_cancelled_compaction_changes_no_record(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write_replacement = log_cleaner.write_replacement

    def write_and_cancel(directory: Path, base: int, batches: Iterator[bytes]) -> tuple[int, int]:
        written = write_replacement(directory, base, batches)
        job.cancel()
        return written

    monkeypatch.setattr(log_cleaner, "write_replacement", write_and_cancel)
    with Log.open(tmp_path) as log:
        partition = new(log, COMPACT)
        fill(partition, 100)
        records = everything(partition)
        job = job_of(partition)
        with pytest.raises(JobCancelled):
            job.run()
        assert list(partition.folder.glob(f"*{MERGED}"))
    with Log.open(tmp_path) as log:
        assert everything(log.partition("t")) == records
        assert not list(partition.folder.glob(f"*{MERGED}"))


@pytest.mark.parametrize(
    ("gently", "small_bytes", "rests"), [(True, 10**6, True), (True, 99, False), (False, 10**6, False)]
)
def test_only_a_small_compaction_pauses_for_clients(
    log: Log, monkeypatch: pytest.MonkeyPatch, gently: bool, small_bytes: int, rests: bool
) -> None:
    partition, slept = new(log, COMPACT), list[float]()
    fill(partition, 100)
    monkeypatch.setattr(log_cleaner, "WORK_S", 0.0)
    monkeypatch.setattr(log_cleaner, "SMALL_BYTES", small_bytes)
    monkeypatch.setattr(log_cleaner, "time", SimpleNamespace(perf_counter=time.perf_counter, sleep=slept.append))
    job = job_of(partition)
    job.run(gently=gently)
    assert job.finish() > 0 and bool(slept) == rests
