"""Measures the clocks of devices against the arrival of their records, for every protocol.

An old timestamp alone does not show a slow clock, because the reading may have waited in a buffer. But a backlog gains
on the arrival time, and a slow clock does not. Neither does a gateway that forwards each reading ten minutes late, so
such timestamps are kept: their records get the header `WRONG_CLOCK`, and the stage warns. Only a sender's own current
time justifies a correction, which precedes this check (`sender_clock.py`).

A subscription begins with a current value, which has its arrival time. A change that is stamped just before that gets
the same time, so that it still replaces the value. One that is over `OFFSET_MS_MAX` older keeps its time. The history
would then hold the outdated value, so that is withdrawn by a historical reading with the status `OVERTAKEN`.

Read next: `device_time.py`, which chooses the timestamps.
"""

import time
from dataclasses import dataclass
from datetime import UTC, datetime

from headworks.foundation.durations import span
from headworks.model.signals.device_values import example
from headworks.stage.notices import LASTS_S

OFFSET_MS_MAX = 60_000
CONFIRMED_AFTER_MS, JITTER_MS = 10_000, 5_000  # a clock is slow once it has kept its offset for so long
FROZEN_RECORDS_MIN = 3  # a reconnection can repeat a message
OVERTAKEN = "BadInvalidTimestamp"
CLOCKS_MAX = 100_000


@dataclass(slots=True)
class _WrongClock:
    """Begins with the first of the readings that have this offset."""

    device_ms: int
    arrival_ms: int
    repeats: int = 0  # of the latest timestamp
    latest_ms: int = 0
    problem: str = ""  # empty while a delay could explain the offset
    expires_at: float = 0.0


class ClockOffsets:
    """One thread observes, and any may read. Readings may take `delay_s` to arrive, or any time if it is None."""

    def __init__(self, delay_s: float | None) -> None:
        self._delay_s = delay_s
        self._behind_ms_max = OFFSET_MS_MAX + 1000 * (delay_s or 0)
        self._clocks = dict[str, _WrongClock]()

    def observe(self, name: str, device_ms: int, arrival_ms: int) -> bool:
        """Note a reading, and return whether its clock is wrong. A correct timestamp ends the warning about it."""
        behind_ms = arrival_ms - device_ms
        if self._is_tolerated(behind_ms):
            self._clocks.pop(name, None)
            return False
        clock = self._clocks.pop(name, None)
        if clock is None or self._has_moved(clock, device_ms, behind_ms):
            clock = _WrongClock(device_ms, arrival_ms)
        clock.repeats = clock.repeats + 1 if device_ms == clock.latest_ms else 1
        clock.latest_ms, clock.expires_at = device_ms, time.monotonic() + LASTS_S
        clock.problem = self._problem(clock, arrival_ms)
        self._clocks[name] = clock
        if len(self._clocks) > CLOCKS_MAX:
            del self._clocks[next(iter(self._clocks))]
        return bool(clock.problem)

    def is_running(self, name: str) -> bool:
        """Whether the last timestamp of a wrong clock was a new one."""
        return name in self._clocks and self._clocks[name].repeats == 1

    def is_news(self, device_ms: int, arrival_ms: int) -> bool:
        """Whether `observe` can have an effect for a reading with these times."""
        return bool(self._clocks) or not self._is_tolerated(arrival_ms - device_ms)

    def _is_tolerated(self, behind_ms: int) -> bool:
        return -OFFSET_MS_MAX <= behind_ms <= self._behind_ms_max

    def _has_moved(self, clock: _WrongClock, device_ms: int, behind_ms: int) -> bool:
        """A reported offset tolerates more, so that the text of the warning stays the same."""
        change_ms = abs(behind_ms - (clock.arrival_ms - clock.device_ms))
        return device_ms != clock.latest_ms and change_ms > (self._behind_ms_max if clock.problem else JITTER_MS)

    def _problem(self, clock: _WrongClock, arrival_ms: int) -> str:
        """The warning about a clock, or "" while a delay could explain its offset.

        Suppose that readings may take any time to arrive. One stamped 11:50:00 arrives at 12:00:00. If one stamped
        11:50:15 arrives 15 s later, the clock is 10 min behind. If that one is stamped 11:55:00, a backlog is catching
        up, and the measurement begins again. If 11:50:00 arrives three times within those 15 s, the clock has stopped.
        """
        behind_ms = clock.arrival_ms - clock.device_ms
        offset = span(round(abs(behind_ms) / 1000, -1))
        has_lasted = arrival_ms - clock.arrival_ms >= CONFIRMED_AFTER_MS
        if has_lasted and clock.repeats >= FROZEN_RECORDS_MIN:
            return f"has stopped at {datetime.fromtimestamp(clock.latest_ms / 1000, UTC).isoformat(timespec='seconds')}"
        if behind_ms < 0:
            return f"is {offset} ahead"
        if self._delay_s is not None or clock.problem or (has_lasted and clock.repeats == 1):
            return f"is {offset} behind"
        return ""

    def forget(self, name: str) -> None:
        """End the warning about a clock."""
        self._clocks.pop(name, None)

    def clear(self) -> None:
        """End all warnings."""
        self._clocks = {}

    def __contains__(self, name: str) -> bool:
        return name in self._clocks

    def __str__(self) -> str:
        now = time.monotonic()
        clocks = self._clocks.copy().items()
        problems = [(name, clock.problem) for name, clock in clocks if clock.problem and clock.expires_at > now]
        if not problems:
            return ""
        name, problem = min(problems)
        others = f", and {len(problems) - 1} more are wrong" if problems[1:] else ""
        return f"the clock of {example(name)} {problem}{others}"
