"""Adjusts the positions of a replay, so that no window is computed again from only part of its records.

The positions get a `Mark`, with which the stage skips the records of earlier windows, even those that are out of order.

Read next: `stage/replay.py`, `windows.py`.
"""

import time
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import NamedTuple

from headworks.errors import Refused
from headworks.model.stage.positions import Position
from headworks.stage.kafka.fetch_buffer import read_until
from headworks.stage.windowing.window_grid import WindowGrid
from headworks.stage.windowing.windows import Mark, split_mark, with_mark
from headworks.streams.client.group_offsets import offsets_at
from headworks.streams.client.interface import END, START, KafkaClient

PARTIAL_HINT = "add --partial-windows to replay it anyway"


class Aligned(NamedTuple):
    """The positions to store, and an explanation for the user."""

    positions: dict[int, Position]
    notice: str = ""


def closed_until(stored: Mapping[int, Position]) -> int:
    """The end of the last window that has a result, or 0."""
    marks = (split_mark(position)[1] for position in stored.values())
    return max((mark.closed_ms for mark in marks if mark), default=0)


def keeping_closed(positions: Mapping[int, Position], closed_ms: int) -> Aligned:
    """Positions after which a late record does not reopen its window."""
    return Aligned({number: with_mark(position, Mark(closed_ms)) for number, position in positions.items()})


class WindowReplay:
    """The replay of a topic to a target that has the windows up to `closed_ms`."""

    def __init__(self, client: KafkaClient, topic: str, grid: WindowGrid, *, late_ms: int, closed_ms: int) -> None:
        self._client = client
        self._topic = topic
        self._grid = grid.continuing(closed_ms)
        self._late_ms = late_ms
        self._closed_ms = closed_ms
        self._now_ms = int(time.time() * 1000)
        self._configs = client.topic_configs(topic)
        self._starts = self._offsets(START)
        self._ends = self._offsets(END)

    def align(self, requested: Mapping[int, Position]) -> Aligned:
        """Move back to the start of a window, or on to the first window whose records are all retained."""
        offsets = {number: position.offset for number, position in requested.items()}
        if not (times := self._first_times(offsets)):
            return keeping_closed(requested, self._closed_ms)
        start_ms = 0 if offsets == self._starts else self._grid.bounds(min(self._now_ms, *times.values()))[0]
        if start_ms < self._closed_ms and "compact" in self._configs.get("cleanup.policy", ""):
            message = f"cannot replay {self._topic}: it is compacted, so its windows may have lost records"
            raise Refused(message, hint=PARTIAL_HINT)
        notice = f"the replay begins with the window at {_time_text(start_ms)}"
        if start_ms < (complete_ms := min(self._complete_from(), self._closed_ms)):
            start_ms = complete_ms
            notice = (
                f"windows before {_time_text(start_ms)} are skipped, because {self._topic} may no longer have all "
                f"their records; {PARTIAL_HINT}"
            )
        if start_ms <= 0:
            return Aligned(dict(requested))
        offsets = self._offsets(start_ms)
        positions = {
            number: with_mark(Position(offsets[number], position.note), Mark(start_ms, self._ends[number]))
            for number, position in requested.items()
        }
        return Aligned(positions, notice)

    def _complete_from(self) -> int:
        """A deleted record is at most `late` newer than the next one. An empty partition is taken to have expired."""
        truncated = {number: offset for number, offset in self._starts.items() if offset > 0}
        if not truncated:
            return 0
        times = self._first_times(truncated)
        expired_ms = max(0, self._now_ms - int(self._configs.get("retention.ms", 0)))
        deleted_ms = max(times.get(number, expired_ms) for number in truncated)
        return self._grid.bounds(min(deleted_ms, self._now_ms) + self._late_ms)[1]

    def _offsets(self, time_ms: int) -> dict[int, int]:
        return {number: offset for (_, number), offset in offsets_at(self._client, self._topic, time_ms).items()}

    def _first_times(self, offsets: Mapping[int, int]) -> dict[int, int]:
        """The timestamp of the next record, for each partition that has one."""
        times = {}
        for number, offset in offsets.items():
            if record := next(read_until(self._client, self._topic, {number: offset}, self._ends), None):
                times[number] = record.timestamp_ms
        return times


def _time_text(time_ms: int) -> str:
    return datetime.fromtimestamp(time_ms / 1000, UTC).isoformat(timespec="seconds")
