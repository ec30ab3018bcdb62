"""Isolation levels: which records of fetched batches a reader sees. Pure.

Control batches are never shown. Records of an aborted transaction lie between its first offset and its marker, mixed
with those of other producers, so the producer id identifies them, as in every Kafka client.
"""

from typing import NamedTuple

from headworks.errors import Corrupt
from headworks.streams.log.producer_state import CONTROL, TRANSACTIONAL
from headworks.streams.log.record_batch import Buffer, Record, fault, read_header, unpack
from headworks.streams.log.transaction_marker import read_end_marker

UNCOMMITTED, COMMITTED = 0, 1


class Fetched(NamedTuple):
    """Complete batches, with the metadata of a fetch response."""

    records: bytes
    high_watermark: int
    last_stable_offset: int
    log_start: int
    aborted: list[tuple[int, int]]  # (producer id, first offset)


def visible_records(data: Buffer, offset: int, aborted: list[tuple[int, int]]) -> tuple[list[Record], int]:
    """The records from `offset` on, and the offset after the last batch. `aborted`: (producer id, first offset)."""
    view, position, next_offset = memoryview(data), 0, offset
    records: list[Record] = []
    pending = sorted(aborted, key=lambda pair: pair[1])
    skipped: set[int] = set()
    while header := read_header(view, position):
        batch = view[position : position + header.size]
        reason = fault(header, batch)
        if reason:
            raise Corrupt(f"cannot read the batch at offset {header.base_offset}: {reason}", offset=header.base_offset)
        position += header.size
        next_offset = header.last_offset + 1
        while pending and pending[0][1] <= header.last_offset:
            skipped.add(pending.pop(0)[0])
        if header.attributes & CONTROL:
            marker = read_end_marker(batch)
            if marker and not marker[0]:
                skipped.discard(header.producer_id)
        elif not (header.attributes & TRANSACTIONAL and header.producer_id in skipped):
            records += [record for record in unpack(batch) if record.offset >= offset]
    return records, next_offset
