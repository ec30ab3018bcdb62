"""Assigns records to windows by event time, proposes watermarks, and computes checkpoints. Pure.

A watermark is the time up to which windows may close. Those computed here are only proposals, because older records
may still be in another partition or in an upstream stage. `window_delivery.py` confirms them with a barrier.

Open windows are not stored. A checkpoint has, for each partition, the position of the first record of an open window
and a `Mark`. After a restart the stage reads from there and skips the records that the mark covers.

If windows closed while the clock was ahead, `follow_clock` reopens the time that it had skipped. Windows that are still
open in that future are *stranded*, and close out of order.
"""

import re
from collections import OrderedDict, defaultdict
from collections.abc import Mapping, Sequence
from heapq import heapify, heappop, heappush
from typing import NamedTuple

from headworks.foundation.durations import CLOCK_UNSET_BEFORE
from headworks.foundation.timeline import Moment
from headworks.model.stage.positions import WINDOW, Position
from headworks.stage.interface import Batch
from headworks.stage.windowing.window_grid import DAY_MS, WindowGrid
from headworks.streams.log.record_batch import Record
from headworks.streams.log.record_columns import RecordColumns

FUTURE_MS_MAX = DAY_MS  # a record that is further ahead would hold back the checkpoint for too long
SET_BACK_MS_MIN = 60_000  # windows that closed further ahead of the clock reveal a step back
BACKFILL_IDLE_MS = 60_000  # without input, until a window that ended long ago closes
_MARKED = re.compile(rf"(.*){WINDOW}(\d+):(\d+)", re.ASCII | re.DOTALL)


class Mark(NamedTuple):
    """Records older than `closed_ms` with an offset below `seen` have been aggregated or dead-lettered."""

    closed_ms: int = 0
    seen: int = 0


def split_mark(position: Position) -> tuple[Position, Mark | None]:
    """The source position in a checkpoint, and its mark if it has one."""
    if (match := _MARKED.fullmatch(position.note)) is None:
        return position, None
    return Position(position.offset, match[1]), Mark(int(match[2]), int(match[3]))


def with_mark(position: Position, mark: Mark) -> Position:
    """The inverse of `split_mark`."""
    return Position(position.offset, f"{position.note}{WINDOW}{mark.closed_ms}:{mark.seen}")


class Assignment(NamedTuple):
    """The records of a batch: accepted ones by the end of their window, and rejected ones."""

    accepted: Mapping[int, Sequence[Record]]
    late: list[Record]
    future: list[Record]


