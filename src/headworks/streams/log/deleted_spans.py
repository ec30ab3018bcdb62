"""The file `log-start-times`, which has the time ranges of the records that a partition has deleted.

The retained records do not reveal them, because a backfill can be older. The file is written before `log-start`. If
that fails on a full disk and the broker then crashes, the offsets have no span.

Spans end at the positions of stages, so the loss of a stopped archive is known exactly. Measuring blocks the broker, so
it is limited, and records are decoded only if a stage has missed them. Read next: `streams/client/deletions.py`.
"""

from collections.abc import Collection, Sequence
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

import msgspec

from headworks.errors import Corrupt
from headworks.foundation import files
from headworks.foundation.durations import CLOCK_UNSET_BEFORE
from headworks.streams.log.producer_state import CONTROL, LogPosition, ProducerStates
from headworks.streams.log.record_batch import BatchHeader, unpack_into
from headworks.streams.log.segments import ANY, LogSegments

SPANS_NAME = "log-start-times"
SPANS_MAX = 32
READS_MAX, UNARCHIVED_READS_MAX = 2000, 100_000  # of batch headers for one span, and likewise of records
AHEAD_MS_MAX = 86_400_000  # a record that was further in the future when it was written has a wrong clock


class Span(NamedTuple):
    """The committed records from offset `first` until `end`. The times are inclusive, and void without `records`.

    Unless it `is_exact`, some records may precede `oldest_ms`, and `records` is an upper bound.
    """

    first: int
    end: int
    oldest_ms: int = 0
    newest_ms: int = 0
    records: int = 0
    is_exact: bool = True

    def joined(self, later: Span) -> Span:
        """Covers both spans."""
        filled = [span for span in (self, later) if span.records]
        return Span(
            self.first,
            later.end,
            _oldest([span.oldest_ms for span in filled]),
            max((span.newest_ms for span in filled), default=0),
            self.records + later.records + later.first - self.end,
            self.is_exact and later.is_exact and self.end == later.first,
        )


class StagePositions(NamedTuple):
    """The offsets of all stages that read a partition, and the lowest one of a declared archive."""

    offsets: Collection[int] = ()
    archived: int = ANY


class DeletedSpans:
    """The spans of one partition, in the order of their offsets."""

    def __init__(self, directory: Path, log_start: int) -> None:
        self._path = directory / SPANS_NAME
        self._spans = list[Span]()
        if log_start:
            with suppress(OSError, ValueError):
                self._spans = msgspec.json.decode(self._path.read_bytes(), type=list[Span])
        self._is_saved = True

    def before(self, log_start: int) -> list[Span]:
        """Omits the spans of a deletion that was recorded, but has not happened."""
        return [
            span if span.end <= log_start else span._replace(end=log_start, is_exact=False)
            for span in self._spans
            if span.first < log_start
        ]

    def add(self, offsets: range, segments: LogSegments, producers: ProducerStates, stages: StagePositions) -> None:
        """Record offsets that are about to be deleted."""
        spans = self.before(offsets.start)
        bounds = {offsets.start, offsets.stop, *(offset for offset in stages.offsets if offset in offsets)}
        for first, end in pairwise(sorted(bounds)):
            reads_max = UNARCHIVED_READS_MAX if stages.archived <= first else READS_MAX
            is_missed = min([stages.archived, *stages.offsets]) <= first
            with suppress(OSError):  # damage must not prevent the deletion
                spans.append(_measure(segments, producers, range(first, end), reads_max, decodes=is_missed))
        while len(spans) > SPANS_MAX:
            at = next((at for at, span in enumerate(spans[:-1]) if span.end not in stages.offsets), 0)
            spans[at : at + 2] = [spans[at].joined(spans[at + 1])]
        self._spans = spans
        self._is_saved = False
        self.save()

    def save(self) -> None:
        """On a full disk, the spans stay in memory until the next call."""
        if not self._is_saved:
            with suppress(OSError):
                files.replace(self._path, msgspec.json.encode(self._spans), durable=True)
                self._is_saved = True


def _measure(
    segments: LogSegments, producers: ProducerStates, offsets: range, reads_max: int, *, decodes: bool
) -> Span:
    """A header has the first and the newest timestamp of its batch, and a time index the newest of its segment."""
    times_ms, records, is_exact, reached = list[int](), 0, True, offsets.start
    is_aborted = producers.abort_test(offsets)
    with suppress(Corrupt):
        for number, (place, header) in enumerate(segments.headers(segments.locate(offsets.start), passing=-1)):
            if header.base_offset >= offsets.stop or number >= reads_max:
                break
            if header.records and not header.attributes & CONTROL and not is_aborted(header):
                is_partial = header.base_offset < offsets.start or header.last_offset >= offsets.stop
                if header.records == 1:
                    found = [header.max_timestamp_ms]
                    records += 1
                elif is_partial or (decodes and records < reads_max):
                    found = _decoded_times(segments, place, header, offsets)
                    records += len(found)
                else:
                    found = [header.base_timestamp_ms, header.max_timestamp_ms]
                    records += header.records
                    is_exact = False
                times_ms += found
            reached = header.last_offset + 1
    ends = {base: end for base, end in pairwise([*segments.bases, ANY]) if base < offsets.stop}
    if reached < offsets.stop:
        times_ms += (segments.newest_ms(base) for base, end in ends.items() if end > reached)
        records += offsets.stop - reached
        is_exact = False
    written_ms = segments.written_ms(max(ends))
    times_ms = [time_ms if time_ms <= written_ms + AHEAD_MS_MAX else written_ms for time_ms in times_ms]
    return Span(offsets.start, offsets.stop, _oldest(times_ms), max(times_ms, default=0), records, is_exact)


def _decoded_times(segments: LogSegments, place: LogPosition, header: BatchHeader, offsets: range) -> list[int]:
    data = segments.read(place, LogPosition(place.base, place.position + header.size), header.size).data
    return [time_ms for time_ms, offset in unpack_into(lambda fields: fields[3:], data) if offset in offsets]


def _oldest(times_ms: Sequence[int]) -> int:
    """One clock that was never set must not extend a span over all of history."""
    plausible = [time_ms for time_ms in times_ms if time_ms >= CLOCK_UNSET_BEFORE * 1000]
    return min(plausible or times_ms, default=0)
