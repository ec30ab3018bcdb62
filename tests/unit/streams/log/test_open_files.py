"""Partitions close files when too many are open, and descriptor exhaustion is neither corruption nor fatal."""

import os
import resource
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from headworks.errors import Corrupt, Refused, Unavailable
from headworks.streams.log import topic_metadata
from headworks.streams.log.log import Log
from headworks.streams.log.partition import Partition
from headworks.streams.log.record_batch import Record
from support.log_batches import NOW_MS, values
from support.waiting import wait_for

PARTITIONS = 40
SYNCED = 24  # files of those that are synced at the moment


def open_files(home: Path) -> int:
    """How many files of topics this process has open."""
    count = 0
    for fd in os.listdir("/proc/self/fd"):
        try:
            count += os.readlink(f"/proc/self/fd/{fd}").startswith(str(home / "data"))
        except FileNotFoundError:  # that of the list itself
            continue
    return count


@contextmanager
def no_descriptors() -> Iterator[None]:
    """Exhaust the file descriptors until the block exits."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (3, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def partition_of(log: Log, name: str, number: int = 0) -> Partition:
    partition_log = log.partition(name, number)
    assert isinstance(partition_log, Partition)
    return partition_log


def test_many_partitions_need_few_files(tmp_path: Path) -> None:
    with Log.open(tmp_path) as log:
        log.files.files_max = 40
        log.create("t", partitions=PARTITIONS, configs={"segment.bytes": "1024"})
        held = partition_of(log, "t")
        for turn in range(12):
            for number in range(PARTITIONS):
                log.partition("t", number).write(values(f"{turn}" * 40), now_ms=NOW_MS)
                assert open_files(tmp_path) <= 40 + SYNCED
        log.flush()
        for number in range(PARTITIONS):
            seen, partition = 0, partition_of(log, "t", number)
            assert len(partition.segments.bases) > 1
            while records := partition.records(seen):
                assert [record.value for record in records] == [b"%d" % (seen + at) * 40 for at in range(len(records))]
                seen += len(records)
            assert seen == 12 and open_files(tmp_path) <= 40 + SYNCED
        assert held is log.partition("t") and held.write(values("x"), now_ms=NOW_MS).base_offset == 12
    with Log.open(tmp_path) as log:
        assert [log.partition("t", number).end for number in range(PARTITIONS)] == [13] + [12] * (PARTITIONS - 1)
        log.maintain(NOW_MS)
        assert log.problems == {}


def test_the_deletion_of_a_closed_file_is_detected(tmp_path: Path) -> None:
    with Log.open(tmp_path) as log:
        for name in ("a", "b"):
            log.create(name)
            log.partition(name).write(values("1", "2"), now_ms=NOW_MS)
        log.flush()
        for name in ("a", "b"):
            wait_for(partition_of(log, name).release)  # not while its last sync ends
            (segment,) = (tmp_path / "data" / f"{name}-0").glob("*.log")
            segment.unlink()
        log.maintain(NOW_MS)
        assert set(log.problems) == {("a", 0), ("b", 0)}
        for name in ("a", "b"):
            with pytest.raises(Corrupt):
                log.partition(name).records(0)
            assert log.partition(name).write(values("3"), now_ms=NOW_MS).base_offset == 2, "no offset is given twice"


def test_descriptor_exhaustion_is_not_corruption(tmp_path: Path) -> None:
    with Log.open(tmp_path) as log:
        log.create("t", partitions=3)
        for number in range(2):
            log.partition("t", number).write(values("1"), now_ms=NOW_MS)
        log.flush()
        wait_for(partition_of(log, "t", 1).release)
        partition_of(log, "t").write(values("2"), now_ms=NOW_MS)
        with no_descriptors():
            for number in (1, 2):
                with pytest.raises(Unavailable) as caught:
                    log.partition("t", number).write(values("2"), now_ms=NOW_MS)
                assert caught.value.code == "exhausted"
            with pytest.raises(Unavailable):
                log.partition("t", 1).records(0)
            log.maintain(NOW_MS)
            assert log.problems == {} and "open" in log.shortage
            log.flush()
        for number in range(3):
            log.partition("t", number).write(values("3"), now_ms=NOW_MS)
        log.flush()
        log.maintain(NOW_MS)
        assert log.shortage == ""
        stored_values = [[record.value for record in log.partition("t", number).records(0)] for number in range(3)]
        assert stored_values == [[b"1", b"2", b"3"], [b"1", b"3"], [b"3"]]


def test_a_sync_that_cannot_open_its_file_is_retried(tmp_path: Path) -> None:
    with Log.open(tmp_path) as log:
        log.create("t")
        partition = partition_of(log, "t")
        with no_descriptors():
            with partition.disk.lock:  # its files are closed before they are synced
                partition.write(values("1"), now_ms=NOW_MS)
                partition.segments.release()
                partition.disk.release()
            with pytest.raises(Unavailable):
                partition.sync()
            log.advance()
            assert partition.high_watermark == 0

        def synced() -> bool:
            log.advance()
            return partition.high_watermark == 1

        wait_for(synced)


def test_a_compaction_that_cannot_install_its_files_loses_nothing(tmp_path: Path) -> None:
    with Log.open(tmp_path) as log:
        log.create("t", configs={"cleanup.policy": "compact", "segment.bytes": "1024", "durability": "none"})
        for number in range(60):
            log.partition("t").write(values(f"{number}" * 30, key=b"%d" % (number % 5)), now_ms=NOW_MS)
        partition_of(log, "t").sync()
        (job,) = log.maintain(NOW_MS + 1000)
        job.run()
        with no_descriptors(), pytest.raises(OSError, match="Too many open files"):
            job.finish()
        for _ in range(2):
            newest = {record.key: record.value for record in everything(log)}
            assert newest == {b"%d" % (number % 5): b"%d" % number * 30 for number in range(55, 60)}
            for again in log.maintain(NOW_MS + 1000):
                again.run()
                again.finish()
        assert log.partition("t").count() < 30 and log.verify() == []


def everything(log: Log) -> Iterator[Record]:
    offset = 0
    while records := log.partition("t").records(offset):
        yield from records
        offset = records[-1].offset + 1


def test_more_partitions_than_the_machine_can_serve_are_refused(tmp_path: Path) -> None:
    topic_metadata.check_room(tmp_path, 0, 1000)
    with pytest.raises(Refused, match=r"cannot add 1000 partitions to the existing 1000000000: .* capacity for 0"):
        topic_metadata.check_room(tmp_path, 10**9, 1000)
