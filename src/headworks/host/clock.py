"""The steady and wall clocks, and notification of wall clock steps.

*steady* is the monotonic clock plus an offset that is constant until the machine reboots. The first process of a home
chooses the offset so that steady equals the wall clock, and saves it for later processes. Steady therefore never jumps,
even across processes, and is used for all durations. *wall* is for schedules. The kernel reports a step of the wall
clock by cancelling a timer; without that, a schedule could be up to a minute late.

Read next: `headworks/model/state.py:Now`, `headworks/system/startup/steady_clock.py` (chooses the offset).
"""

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

from headworks.foundation import files
from headworks.foundation.json_files import read_json
from headworks.foundation.timeline import STEP_S_MIN, Timeline
from headworks.home import Layout
from headworks.model.state import Now
from headworks.native import IS_LINUX
from headworks.native.clocks import boot_id

POLL_INTERVAL_S = 2.0  # for clock steps, outside Linux
_CLOCK_REALTIME = 0
_TFD_TIMER_ABSTIME = 1
_TFD_TIMER_CANCEL_ON_SET = 2
_FAR_FUTURE_S = 4 * 10**9  # the timer never expires


class SavedClock(msgspec.Struct, frozen=True):
    """The persisted offsets. `steady` is CLOCK_MONOTONIC + `offset_s` until the machine reboots, and was the wall clock
    + `ahead_s` when the file was written.
    """

    boot_id: str
    offset_s: float
    ahead_s: float = 0.0

    @property
    def holds(self) -> bool:
        """Whether the offset is still valid, that is, the machine has not rebooted."""
        return self.boot_id == boot_id()


class Clock:
    """The two clocks of this process."""

    def __init__(self, offset_s: float | None = None, timeline: Timeline | None = None) -> None:
        self._reported_offset_s = time.time() - time.monotonic()
        self._offset_s = self._reported_offset_s if offset_s is None else offset_s
        self._timeline, self._assessed_s = timeline, math.inf
        self._settles_at, self._is_stale = 0.0, False
        self._false_gap: tuple[float, float] | None = None

    @classmethod
    def of(cls, home: Path) -> Clock:
        """The clock of this home's system process."""
        saved = saved_clock(home)
        return cls(saved.offset_s if saved is not None and saved.holds else None)

    def now(self) -> Now:
        """Read both clocks."""
        monotonic, wall = time.monotonic(), time.time()
        if abs(wall - monotonic - self._assessed_s) >= STEP_S_MIN:  # the kernel's notification may be late
            self.assess()
            monotonic, wall = time.monotonic(), time.time()
        return Now(monotonic + self._offset_s, wall, self._settles_at, self._is_stale, self._false_gap)

    def assess(self) -> None:
        """Refresh the timeline's assessment of how far the wall clock can be trusted."""
        wall_offset_s = time.time() - time.monotonic()
        if self._timeline is not None:
            moment = self._timeline.now()
            self._settles_at = moment.settles_in_s and time.monotonic() + self._offset_s + moment.settles_in_s
            self._is_stale, self._false_gap = moment.stale_until is not None, moment.false_gap
        self._assessed_s = wall_offset_s

    def keep(self, home: Path) -> None:
        """Save the offsets for the next process. Called again after each clock step."""
        now = self.now()
        saved = SavedClock(boot_id(), self._offset_s, now.steady - now.wall)
        with suppress(OSError):  # if the disk is full, the next process starts from the wall clock
            files.replace(home / Layout.SYSTEM_CLOCK, msgspec.json.encode(saved), durable=False)

    def jumped_s(self) -> float:
        """How far the wall clock has been stepped since the last call."""
        offset_s = time.time() - time.monotonic()
        before, self._reported_offset_s = self._reported_offset_s, offset_s
        return offset_s - before

    def steady_of(self, wall: float) -> float:
        """Convert a recent wall clock reading to steady time."""
        now = self.now()
        return now.steady - (now.wall - wall)

    @staticmethod
    def corrected(message: Mapping[str, Any]) -> dict[str, Any]:
        """Recompute the timestamps in a message from boot, in case the wall clock has been stepped.

        Each is derived from its CLOCK_MONOTONIC counterpart, such as `started_at` from `started_mono`.
        """
        behind_s = time.time() - time.monotonic()
        readings = {name: value for name, value in message.items() if name.endswith("_mono") and value}
        return {**message, **{f"{name[:-5]}_at": float(value) + behind_s for name, value in readings.items()}}


def saved_clock(home: Path) -> SavedClock | None:
    """Load the offsets that an earlier process saved, if any."""
    return read_json(home / Layout.SYSTEM_CLOCK, SavedClock, ignores=OSError)


class ClockWatch:
    """Calls `on_set()` in the event loop whenever the wall clock is set, or the machine wakes from sleep."""

    def __init__(self, on_set: Callable[[], None]) -> None:
        self._on_set = on_set
        self._fd = -1
        self._poll_timer: asyncio.TimerHandle | None = None
        if not IS_LINUX:
            self._poll(time.time() - time.monotonic())
            return
        self._libc = ctypes.CDLL(None, use_errno=True)
        self._fd = self._libc.timerfd_create(_CLOCK_REALTIME, os.O_NONBLOCK | os.O_CLOEXEC)  # noqa: TID251
        if self._fd < 0:
            return  # no timerfd; the loop checks schedules hourly anyway
        self._arm()
        asyncio.get_running_loop().add_reader(self._fd, self._on_timer_cancelled)

    def _poll(self, previous_offset_s: float) -> None:
        offset_s = time.time() - time.monotonic()
        self._poll_timer = asyncio.get_running_loop().call_later(POLL_INTERVAL_S, self._poll, offset_s)
        if abs(offset_s - previous_offset_s) >= STEP_S_MIN:
            self._on_set()

    def _arm(self) -> None:
        timer_spec = struct.pack("4q", 0, 0, _FAR_FUTURE_S, 0)  # no interval
        self._libc.timerfd_settime(self._fd, _TFD_TIMER_ABSTIME | _TFD_TIMER_CANCEL_ON_SET, timer_spec, None)

    def _on_timer_cancelled(self) -> None:
        try:
            os.read(self._fd, 8)
        except BlockingIOError:
            return
        except OSError:
            pass  # ECANCELED signals the clock step
        self._arm()
        self._on_set()

    def close(self) -> None:
        """Stop watching."""
        if self._poll_timer is not None:
            self._poll_timer.cancel()
        if self._fd >= 0:
            asyncio.get_running_loop().remove_reader(self._fd)
            os.close(self._fd)
            self._fd = -1
