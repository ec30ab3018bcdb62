"""The exact limits of retention, and the count of records that a reader loses to it."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks.streams.log.log import Log
from headworks.streams.log.partition import Partition
from headworks.streams.log.retention import Readers, apply_retention, apply_size_limit, count_records
from support.log_batches import NOW_MS, sent_by, values


@pytest.fixture
def log(tmp_path: Path) -> Iterator[Log]:
    with Log.open(tmp_path) as opened:
        yield opened


def partition_of(log: Log, configs: dict[str, str] | None = None, segments: int = 0) -> Partition:
    """A partition with one record in each closed segment, written at `NOW_MS`."""
    log.create("t")
    partition = log.partition("t")
    assert isinstance(partition, Partition)
    for _ in range(segments):
        partition.write(values("x"), now_ms=NOW_MS)
        partition.roll()
    log.flush()
    for path in partition.folder.glob("*.log"):
        os.utime(path, (NOW_MS / 1000, NOW_MS / 1000))
    log.configure("t", configs or {})
    return partition


@pytest.mark.parametrize("keep_ms", [0, 1000])
def test_a_segment_expires_only_after_the_time_limit(log: Log, keep_ms: int) -> None:
    partition = partition_of(log, {"retention.ms": str(keep_ms)}, segments=2)
    assert apply_retention(partition, NOW_MS + keep_ms) == 0
    assert apply_retention(partition, NOW_MS + keep_ms + 1) == 2


@pytest.mark.parametrize(("kept_segments", "extra_bytes", "start"), [(2, 1, 1), (2, 0, 2), (0, 0, 4)])
def test_the_size_limit_keeps_at_least_its_size(log: Log, kept_segments: int, extra_bytes: int, start: int) -> None:
    partition = partition_of(log, segments=4)
    log.configure("t", {"retention.bytes": str(kept_segments * partition.segments.size_of(0) + extra_bytes)})
    apply_size_limit(partition)
    assert partition.log_start == start


def test_old_records_outlast_their_write_by_the_grace_period(log: Log) -> None:
    partition, written_ms = partition_of(log, {"retention.ms": "1000"}, segments=1), NOW_MS + 60_000
    for path in partition.folder.glob("*.log"):
        os.utime(path, (written_ms / 1000, written_ms / 1000))
    assert [apply_retention(partition, written_ms + age_ms) for age_ms in (0, 999, 1000)] == [0, 0, 1]


def test_the_size_limit_spares_a_compacted_topic(log: Log) -> None:
    partition = partition_of(log, {"cleanup.policy": "compact", "retention.bytes": "1"}, segments=3)
    assert (apply_size_limit(partition), partition.log_start) == (0, 0)


def test_the_size_limit_spares_an_open_transaction(log: Log) -> None:
    partition = partition_of(log, segments=1)
    for sequence in range(3):
        partition.append(sent_by((1, 0), sequence, values("open"), transactional=True), now_ms=NOW_MS)
        partition.roll()
    log.flush()
    log.configure("t", {"retention.bytes": "1"})
    apply_size_limit(partition)
    assert partition.log_start == 1


class SlowReader(Readers):
    def needed_from(self, partition: Partition) -> int:
        return 0


@pytest.mark.parametrize(
    ("record_age_s", "segment_age_s", "readers", "is_closed"),
    [
        (4000, 300, Readers(), True),
        (4000, 299, Readers(), False),
        (300, 300, Readers(), False),
        (4000, 300, SlowReader(), False),
    ],
)
def test_the_active_segment_is_closed_only_if_it_can_expire(
    log: Log, record_age_s: int, segment_age_s: int, readers: Readers, is_closed: bool
) -> None:
    partition, now_ms = partition_of(log, {"retention.ms": "3600000"}), NOW_MS + 1000 * segment_age_s
    partition.write(values("x", at_ms=now_ms - 1000 * record_age_s), now_ms=NOW_MS)
    apply_retention(partition, now_ms, readers=readers)
    assert partition.segments.active.base_offset == int(is_closed)


def test_only_committed_records_count_as_lost(log: Log) -> None:
    partition = partition_of(log)
    partition.append(sent_by((1, 0), 0, values("aborted"), transactional=True), now_ms=NOW_MS)
    partition.append(sent_by((2, 0), 0, values("a", "b"), transactional=True), now_ms=NOW_MS)
    partition.end_transaction(1, 0, commit=False, now_ms=NOW_MS)
    partition.end_transaction(2, 0, commit=True, now_ms=NOW_MS)
    partition.append(sent_by((1, 0), 1, values("c"), transactional=True), now_ms=NOW_MS)
    partition.end_transaction(1, 0, commit=True, now_ms=NOW_MS)
    log.flush()
    assert [count_records(partition, first, 7) for first in range(8)] == [3, 3, 2, 1, 1, 1, 0, 0]
    assert count_records(partition, 0, 7, batches_max=2) == 6, "unexamined offsets count as records"


def test_the_grace_period_is_five_minutes_at_most(log: Log) -> None:
    partition = partition_of(log, {"retention.ms": "3600000"}, segments=1)
    written_ms = NOW_MS + 7_200_000
    for path in partition.folder.glob("*.log"):
        os.utime(path, (written_ms / 1000, written_ms / 1000))
    assert [apply_retention(partition, written_ms + age_ms) for age_ms in (0, 299_999, 300_000)] == [0, 0, 1]


def test_nothing_is_deleted_during_a_compaction(log: Log) -> None:
    partition = partition_of(log, {"retention.ms": "0", "retention.bytes": "0"}, segments=2)
    partition.cleaning = True
    assert (apply_size_limit(partition), apply_retention(partition, NOW_MS + 1000), partition.log_start) == (0, 0, 0)
