"""Continues the steady clock, which measures all durations, from the previous system process.

The store holds instants on this clock, such as the start of a run or the deadline of a pending start. If each process
started from the wall clock, a correction of that clock could age them by hours and kill runs with a `timeout:`. The
offset is therefore saved in a file. After an update from a version without that file, it is derived from the live runs,
whose real start times the kernel records.

Called by `assemble.py`. The clock itself is in `headworks/host/clock.py`.
"""

import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
lazy from statistics import median_low

from headworks.errors import Refused
from headworks.foundation.timeline import timeline_of
from headworks.host import processes
from headworks.host.clock import Clock, SavedClock, saved_clock
from headworks.host.output.files import directory_of
from headworks.model.state import State
from headworks.native import IS_LINUX
from headworks.native.clocks import time_since_boot_s
from headworks.native.processes import TICKS_PER_S

TOLERANCE_S = 2.0  # smaller differences are due to imprecise start times, not to a clock step


def clock_of(home: Path, state: State) -> Clock:
    """Create the clock for a new system process, and save it for the next one."""
    saved = saved_clock(home)
    run_offsets = list(_offsets(home, state)) if saved is None and IS_LINUX else []  # reads several files per run
    clock = Clock(offset_s(saved, run_offsets, _newest(state)), timeline_of(home))
    clock.keep(home)
    return clock


def offset_s(kept: SavedClock | None, of_runs: list[float], newest: float) -> float:
    """Return steady time minus CLOCK_MONOTONIC. `of_runs` has estimates from live runs; `newest` is in the past."""
    if kept is not None and kept.holds:
        return kept.offset_s
    now = time.monotonic()
    estimate = time.time() - now + (kept.ahead_s if kept is not None else 0.0)
    if kept is None and of_runs and abs(median_low(of_runs) - estimate) > TOLERANCE_S:
        return median_low(of_runs)
    return max(estimate, newest - now)  # a machine without an RTC battery starts in the past


def _offsets(home: Path, state: State) -> Iterator[float]:
    """Yield the stored start time minus the real one for each live run."""
    asleep_s = time_since_boot_s() - time.monotonic()
    for instance in state.instances.values():
        if (run := instance.run) is None or run.started_at is None:
            continue
        with suppress(OSError, Refused):  # it has exited in the meantime
            identity = processes.pid_file_content(run.pid or 0)
            if (directory_of(home, instance.name) / "pid").read_bytes() == identity:
                yield run.started_at - (int(identity.split()[1]) / TICKS_PER_S - asleep_s)


def _newest(state: State) -> float:
    """The latest instant in the state that has certainly passed."""
    return max((instance.since_at for instance in state.instances.values()), default=0.0)
