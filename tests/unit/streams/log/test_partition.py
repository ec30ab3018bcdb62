"""A single partition: visibility, rejected writes and durability."""

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks.errors import Conflict, NotFound, Refused
from headworks.streams.log.isolation import COMMITTED
from headworks.streams.log.log import Log
from headworks.streams.log.partition import Partition
from headworks.streams.log.partition_state import CHECKPOINT_BATCHES, PartitionState
from headworks.streams.log.record_batch import HEADER_SIZE, Record, pack, read_header, seal
from headworks.streams.log.recovery.inventory import POINT_NAME, Inventory
from headworks.streams.log.recovery.recovery_point import RecoveryPoint
from headworks.streams.log.topic_metadata import mark_deleted
from support.log_batches import NOW_MS, resealed, sent_by, values
from support.waiting import wait_for


@pytest.fixture
def log(tmp_path: Path) -> Iterator[Log]:
    with Log.open(tmp_path) as opened:
        yield opened


def new(log: Log, name: str = "t", **configs: str) -> Partition:
    log.create(name, configs={key.replace("_", "."): value for key, value in configs.items()})
    partition = log.partition(name)
    assert isinstance(partition, Partition)
    return partition


def texts(records: list[Record]) -> list[str]:
    return [(record.value or b"").decode() for record in records]


def code(caught: pytest.ExceptionInfo[Refused | NotFound]) -> str:
    return caught.value.code


def test_records_are_neither_visible_nor_acknowledged_before_the_sync(log: Log) -> None:
    partition = new(log)
    called: list[str] = []
    done = partition.write(values("a", "b"), now_ms=NOW_MS)
    partition.when(done.last_offset + 1, lambda: called.append("written"))
    partition.on_advance(lambda: called.append("risen"))
    cancel = partition.on_advance(lambda: called.append("cancelled"))
    cancel()
    assert (partition.end, partition.high_watermark, called) == (2, 0, [])
    assert partition.read(0, 100).records == b""
    assert partition.read(2, 100).records == b"", "between high watermark and end there is nothing, and no error"
    wait_for(lambda: log.advance() or called)  # the syncing thread brings it, without `settle`
    assert called == ["written", "risen"]
    assert texts(partition.records(0)) == ["a", "b"]
    partition.when(1, lambda: called.append("at once"))
    assert called[-1] == "at once"


def test_durability_each_and_none_expose_records_immediately(log: Log) -> None:
    for durability in ("each", "none"):
        partition = new(log, durability, durability=durability)
        partition.write(values("a"), now_ms=NOW_MS)
        assert partition.high_watermark == 1


def test_offsets_are_patched_and_batches_keep_their_bytes(log: Log) -> None:
    partition = new(log, durability="none")
    batch = seal(pack(values("a", "b", "c")), 0)
    partition.append(batch, now_ms=NOW_MS)
    done = partition.append(batch + batch, now_ms=NOW_MS)
    assert (done.base_offset, done.last_offset, done.append_time_ms) == (3, 8, -1)
    data = partition.read(4, 1).records  # an offset inside of a batch gives the whole batch
    header = read_header(data)
    assert header is not None and header.base_offset == 3 and len(data) == len(batch)
    assert data[12:] == batch[12:]
    assert [record.offset for record in partition.records(4)] == [4, 5, 6, 7, 8]


@pytest.mark.parametrize("offset", [-1, 4])
def test_offsets_outside_of_the_log_are_out_of_range(log: Log, offset: int) -> None:
    partition = new(log, durability="none")
    partition.write(values("a", "b", "c"), now_ms=NOW_MS)
    with pytest.raises(NotFound) as caught:
        partition.read(offset, 100)
    assert code(caught) == "offset_out_of_range" and caught.value.detail["end"] == 3


def test_refused_batches_are_not_written(log: Log) -> None:
    partition = new(log, max_message_bytes="500", durability="none", message_timestamp_after_max_ms="3600000")
    good = seal(pack(values("a", "b")), 0)
    broken, short, control = bytearray(good), bytearray(good), bytearray(good)
    broken[-1] ^= 1
    short[57:61] = (1).to_bytes(4, "big")
    control[22] = 0x20
    late = seal(pack(values("x", at_ms=NOW_MS + 3600_001)), 0)
    for data, reason in (
        (broken, "corrupt_message"),
        (good[:-1], "corrupt_message"),
        (good + b"x", "corrupt_message"),
        (b"", "invalid_record"),
        (resealed(short), "invalid_record"),
        (resealed(control), "invalid_record"),
        (late, "invalid_timestamp"),
        (seal(pack(values("x" * 500)), 0), "message_too_large"),
        (sent_by((1, 0), 0, values("a")) * 2, "invalid_record"),
    ):
        with pytest.raises(Refused) as caught:
            partition.append(data, now_ms=NOW_MS)
        assert code(caught) == reason
    assert partition.end == 0 and partition.size_bytes == 0


