"""Isolation levels: which records of fetched batches a reader sees. Pure.

Control batches are never shown. Records of an aborted transaction lie between its first offset and its marker, mixed
with those of other producers, so the producer id identifies them, as in every Kafka client.
"""

from __future__ import annotations

from typing import NamedTuple

from headworks.errors import Corrupt
from headworks.streams.log.producer_state import CONTROL, TRANSACTIONAL
from headworks.streams.log.record_batch import Buffer, Record, fault, read_header, unpack
from headworks.streams.log.transaction_marker import read_end_marker

UNCOMMITTED, COMMITTED = 0, 1


class Fetched(NamedTuple):
    """Whole batches, and what a reader must know about them."""

    records: bytes
    high_watermark: int
    last_stable_offset: int
    log_start: int
    aborted: list[tuple[int, int]]  # (producer id, first offset)


def visible_records(data: Buffer, offset: int, aborted: list[tuple[int, int]]) -> tuple[list[Record], int]:
    """The records from `offset` on, and the offset after the last batch. `aborted`: (producer id, first offset)."""
    view, position, following = memoryview(data), 0, offset
    out: list[Record] = []
    coming = sorted(aborted, key=lambda pair: pair[1])
    skipped: set[int] = set()
    while header := read_header(view, position):
        batch = view[position : position + header.size]
        reason = fault(header, batch)
        if reason:
            raise Corrupt(f"cannot read the batch at offset {header.base_offset}: {reason}", offset=header.base_offset)
        position += header.size
        following = header.last_offset + 1
        while coming and coming[0][1] <= header.last_offset:
            skipped.add(coming.pop(0)[0])
        if header.attributes & CONTROL:
            ended = read_end_marker(batch)
            if ended and not ended[0]:
                skipped.discard(header.producer_id)
        elif not (header.attributes & TRANSACTIONAL and header.producer_id in skipped):
            out += [record for record in unpack(batch) if record.offset >= offset]
    return out, following
