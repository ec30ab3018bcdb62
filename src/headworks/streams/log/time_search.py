"""Finds the first record of a partition that is not older than a time, through the time indexes of its segments."""

from __future__ import annotations

from headworks.streams.log import index
from headworks.streams.log.producer_state import LogPosition
from headworks.streams.log.record_batch import unpack
from headworks.streams.log.segments import ANY, LogSegments


def first_not_older(
    segments: LogSegments, timestamp_ms: int, offsets: range, limit: LogPosition
) -> tuple[int, int] | None:
    """(timestamp, offset) of that record among `offsets`, which end at `limit`."""
    for base in segments.bases:
        if segments.newest_ms(base) < timestamp_ms:
            continue
        from_offset = base + index.offset_before(segments.times(base), timestamp_ms)
        for place, header in segments.headers(segments.locate(max(from_offset, offsets.start), ANY)):
            if place >= limit:
                return None
            if header.max_timestamp_ms >= timestamp_ms and header.records:
                data = segments.read(place, limit, 1).data
                for record in unpack(data[: header.size]):
                    if record.timestamp_ms >= timestamp_ms and record.offset in offsets:
                        return record.timestamp_ms, record.offset
    return None