def test_compacted_topics_need_keys_and_internal_ones_the_coordinator(log: Log) -> None:
    partition = new(log, "c", cleanup_policy="compact")
    with pytest.raises(Refused) as caught:
        partition.write(values("a", key=None), now_ms=NOW_MS)
    assert code(caught) == "invalid_record"
    log.create("__inner", internal=True)
    with pytest.raises(Refused) as caught:
        log.partition("__inner").write(values("a"), now_ms=NOW_MS)
    assert code(caught) == "read_only"
    log.partition("__inner").write(values("a"), now_ms=NOW_MS, coordinator=True)


def test_a_topic_can_use_log_append_time(log: Log) -> None:
    partition = new(log, message_timestamp_type="LogAppendTime", durability="none")
    assert partition.write(values("a", at_ms=5), now_ms=NOW_MS).append_time_ms == NOW_MS
    assert partition.records(0)[0].timestamp_ms == NOW_MS
    assert partition.offset_at(NOW_MS) == (NOW_MS, 0)


def test_a_duplicate_batch_is_acknowledged_but_not_written(log: Log) -> None:
    partition = new(log)
    batch = sent_by((1, 0), 0, values("a", "b"))
    first = partition.append(batch, now_ms=NOW_MS)
    again = partition.append(batch, now_ms=NOW_MS)
    assert again == first._replace(duplicate=True) and partition.end == 2


def test_segments_roll_and_offsets_are_found_by_time(log: Log) -> None:
    partition = new(log, segment_bytes="2000", durability="none")
    for number in range(100):
        partition.write(values(f"{number}" * 30, f"{number}", at_ms=NOW_MS + 10 * number), now_ms=NOW_MS)
    assert len(partition.segments.bases) > 5
    assert partition.offset_at(NOW_MS + 501) == (NOW_MS + 510, 102)
    assert partition.offset_at(0) == (NOW_MS, 0)
    assert partition.offset_at(NOW_MS + 10_000) is None
    assert partition.newest() == (NOW_MS + 990, 198)
    assert partition.count() == 200
    assert partition.delete_records(33) == 33
    assert partition.count() == 167 and partition.log_start == 33
    assert partition.records(33)[0].offset == 33
    with pytest.raises(NotFound):
        partition.read(32, 1)


def test_committed_readers_see_committed_transactions_only(log: Log) -> None:
    partition = new(log, durability="none")
    partition.append(sent_by((1, 0), 0, values("no"), transactional=True), now_ms=NOW_MS)
    partition.append(sent_by((2, 0), 0, values("yes"), transactional=True), now_ms=NOW_MS)
    partition.write(values("plain"), now_ms=NOW_MS)
    assert (partition.last_stable_offset, partition.high_watermark) == (0, 3)
    assert partition.records(0) == [] and texts(partition.records(0, isolation=0)) == ["no", "yes", "plain"]
    partition.end_transaction(1, 0, commit=False, coordinator_epoch=0, now_ms=NOW_MS)
    assert partition.last_stable_offset == 1
    assert [opened.producer_id for opened in partition.transactions()] == [2]
    partition.end_transaction(2, 0, commit=True, coordinator_epoch=0, now_ms=NOW_MS)
    assert texts(partition.records(0)) == ["yes", "plain"]
    fetched = partition.read(0, 10_000, isolation=COMMITTED)
    assert fetched.aborted == [(1, 0)] and fetched.last_stable_offset == 5
    assert partition.read(0, 10_000).aborted == []


def test_a_fenced_producer_writes_no_more(log: Log) -> None:
    partition = new(log, durability="none")
    partition.append(sent_by((1, 0), 0, values("a"), transactional=True), now_ms=NOW_MS)
    partition.end_transaction(1, 1, commit=False, coordinator_epoch=0, now_ms=NOW_MS)  # the coordinator took over
    with pytest.raises(Refused) as caught:
        partition.append(sent_by((1, 0), 1, values("b"), transactional=True), now_ms=NOW_MS)
    assert code(caught) == "invalid_producer_epoch"


def test_deleting_a_topic_wakes_its_waiters(log: Log) -> None:
    partition = new(log)
    called: list[bool] = []
    partition.when(5, lambda: called.append(partition.closed))
    log.delete("t")
    assert called == [True] and not list((log.home / "data").iterdir())
    with pytest.raises(NotFound):
        log.partition("t")


def test_startup_finishes_an_interrupted_deletion_and_replaces_lost_metadata(tmp_path: Path) -> None:
    with Log.open(tmp_path) as log:
        for name in ("gone", "gone-2", "kept"):
            log.create(name, partitions=2)
            log.partition(name, 1).write(values(name), now_ms=NOW_MS)
        mark_deleted(tmp_path / "metadata", "gone")
        (tmp_path / "metadata" / "kept.json").unlink()
    with Log.open(tmp_path) as log:
        assert {name: topic.partitions for name, topic in log.topics.items()} == {"gone-2": 2, "kept": 2}
        assert texts(log.partition("kept", 1).records(0)) == ["kept"]
        assert texts(log.partition("gone-2", 1).records(0)) == ["gone-2"]
    assert not list(tmp_path.glob("data/gone-[01]")) and not (tmp_path / "metadata/gone.gone").exists()


