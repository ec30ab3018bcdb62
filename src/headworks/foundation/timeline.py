"""Trusted time: how much time has really passed since the wall clock showed a given reading.

    now = timeline_of(home).now()
    if now.age_s(path.stat().st_mtime) > keep_s: ...

The wall clock may be stepped, and a machine may boot with a stale one, so `time.time() - timestamp` is no basis for
deleting anything. The home therefore keeps a ledger of the periods in which the wall clock ran steadily, measured in
*elapsed* time: CLOCK_BOOTTIME, continued across boots. Steps add no elapsed time. Downtime does, once the clock that
measured it is synchronised or has proved stable.

Only the system process writes the ledger (`system/clock_monitor.py`). Every reader compares it with the clocks
itself, so a step counts before it is recorded, and also if it cannot be recorded.
"""

import math
import os
import threading
import time
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from headworks.foundation import files
from headworks.home import Layout
from headworks.native.clocks import boot_id, is_synchronised, time_since_boot_s

STEP_S_MIN = 2.0  # smaller corrections are ignored until they add up
JUMP_S_MIN = 60.0  # a larger step unsettles the clock
SETTLE_S = 300.0  # how long the clock stays unsettled
DOWNTIME_SETTLE_S = 3600.0  # an unsynchronised clock must run this long without a step before downtime counts
AHEAD_S_MAX = 3600.0  # a timestamp up to this far ahead may come from another machine's clock
RECORD_EVERY_S = 3600.0  # a power cut loses at most this much elapsed time
PERIODS_MAX = 200


class Sample(NamedTuple):
    """The machine's clocks at one instant."""

    boot_id: str
    uptime_s: float
    wall: float
    synchronised: bool = False


class Period(msgspec.Struct, frozen=True):
    """A range of elapsed time in which the wall clock read elapsed time + `offset_s`. Neighbours overlap where the
    instant of a step is unknown.
    """

    start: float
    end: float
    offset_s: float


class Jump(msgspec.Struct, frozen=True):
    """A large step of the wall clock, or its change across a boot."""

    noticed: float  # elapsed time
    by_s: float
    at_boot: bool = False


class Moment(msgspec.Struct, frozen=True):
    """An instant together with the clock's history. The latest recorded one is the ledger."""

    wall: float
    periods: tuple[Period, ...]  # oldest first; the last one ends now
    boot_id: str = ""
    uptime_s: float = 0.0
    synchronised: bool = False
    stable_since: float = 0.0  # elapsed time of the last step or boot
    watched_since: float = 0.0  # elapsed time from which every step was recorded
    unconfirmed: int = 0  # the number of periods since a boot whose downtime does not count yet
    jump: Jump | None = None  # the latest
    stale_until: float | None = None  # after a boot with a stale clock: the reading that it has yet to reach
    false_gap: tuple[float, float] | None = None  # the readings that a step skipped when it left a synchronised clock

    @classmethod
    def at(cls, wall: float) -> Moment:
        """An instant on a clock that was never stepped."""
        return cls(wall, (Period(0.0, 0.0, wall),))

    @property
    def elapsed(self) -> float:
        """Seconds that have really passed since the ledger began. Comparable between the processes of a home."""
        return self.periods[-1].end

    @property
    def settles_in_s(self) -> float:
        """How long the clock remains in doubt after a jump; 0 if it is not."""
        if self.jump is None or (self.jump.at_boot and self.synchronised):
            return 0.0
        return max(0.0, self.jump.noticed + SETTLE_S - self.elapsed)

    @property
    def highest_reading(self) -> float:
        """The latest time that the wall clock is known to have shown."""
        return max(period.end + period.offset_s for period in self.periods)

    @property
    def shown_until(self) -> float | None:
        """The end of the readings that the clock is repeating: the highest reading of the earlier periods that began
        below the current one. After an excursion into the future, that is where the excursion began.
        """
        starts = (self.periods[0].start, *(period.end for period in self.periods))
        earlier = zip(self.periods[:-1], starts, strict=False)
        return max(
            (past.end + past.offset_s for past, start in earlier if start + past.offset_s <= self.wall), default=None
        )

    def age_s(self, timestamp: float) -> float:
        """The time since the wall clock last showed `timestamp`; negative for the near future.

        Prefer this to `cutoff`: it is also right for timestamps that were written while the clock was wrong. For a file
        of records, pass the lower of the newest record's timestamp and the modification time.
        """
        if 0 <= timestamp - self.wall <= AHEAD_S_MAX:
            return self.wall - timestamp
        for period in reversed(self.periods):
            start = -math.inf if period is self.periods[0] else period.start
            if start - STEP_S_MIN <= timestamp - period.offset_s <= period.end + STEP_S_MIN:
                is_current = period is self.periods[-1]
                return self.wall - timestamp if is_current else self.elapsed - (timestamp - period.offset_s)
        if timestamp > self.wall:  # written during an excursion that was not recorded
            return self.elapsed - self.watched_since
        skipped_by = next(period for period in self.periods if timestamp < period.start + period.offset_s)
        return min(self.wall - timestamp, self.elapsed - skipped_by.start)

    def cutoff(self, keep_s: float) -> float:
        """The lowest reading of the wall clock in the last `keep_s`: every lower timestamp is at least that old.

        For range deletions. After a step back, it stays low for `keep_s`.
        """
        since, lowest = self.elapsed - keep_s, self.wall - keep_s if len(self.periods) == 1 else self.wall
        for period in self.periods:
            if period.end >= since:
                start = since if period is self.periods[0] else max(since, period.start)
                lowest = min(lowest, start + period.offset_s)
        return lowest


