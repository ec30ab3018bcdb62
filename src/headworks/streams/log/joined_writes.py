"""Coalesces the writes of several producers to one partition into one system call. Pure.

Hundreds of requests may carry one record each, and a separate write would cost more than the record. Small batches are
therefore written in *groups*. A group holds at most one request per producer, because the next expected sequence number
depends on whether the previous write succeeded.

Read next: `validation.py`, which validates the batches, and `partition.py`, which writes them.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from headworks.errors import Error, Refused
from headworks.streams.log.producer_state import ProducerStates
from headworks.streams.log.record_batch import BatchHeader
from headworks.streams.log.validation import set_offset

WRITE_BYTES_MAX = 64 * 1024


class ValidatedBatches(NamedTuple):
    """Whole batches, which may be patched in place, and their headers."""

    data: memoryview
    headers: list[BatchHeader]


class AppendResult(NamedTuple):
    """The offsets of an append. `append_time_ms` is -1 if records keep their producer's timestamps."""

    base_offset: int
    last_offset: int
    append_time_ms: int
    log_start: int
    duplicate: bool


class NumberedBatches(NamedTuple):
    """A group with offsets: the result of each request, provided that `data` can be written."""

    outcomes: list[AppendResult | Error]
    data: memoryview
    headers: list[BatchHeader]


def group_batches(writes: Sequence[ValidatedBatches], bytes_max: int) -> Iterator[list[ValidatedBatches]]:
    """Group batches for writing. Write each group before taking the next."""
    group: list[ValidatedBatches] = []
    size, producers = 0, set[int]()
    for write in writes:
        producer_id = write.headers[0].producer_id
        size += len(write.data)
        if group and (size > bytes_max or producer_id in producers):
            yield group
            group, size = [], len(write.data)
            producers.clear()
        group.append(write)
        if producer_id >= 0:
            producers.add(producer_id)
    if group:
        yield group


def assign_offsets(
    group: list[ValidatedBatches], producers: ProducerStates, offset: int, append_time_ms: int, log_start: int
) -> NumberedBatches:
    """Assign offsets to a group's batches, starting at `offset`. Skip duplicates and out-of-order batches."""
    outcomes: list[AppendResult | Error] = []
    pieces: list[memoryview] = []
    numbered: list[BatchHeader] = []
    for data, headers in group:
        if headers[0].producer_id >= 0:
            try:
                duplicate = producers.check(headers[0])
            except Refused as refused:
                outcomes.append(refused)
                continue
            if duplicate:
                at_ms = -1 if append_time_ms < 0 else duplicate.at_ms
                outcomes.append(AppendResult(duplicate.first_offset, duplicate.last_offset, at_ms, log_start, True))
                continue
        first, position = offset, 0
        for header in headers:
            numbered.append(set_offset(data, position, header, offset, append_time_ms))
            position += header.size
            offset += header.records
        pieces.append(data)
        outcomes.append(AppendResult(first, offset - 1, append_time_ms, log_start, False))
    return NumberedBatches(outcomes, pieces[0] if len(pieces) == 1 else memoryview(b"".join(pieces)), numbered)
