"""Steady clock: the clock for all durations continues from the last system process.

The store holds instants on this clock: the start of a run, the deadline of a waiting start. If the next process started
with the wall clock instead, a correction of that clock would make each of them hours older, and end runs with a
`timeout:`. So the offset is saved in a file. After an update from a version without that file, the offset comes from
the living runs, whose real start times the kernel knows.

Who calls this: `assemble.py`. The clock itself: `headworks/host/clock.py`.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from headworks.errors import Refused
from headworks.host import processes
from headworks.host.clock import Clock, SavedClock, saved_clock
from headworks.host.output.files import folder_of
from headworks.model.state import State
from headworks.timeline import timeline_of

SAME_S = 2.0  # a difference up to this comes from the precision of start times, not from a change of the clock


def clock_of(home: Path, state: State) -> Clock:
    """The clock for a new system process, saved for the next one."""
    kept = saved_clock(home)
    of_runs = list(_offsets(home, state)) if kept is None else []  # several files to read for each run
    clock = Clock(offset_s(kept, of_runs, _newest(state)), timeline_of(home))
    clock.keep(home)
    return clock


def offset_s(kept: SavedClock | None, of_runs: list[float], newest: float) -> float:
    """Steady minus CLOCK_MONOTONIC. `of_runs`: the same, derived from living runs; `newest`: a past instant."""
    if kept is not None and kept.holds:
        return kept.offset_s
    now = time.monotonic()
    found = time.time() - now + (kept.ahead_s if kept is not None else 0.0)
    if kept is None and of_runs:
        from statistics import median_low  # slow to import, needed only after an update

        if abs(median_low(of_runs) - found) > SAME_S:
            return median_low(of_runs)
    return max(found, newest - now)  # a machine without a battery for its clock starts in the past


def _offsets(home: Path, state: State) -> Iterator[float]:
    """For each living run: its stored start time minus the real one."""
    asleep_s = time.clock_gettime(time.CLOCK_BOOTTIME) - time.monotonic()
    for instance in state.instances.values():
        if (run := instance.run) is None or run.started_at is None:
            continue
        with suppress(OSError, Refused):  # it has ended meanwhile
            mark = processes.pid_file_content(run.pid or 0)
            if (folder_of(home, instance.name) / "pid").read_bytes() == mark:
                yield run.started_at - (int(mark.split()[1]) / os.sysconf("SC_CLK_TCK") - asleep_s)


def _newest(state: State) -> float:
    """The latest instant in the state that has certainly passed."""
    return max((instance.since_at for instance in state.instances.values()), default=0.0)