def test_topics_are_created_grown_configured_and_found_again(tmp_path: Path) -> None:
    with Log.open(tmp_path) as log:
        topic = log.create("b.orders", partitions=2, configs={"retention.ms": "5"}, now_ms=NOW_MS)
        log.create("a")
        log.create("x" * 249)
        log.partition("x" * 249).write(values("a"), now_ms=NOW_MS)
        log.delete("x" * 249)
        for refused in ("", "..", "a/b", "x" * 250):
            with pytest.raises(Refused):
                log.create(refused)
        with pytest.raises(Conflict):
            log.create("a")
        with pytest.raises(Refused):
            log.grow("b.orders", 2)
        with pytest.raises(Refused, match=r"no\.such"):
            log.configure("a", {"no.such": "1"})
        with pytest.raises(Conflict):
            Log.open(tmp_path)
        log.grow("b.orders", 3)
        log.configure("b.orders", {"retention.ms": None, "retention.bytes": "7"})
        first_id = log.new_producer_id()
    with Log.open(tmp_path) as log:
        assert list(log.topics) == ["a", "b.orders"]
        reopened = log.topic("b.orders")
        assert (reopened.id, reopened.partitions, reopened.created_ms) == (topic.id, 3, NOW_MS)
        assert reopened.settings.retention_bytes == 7 and dict(reopened.configs) == {"retention.bytes": "7"}
        assert log.new_producer_id() > first_id


def test_a_batch_above_the_fetch_size_is_returned_whole(log: Log) -> None:
    partition = new(log, durability="none")
    for text in ("a" * 5000, "b" * 10, "c" * 5000):
        partition.write(values(text), now_ms=NOW_MS)
    assert [len(texts(partition.records(offset, 1))) for offset in range(3)] == [1, 1, 1]
    both = partition.read(1, 2 * HEADER_SIZE + 100).records
    header = read_header(both)
    assert header is not None and header.size == len(both)


def test_a_power_cut_that_leaves_a_later_segment_leaves_no_hole(tmp_path: Path) -> None:
    batch = sent_by((7, 0), 0, values("a"))
    with Log.open(tmp_path) as log:
        partition = new(log)
        for number in range(6):
            partition.append(sent_by((7, 0), number, values("a")), now_ms=NOW_MS)
            if number % 2:
                partition.roll()
        folder = partition.folder
    (folder / "state.json").unlink()
    (folder / POINT_NAME).write_bytes(RecoveryPoint(0, len(batch), len(batch), b"another start...").encode())
    os.truncate(folder / f"{0:020}.log", len(batch))  # only the second batch did not reach the disk
    with Log.open(tmp_path) as log:
        partition = log.partition("t")  # type: ignore[assignment]
        assert partition.truncation is not None and "offset 1 is missing" in partition.truncation.reason
        assert (partition.end, partition.segments.bases) == (1, [0])
        done = partition.append(sent_by((7, 0), 1, values("a")), now_ms=NOW_MS)  # its producer sends it again
        assert (done.base_offset, done.duplicate) == (1, False)


def saved_offset(partition: Partition) -> int:
    state = Inventory(partition.folder).state
    return state["offset"] if state else 0


def test_recovery_replays_only_the_batches_after_the_last_checkpoint(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    count, replayed, replay = 2 * CHECKPOINT_BATCHES + 10, [], PartitionState._replay
    with Log.open(tmp_path / "running") as log:
        partition = new(log)
        for number in range(count):
            partition.append(sent_by((7, 0), number, values("a")), now_ms=NOW_MS)
            if number % 512 == 511:
                partition.flush()
        partition.flush()
        shutil.copytree(tmp_path / "running", tmp_path / "crashed")
    monkeypatch.setattr(PartitionState, "_replay", lambda *arguments: replayed.append(replay(*arguments)))
    with Log.open(tmp_path / "crashed") as log:
        partition = log.partition("t")  # type: ignore[assignment]
        assert (len(replayed), partition.count(), partition.damage) == (10, count, {})
        assert partition.append(sent_by((7, 0), count - 1, values("a")), now_ms=NOW_MS).duplicate


def test_a_checkpoint_waits_for_the_sync_of_its_records(log: Log, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headworks.streams.log.partition_state.CHECKPOINT_BATCHES", 10)
    partition = new(log, durability="none")  # the high watermark is ahead of the disk
    synced = partition.sync()
    for _ in range(10):
        partition.write(values("a"), now_ms=NOW_MS)
    partition.advance(synced)
    partition.drop_unused_segments()
    assert saved_offset(partition) == 0
    partition.write(values("a"), now_ms=NOW_MS)
    partition.flush()
    assert saved_offset(partition) == 10