class Windows:
    """The open windows of one delivery, identified by their end in milliseconds since the epoch."""

    def __init__(self, grid: WindowGrid, late_ms: int, marks: Mapping[int, Mark]) -> None:
        self.closed_ms = min((mark.closed_ms for mark in marks.values()), default=0)
        self._grid, self._late_ms = grid.continuing(self.closed_ms), late_ms
        self._marks = defaultdict(Mark, marks)
        self._ends, self._future_times = _TimeQueue(), _TimeQueue()
        # By partition and window, in read order: the position before the window's first record.
        self._first_positions = defaultdict[int, OrderedDict[int, Position]](OrderedDict)
        self._partition_times = defaultdict[int, int](int)
        self._event_time_ms = 0
        self._former_marks: dict[int, Mark] = {}  # while rewinding
        self._stranded_after_ms: int | None = None

    def assign(self, batch: Batch, position: Position, now_ms: int, clock: Moment | None = None) -> Assignment:
        """Add a batch that was read from `position`. `clock` tells whether the clock has been further ahead."""
        result, first_positions = Assignment({}, [], []), self._first_positions[batch.partition]
        closed_ms, seen = self._closed_in(batch.partition), self.seen(batch.partition)
        former_ms = self._former_marks.get(batch.partition, Mark()).closed_ms
        newest_ms = self._partition_times[batch.partition]
        stale_until_ms = (clock.stale_until or 0) * 1000 if clock else 0
        limit_ms = max(now_ms, closed_ms, former_ms, stale_until_ms) + FUTURE_MS_MAX
        # An earlier process may have accepted records up to here, so the mark does not prove that they were rejected.
        former_limit_ms = (clock.highest_reading * 1000 if clock else 0) + FUTURE_MS_MAX
        if span := self._single_window(batch.records, max(closed_ms, former_ms), now_ms):
            end_ms, latest_ms = span
            if end_ms not in first_positions:
                first_positions[end_ms] = position
                self._ends.add(end_ms)
            self._note_newest(batch.partition, max(newest_ms, latest_ms))
            return Assignment({end_ms: batch.records}, [], [])
        start_ms, end_ms, window = 0, 0, list[Record]()
        accepted = dict[int, list[Record]]()
        for index, record in enumerate(batch.records):
            time_ms = record.timestamp_ms
            if time_ms < former_ms and record.offset < seen:
                continue
            if not closed_ms <= time_ms <= limit_ms:
                if record.offset >= seen or limit_ms < time_ms <= former_limit_ms:
                    (result.late if time_ms < closed_ms else result.future).append(record)
                continue
            if not start_ms <= time_ms < end_ms:
                start_ms, end_ms = self._grid.bounds(time_ms)
                window = accepted.setdefault(end_ms, [])
                if end_ms not in first_positions:
                    first_positions[end_ms] = batch.positions[index - 1] if index else position
                    self._ends.add(end_ms)
            window.append(record)
            if time_ms > now_ms:
                self._future_times.add(time_ms - time_ms % 1000)
            elif time_ms > newest_ms:
                newest_ms = time_ms
        self._note_newest(batch.partition, newest_ms)
        return result._replace(accepted=accepted)

    def _single_window(self, records: Sequence[Record], from_ms: int, until_ms: int) -> tuple[int, int] | None:
        """The end of the window and the newest timestamp, if all records are in one window and in this period."""
        if not (records and isinstance(records, RecordColumns)):
            return None
        oldest_ms, newest_ms = min(records.timestamps_ms), max(records.timestamps_ms)
        if not from_ms <= oldest_ms <= newest_ms <= until_ms:
            return None
        _, end_ms = self._grid.bounds(oldest_ms)
        return (end_ms, newest_ms) if newest_ms < end_ms else None

    def _note_newest(self, partition: int, time_ms: int) -> None:
        self._partition_times[partition] = time_ms
        self._event_time_ms = max(self._event_time_ms, time_ms)

    def watermark(self, now_ms: int, idle_ms: int = 0) -> int:
        """The proposal after `idle_ms` without input. A future timestamp counts once the clock has reached it."""
        while self._future_times.has_due(now_ms):
            self._event_time_ms = max(self._event_time_ms, self._future_times.pop())
        time_ms = min(self._event_time_ms, now_ms)
        if idle_ms >= self._grid.length_ms + self._late_ms:
            time_ms = now_ms
        elif idle_ms >= BACKFILL_IDLE_MS + self._late_ms:
            time_ms = max(time_ms, now_ms - self._grid.length_ms)
        return time_ms - self._late_ms

    def partition_watermark(self, behind: Mapping[int, bool]) -> int:
        """An estimate that needs no barrier: the event time of the slowest partition with a backlog."""
        times = [self._partition_times[partition] for partition, is_behind in behind.items() if is_behind]
        return min(times, default=self._event_time_ms) - self._late_ms

    def has_due(self, watermark_ms: float) -> bool:
        """Whether an open window ends at or before a watermark."""
        return self._ends.has_due(watermark_ms)

    def close_oldest(self) -> tuple[int, int]:
        """Close a window and return its bounds. After a change of the grid it starts where the previous one ended."""
        end_ms = self._ends.pop()
        start_ms, self.closed_ms = max(self._grid.bounds(end_ms - 1)[0], self.closed_ms), end_ms
        for first_positions in self._first_positions.values():
            first_positions.pop(end_ms, None)
        return start_ms, end_ms

    def follow_clock(self, clock: Moment) -> None:
        """Recover from a clock that was ahead. A stale clock changes nothing, because it is the one that is wrong."""
        if self.is_rewinding or clock.stale_until is not None or clock.wall < CLOCK_UNSET_BEFORE:
            return
        now_ms = round(clock.wall * 1000)
        closed_ms = max([self.closed_ms, *(mark.closed_ms for mark in self._marks.values())])
        if (
            closed_ms > now_ms + SET_BACK_MS_MIN
            and (reopened_ms := self._reopening_point(clock, closed_ms)) < closed_ms
        ):
            self._rewind(reopened_ms, closed_ms)
        elif self._event_time_ms > now_ms + SET_BACK_MS_MIN:
            self._stranded_after_ms = self._grid.bounds(now_ms + FUTURE_MS_MAX)[1]

    def _reopening_point(self, clock: Moment, closed_ms: int) -> int:
        """The start of the first window that cannot have a result yet."""
        if (shown_until := clock.shown_until) is not None:
            return self._grid.bounds(round(shown_until * 1000))[1]
        if closed_ms <= clock.highest_reading * 1000 or closed_ms > clock.wall * 1000 + FUTURE_MS_MAX:
            current = clock.periods[-1]
            return self._grid.bounds(round((current.start + current.offset_s) * 1000))[0]
        return closed_ms  # the clock of the partition's previous owner may be slightly ahead

    def _rewind(self, reopened_ms: int, closed_ms: int) -> None:
        self._former_marks = {number: Mark(self._closed_in(number), self.seen(number)) for number in self._marks}
        for number, mark in self._former_marks.items():
            self._marks[number] = Mark(min(mark.closed_ms, reopened_ms), mark.seen)
        self.closed_ms, self._stranded_after_ms = min(self.closed_ms, reopened_ms), closed_ms

    @property
    def is_rewinding(self) -> bool:
        """While this is true, no checkpoint is valid and no window may close."""
        return self._stranded_after_ms is not None

    def close_stranded(self, positions: Mapping[int, Position]) -> list[tuple[int, int]] | None:
        """Finish the rewind and return the bounds of the stranded windows; None until their records were read again."""
        if self._stranded_after_ms is None or any(at.offset < self.seen(number) for number, at in positions.items()):
            return None
        ends = self._ends.pop_after(self._stranded_after_ms)
        for first_positions in self._first_positions.values():
            for end_ms in ends:
                first_positions.pop(end_ms, None)
        self._future_times.pop_after(self._stranded_after_ms)
        self._former_marks, self._stranded_after_ms, self._event_time_ms = {}, None, 0
        self._partition_times.clear()
        return [self._grid.bounds(end_ms - 1) for end_ms in ends]

    def seen(self, partition: int) -> int:
        """The offset up to which an earlier process had read."""
        return self._marks[partition].seen

    def checkpoint(self, positions: Mapping[int, Position]) -> dict[int, Position]:
        """The positions to store, given how far each partition has been read."""
        checkpoint = {}
        for partition, position in positions.items():
            first = next(iter(self._first_positions[partition].values()), position)
            mark = Mark(self._closed_in(partition), max(position.offset, self.seen(partition)))
            checkpoint[partition] = with_mark(first, mark)
        return checkpoint

    def _closed_in(self, partition: int) -> int:
        """The partition's previous owner may have been ahead of this instance."""
        return max(self.closed_ms, self._marks[partition].closed_ms)


class _TimeQueue:
    """A min-heap of distinct timestamps."""

    def __init__(self) -> None:
        self._heap, self._members = list[int](), set[int]()

    def add(self, time_ms: int) -> None:
        if time_ms not in self._members:
            self._members.add(time_ms)
            heappush(self._heap, time_ms)

    def has_due(self, time_ms: float) -> bool:
        return bool(self._heap) and self._heap[0] <= time_ms

    def pop_after(self, time_ms: int) -> list[int]:
        later = sorted(member for member in self._members if member > time_ms)
        self._members.difference_update(later)
        self._heap = list(self._members)
        heapify(self._heap)
        return later

    def pop(self) -> int:
        self._members.remove(self._heap[0])
        return heappop(self._heap)