def advance(last: Moment | None, sample: Sample) -> Moment:
    """The history in `last`, continued to `sample`."""
    if last is None:
        now = Moment.at(sample.wall)
    elif sample.boot_id != last.boot_id or sample.uptime_s < last.uptime_s - STEP_S_MIN:
        now = _after_boot(last, sample)
    else:
        now = _in_same_boot(last, sample)
    is_stale = now.stale_until is not None and sample.wall < now.stale_until and not sample.synchronised
    now = replace(
        now,
        wall=sample.wall,
        periods=now.periods[-PERIODS_MAX:],
        boot_id=sample.boot_id,
        uptime_s=sample.uptime_s,
        synchronised=sample.synchronised,
        stale_until=now.stale_until if is_stale else None,
        false_gap=None if sample.synchronised else now.false_gap,
    )
    if now.unconfirmed and (now.synchronised or now.elapsed - now.stable_since >= DOWNTIME_SETTLE_S):
        return _with_downtime(now)
    return now


def _in_same_boot(last: Moment, sample: Sample) -> Moment:
    elapsed = last.elapsed + max(0.0, sample.uptime_s - last.uptime_s)
    periods = (*last.periods[:-1], replace(last.periods[-1], end=elapsed))
    step_s = sample.wall - elapsed - periods[-1].offset_s
    if abs(step_s) < STEP_S_MIN:
        return replace(last, periods=periods)
    is_jump = abs(step_s) >= JUMP_S_MIN
    false_gap = last.false_gap
    if is_jump:
        false_gap = (last.wall, sample.wall) if step_s > 0 and last.synchronised else None
    return replace(
        last,
        periods=(*periods, Period(last.elapsed, elapsed, sample.wall - elapsed)),
        stable_since=elapsed,
        unconfirmed=last.unconfirmed and last.unconfirmed + 1,
        jump=Jump(elapsed, step_s) if is_jump else last.jump,
        stale_until=None if is_jump and step_s > 0 else last.stale_until,  # NTP or an operator has set it
        false_gap=false_gap,
    )


def _after_boot(last: Moment, sample: Sample) -> Moment:
    """Until it is confirmed, downtime is treated like a step."""
    elapsed = last.elapsed
    gap_s = sample.wall - elapsed - last.periods[-1].offset_s
    # The difference between a wrong clock and a correct one is not downtime.
    was_wrong = last.stale_until is not None or (sample.synchronised and not last.synchronised)
    trusted_wall = last.wall - (max(0.0, last.jump.by_s) if last.jump and last.settles_in_s else 0.0)
    is_stale = sample.wall < trusted_wall - JUMP_S_MIN
    return replace(
        last,
        periods=(*last.periods, Period(elapsed, elapsed, sample.wall - elapsed)),
        stable_since=elapsed,
        unconfirmed=int(gap_s > 0 and not was_wrong),
        jump=Jump(elapsed, gap_s, at_boot=True) if is_stale or gap_s > RECORD_EVERY_S + JUMP_S_MIN else None,
        stale_until=max(trusted_wall, last.stale_until or 0.0) if is_stale else last.stale_until,
    )


