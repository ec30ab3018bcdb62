"""Decides from the order of a logger's rows which instant a local time means when the clocks go back.

An import sees the whole file (`tabular/repeated_hour.py`). A growing file has no end, so here each row is decided by
those before it, of which its entry keeps a summary.
"""

import os
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from math import inf

from headworks.connector_api.fields import parse_rule
from headworks.connectors.lines.runtime.chunks import Chunk
from headworks.connectors.lines.runtime.ledger import Pace, Pass
from headworks.connectors.lines.runtime.rows import Row
from headworks.model.signals.device_values import stage_zone
from headworks.model.stage.specs import FORMAT_FIELD
from headworks.records.event_order import INSTANT_HEADER
from headworks.stage.transforms.fields import Interpreter
from headworks.streams.log.record_batch import Record

JITTER_S = 60  # by which the rows of several devices may be out of order
FRESH_S = 300  # between the time of a row and its writing
LATEST_MS = (2**32 - 1) * 1000  # of an entry; also the timestamp of a row without a readable time
BYTE_MAX = 255


class ClockChanges:
    """For the `fields` of a stage. It `is_needed` if a time `is_declared`, in a `zone` whose offset can change."""

    def __init__(self, fields: Mapping[str, str], report: Callable[[str], None]) -> None:
        self.zone = zone = stage_zone(os.environ)
        self._report = report
        self.is_needed = False
        self.is_declared = "time" in fields
        self.time_path: Sequence[object] = ()
        if self.is_declared:
            rule = parse_rule("time", fields["time"])
            self.time_path = rule.path or ()
            self.zone = rule.zone or zone
            self.is_needed = self.zone.utcoffset(None) is None
            used = {name: text for name, text in fields.items() if name in ("time", FORMAT_FIELD)}
            self._interpreter = Interpreter(used, zone, lambda *_: None, inf)

    def resolve(self, chunk: Chunk, pace: Pace) -> None:
        """Set the `paces` of a chunk that follows `pace`, and give each row of a repeated hour its instant."""
        times = self._times(chunk)
        modified_s = chunk.file.modified_ns / 1e9
        is_live = bool(times) and not chunk.has_more and abs(times[max(times)][1] - modified_s) <= FRESH_S
        is_in_doubt = False
        for index, row in enumerate(chunk.rows):
            if index in times:
                first_s, second_s = times[index]
                is_fresh = is_live and abs(second_s - modified_s) <= FRESH_S
                before, (time_s, pace) = pace, _next(pace, first_s, second_s, is_fresh=is_fresh)
                is_in_doubt |= _is_inconclusive(before, pace)
                if first_s != second_s:
                    chunk.rows[index] = row._replace(headers=((INSTANT_HEADER, b"%d000" % time_s),))
            chunk.paces[row.end] = pace
        if chunk.last:
            chunk.paces[chunk.last.end] = pace
        if is_in_doubt:
            self._report(
                f"the rows of {chunk.file.name} do not pass the repeated hour of {self.zone} twice and in order, so "
                "their times may be an hour off; if the logger ignores daylight saving time, use a fixed `zone=+01:00`"
            )

    def times_of(self, rows: Sequence[Row]) -> list[int]:
        """The readable times, in seconds. In a repeated hour, they may be an hour early."""
        values = {index: row.value for index, row in enumerate(rows) if not row.fault}
        return list(self._instants(values, near_ms=1).values())

    def _times(self, chunk: Chunk) -> dict[int, tuple[int, int]]:
        """Both instants of each row with a time, in seconds."""
        values = {index: row.value for index, row in enumerate(chunk.rows) if not row.fault}
        firsts = self._instants(values, near_ms=1)
        repeated = {index: values[index] for index, time_s in firsts.items() if self.is_repeated(time_s)}
        seconds = self._instants(repeated, near_ms=LATEST_MS)
        return {index: (time_s, seconds.get(index, time_s)) for index, time_s in firsts.items()}

    def _instants(self, values: Mapping[int, bytes | None], near_ms: int) -> dict[int, int]:
        indexes = list(values)
        records = [Record(None, value, (), LATEST_MS) for value in values.values()]
        results, origins, _ = self._interpreter.apply(records, near_ms)
        pairs = zip(origins, (record.timestamp_ms for record in results), strict=True)
        return {indexes[origin]: time_ms // 1000 for origin, time_ms in pairs if time_ms < LATEST_MS}

    def is_repeated(self, time_s: int) -> bool:
        """Whether its local time occurs twice."""
        local = datetime.fromtimestamp(time_s, self.zone)
        return local.utcoffset() != local.replace(fold=1).utcoffset()


def _next(pace: Pace, first_s: int, second_s: int, *, is_fresh: bool) -> tuple[int, Pace]:
    """The instant of a row, and the pace after it. It `is_fresh` if its file was written at the second instant."""
    if first_s == second_s:
        time_s, current = first_s, Pass.ONLY
    elif pace.current == Pass.SECOND and 0 < pace.time_s - first_s <= JITTER_S < second_s - pace.time_s:
        return first_s, pace  # a straggler of the first pass
    elif is_fresh or _has_turned(pace, first_s, second_s - first_s):
        time_s, current = second_s, Pass.SECOND
    else:
        time_s, current = first_s, Pass.FIRST
    if time_s == pace.time_s:
        return time_s, pace._replace(rows=min(pace.rows + 1, BYTE_MAX))
    if time_s < pace.time_s <= time_s + JITTER_S:
        return time_s, pace
    step_minutes = min(max(0, time_s - pace.time_s) // 60, BYTE_MAX)
    return time_s, Pace(time_s, current, step_minutes, 1, pace.rows)


def _has_turned(pace: Pace, first_s: int, shift_s: int) -> bool:
    """Whether a row belongs to the second pass of the repeated hour.

    The local time falls by the shift less one step. So in 02:30, 02:45, 02:00, the last row begins the second pass,
    whereas 02:44, 02:45, 02:40 are merely out of order. Hourly rows do not fall at all: in 01:00, 02:00, 02:00, the
    sign is that a time has more rows than the one before it.
    """
    fall_s, step_s = pace.time_s - first_s, 60 * pace.step_minutes
    if pace.current == Pass.SECOND:
        return 0 < fall_s < 2 * shift_s
    if fall_s == 0:
        return step_s >= shift_s - JITTER_S and pace.rows_before <= pace.rows < BYTE_MAX
    return JITTER_S < fall_s < 2 * shift_s and 2 * (fall_s + step_s) >= shift_s


def _is_inconclusive(before: Pace, after: Pace) -> bool:
    if after.time_s < before.time_s:
        return after.current != Pass.ONLY
    return before.current == Pass.FIRST and after.current == Pass.ONLY
