"""Clock: this instant on two clocks, and a word when the wall clock is set.

*steady* is the machine's monotonic clock plus an offset that stays constant while the machine runs. The first process
of a home chooses the offset so that steady equals the wall clock at that moment, and stores it in a file for later
processes. So steady never jumps, not even between processes, and measures all durations. *wall* is for schedules. The
kernel reports a change of the wall clock by cancelling a timer; without that, a schedule could be late by up to a
minute.

Next: `headworks/model/state.py:Now`, `headworks/system/startup/steady_clock.py` (chooses the offset).
"""

from __future__ import annotations

import asyncio
import ctypes
import math
import os
import struct
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from headworks import files
from headworks.home import Layout
from headworks.model.state import Now
from headworks.procfs import boot_id
from headworks.timeline import STEP_S_MIN, Timeline

_CLOCK_REALTIME = 0
_TFD_FLAGS = os.O_NONBLOCK | os.O_CLOEXEC
_TFD_TIMER_ABSTIME = 1
_TFD_TIMER_CANCEL_ON_SET = 2
_FAR_S = 4 * 10**9  # the timer itself never goes off


class SavedClock(msgspec.Struct, frozen=True):
    """The content of the file: `steady` is CLOCK_MONOTONIC + `offset_s` until the machine restarts, and was the wall
    clock + `ahead_s` when the file was written.
    """

    boot_id: str
    offset_s: float
    ahead_s: float = 0.0

    @property
    def holds(self) -> bool:
        """Whether the machine has not restarted since then."""
        return self.boot_id == boot_id()


class Clock:
    """The two clocks of this process."""

    def __init__(self, offset_s: float | None = None, timeline: Timeline | None = None) -> None:
        self._told_s = time.time() - time.monotonic()
        self._offset_s = self._told_s if offset_s is None else offset_s
        self._timeline, self._assessed_s = timeline, math.inf
        self._settles_at, self._is_stale = 0.0, False
        self._false_gap: tuple[float, float] | None = None

    @classmethod
    def of(cls, home: Path) -> Clock:
        """The clock of this home's system process."""
        kept = saved_clock(home)
        return cls(kept.offset_s if kept is not None and kept.holds else None)

    def now(self) -> Now:
        """This instant."""
        monotonic, wall = time.monotonic(), time.time()
        if abs(wall - monotonic - self._assessed_s) >= STEP_S_MIN:  # the kernel's notice may come too late
            self.assess()
            monotonic, wall = time.monotonic(), time.time()
        return Now(monotonic + self._offset_s, wall, self._settles_at, self._is_stale, self._false_gap)

    def assess(self) -> None:
        """Ask the timeline how far the wall clock can be trusted."""
        wall_offset_s = time.time() - time.monotonic()
        if self._timeline is not None:
            moment = self._timeline.now()
            self._settles_at = moment.settles_in_s and time.monotonic() + self._offset_s + moment.settles_in_s
            self._is_stale, self._false_gap = moment.stale_until is not None, moment.false_gap
        self._assessed_s = wall_offset_s

    def keep(self, home: Path) -> None:
        """Save it for the next process; repeated whenever the wall clock is set."""
        now = self.now()
        kept = SavedClock(boot_id(), self._offset_s, now.steady - now.wall)
        with suppress(OSError):  # a full disk: the next process starts with the wall clock
            files.replace(home / Layout.SYSTEM_CLOCK, msgspec.json.encode(kept), durable=False)

    def jumped_s(self) -> float:
        """By how much the wall clock was set since the last call."""
        offset_s = time.time() - time.monotonic()
        before, self._told_s = self._told_s, offset_s
        return offset_s - before

    def steady_of(self, wall: float) -> float:
        """The steady instant of a wall clock instant that the caller has just read."""
        now = self.now()
        return now.steady - (now.wall - wall)

    @staticmethod
    def corrected(message: Mapping[str, Any]) -> dict[str, Any]:
        """A message from boot, with instants converted to the current wall clock: boot also sends them on
        CLOCK_MONOTONIC (`started_mono` for `started_at`), because the wall clock may have been set since then.
        """
        behind_s = time.time() - time.monotonic()
        found = {name: value for name, value in message.items() if name.endswith("_mono") and value}
        return {**message, **{f"{name[:-5]}_at": float(value) + behind_s for name, value in found.items()}}


def saved_clock(home: Path) -> SavedClock | None:
    """The values that an earlier process saved; None when there are none."""
    try:
        return msgspec.json.decode((home / Layout.SYSTEM_CLOCK).read_bytes(), type=SavedClock)
    except (OSError, msgspec.DecodeError):
        return None


class ClockWatch:
    """Calls `on_set()` in the event loop whenever the wall clock is set, or the machine wakes from sleep."""

    def __init__(self, on_set: Callable[[], None]) -> None:
        self._on_set = on_set
        self._libc = ctypes.CDLL(None, use_errno=True)
        self._fd = self._libc.timerfd_create(_CLOCK_REALTIME, _TFD_FLAGS)
        if self._fd < 0:
            return  # a kernel without timers: the loop looks at schedules once an hour anyway
        self._arm()
        asyncio.get_running_loop().add_reader(self._fd, self._cancelled)

    def _arm(self) -> None:
        when = struct.pack("4q", 0, 0, _FAR_S, 0)  # no interval
        self._libc.timerfd_settime(self._fd, _TFD_TIMER_ABSTIME | _TFD_TIMER_CANCEL_ON_SET, when, None)

    def _cancelled(self) -> None:
        try:
            os.read(self._fd, 8)
        except BlockingIOError:
            return
        except OSError:
            pass  # ECANCELED is the news
        self._arm()
        self._on_set()

    def close(self) -> None:
        """Watch no more."""
        if self._fd >= 0:
            asyncio.get_running_loop().remove_reader(self._fd)
            os.close(self._fd)
            self._fd = -1
