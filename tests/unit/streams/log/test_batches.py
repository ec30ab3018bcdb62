"""Concurrent appends from several producers: the result of each, and atomic failure on a full disk."""

import resource
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from headworks.errors import Error
from headworks.streams.log.joined_writes import WRITE_BYTES_MAX, AppendResult, ValidatedBatches, group_batches
from headworks.streams.log.log import Log
from headworks.streams.log.partition import Partition
from headworks.streams.log.record_batch import pack, seal
from support.log_batches import NOW_MS, sent_by, values


@pytest.fixture
def partition(tmp_path: Path) -> Iterator[Partition]:
    with Log.open(tmp_path) as log:
        log.create("t")
        opened = log.partition("t")
        assert isinstance(opened, Partition)
        yield opened
        log.flush()


def plain(partition: Partition, text: str) -> ValidatedBatches:
    return partition.validate(seal(pack(values(text)), 0), now_ms=NOW_MS)


def sent(partition: Partition, producer: int, sequence: int, text: str) -> ValidatedBatches:
    return partition.validate(sent_by((producer, 0), sequence, values(text)), now_ms=NOW_MS)


def short(outcomes: list[AppendResult | Error]) -> list[int | str]:
    """Offsets (negative for duplicates) and error codes."""
    return [
        outcome.code
        if isinstance(outcome, Error)
        else -outcome.base_offset
        if outcome.duplicate
        else outcome.base_offset
        for outcome in outcomes
    ]


def test_each_producer_gets_the_result_of_its_own_batch(partition: Partition) -> None:
    """Even with duplicates or sequence gaps within a coalesced write."""
    outcomes = partition.append_all(
        [
            plain(partition, "a"),
            sent(partition, 7, 0, "b"),
            sent(partition, 8, 5, "c"),
            sent(partition, 7, 0, "b"),
            sent(partition, 7, 2, "left one out"),
            sent(partition, 7, 1, "d"),
            plain(partition, "e"),
        ],
        now_ms=NOW_MS,
    )
    assert short(outcomes) == [0, 1, 2, -1, "out_of_order_sequence", 3, 4]
    partition.advance(partition.sync())
    assert [record.value for record in partition.records(0)] == [b"a", b"b", b"c", b"d", b"e"]


def test_only_small_appends_are_coalesced(partition: Partition) -> None:
    small, large = plain(partition, "x"), plain(partition, "x" * WRITE_BYTES_MAX)
    assert [len(run) for run in group_batches([small] * 100, WRITE_BYTES_MAX)] == [100]
    assert [len(run) for run in group_batches([small, small, large, small], WRITE_BYTES_MAX)] == [2, 1, 1]
    assert [len(run) for run in group_batches([small] * 3, 0)] == [1, 1, 1]
    assert list(group_batches([], WRITE_BYTES_MAX)) == []


@contextmanager
def room_for(size_bytes: int) -> Iterator[None]:
    """Limit the file size of this process."""
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size_bytes, before[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)


def test_a_full_disk_fails_a_coalesced_write_atomically(partition: Partition) -> None:
    partition.append_all([sent(partition, 7, 0, "a")], now_ms=NOW_MS)
    offers = [sent(partition, 7, 1, "b"), sent(partition, 8, 0, "c"), plain(partition, "d")]
    before = partition.size_bytes
    with room_for(before + len(offers[0].data) + 10):
        assert short(partition.append_all(offers, now_ms=NOW_MS)) == ["disk"] * 3
    assert (partition.end, partition.size_bytes) == (1, before)
    assert short(partition.append_all(offers, now_ms=NOW_MS)) == [1, 2, 3], "they may be sent again"