def _with_downtime(now: Moment) -> Moment:
    """Count the downtime on which the clock at boot and the current clock agree."""
    before, since = now.periods[: -now.unconfirmed], now.periods[-now.unconfirmed :]
    downtime_s = min(since[0].offset_s, since[-1].offset_s) - before[-1].offset_s if before else 0.0
    if downtime_s <= 0:
        return replace(now, unconfirmed=0)
    shifted = [
        Period(period.start + downtime_s, period.end + downtime_s, period.offset_s - downtime_s) for period in since
    ]
    previous = replace(before[-1], end=shifted[0].start)
    if abs(shifted[0].offset_s - previous.offset_s) < STEP_S_MIN:  # an ordinary reboot leaves no trace
        previous = replace(previous, end=shifted.pop(0).end)
    return replace(
        now,
        periods=(*before[:-1], previous, *shifted),
        stable_since=now.stable_since + downtime_s,
        unconfirmed=0,
        jump=now.jump and replace(now.jump, noticed=now.jump.noticed + downtime_s),
    )


def sample_clocks() -> Sample:
    """Read the machine's clocks."""
    while True:
        uptime_s, wall = time_since_boot_s(), time.time()
        if time_since_boot_s() - uptime_s < STEP_S_MIN / 4:  # a pause here would look like a step
            return Sample(_boot_id(), uptime_s, wall, is_synchronised())


class Timeline:
    """The ledger of one home, as this process sees it. Thread-safe."""

    def __init__(self, home: str | os.PathLike[str]) -> None:
        self._path, self._synced_path = Path(home, Layout.TIMELINE), Path(home, Layout.TIMELINE_SYNCED)
        self._lock = threading.Lock()
        self._content: bytes | None = None
        self._last: Moment | None = None

    def now(self) -> Moment:
        """The current moment. Reads a small file, so call it once per sweep rather than once per item."""
        with self._lock:
            return self._advance()

    def record(self, *, starting: bool = False) -> Moment:
        """Save the current moment. `starting`: no system process has watched the clock since the last record."""
        with self._lock:
            now = self._advance()
            if starting:
                now = self._last = replace(now, watched_since=now.elapsed)
            content = msgspec.json.encode(now)
            with suppress(OSError):  # on a full disk, readers still detect steps and the next record catches up
                if _history(content) != _history(self._content or b""):  # routine updates are not worth a sync
                    files.replace(self._synced_path, content, durable=True)
                files.replace(self._path, content, durable=False)
                self._content = content
            return now

    def _advance(self) -> Moment:
        if (content := _read(self._path)) != self._content:
            # A power cut can leave the routine copy empty or outdated.
            ledgers = filter(None, (_decode(content), _decode(_read(self._synced_path))))
            self._content, self._last = content, max(ledgers, key=lambda ledger: ledger.elapsed, default=self._last)
        self._last = advance(self._last, sample_clocks())
        return self._last


def _read(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError:
        return b""


def _decode(content: bytes) -> Moment | None:
    try:
        ledger = msgspec.json.decode(content, type=Moment)
    except msgspec.DecodeError:
        return None
    return ledger if ledger.periods else None


def _history(content: bytes) -> object:
    ledger = _decode(content)
    return ledger and (ledger.boot_id, ledger.stable_since)


def timeline_of(home: str | os.PathLike[str]) -> Timeline:
    """The timeline that all components of this process share."""
    return _cached_timeline(os.fspath(home))


def timeline_above(path: Path) -> Timeline:
    """The timeline of the home that contains a path."""
    return timeline_of(next((home for home in path.parents if (home / Layout.SYSTEM_FOLDER).is_dir()), path))


_boot_id = lru_cache(maxsize=1)(boot_id)  # a process without free file descriptors still needs the time
_cached_timeline = lru_cache(maxsize=16)(Timeline)
