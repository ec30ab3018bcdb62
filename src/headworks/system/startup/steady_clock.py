"""Continues the steady clock, which measures all durations, from the previous system process.

The store holds instants on this clock, such as the start of a run or the deadline of a pending start. If each process
started from the wall clock, a correction of that clock could age them by hours and kill runs with a `timeout:`. The
offset is therefore saved in a file.

Called by `assemble.py`. The clock itself is in `headworks/host/clock.py`.
"""

import time
from pathlib import Path

from headworks.foundation.timeline import timeline_of
from headworks.host.clock import Clock, SavedClock, saved_clock
from headworks.model.state import State


def clock_of(home: Path, state: State) -> Clock:
    """Create the clock for a new system process, and save it for the next one."""
    clock = Clock(offset_s(saved_clock(home), _newest(state)), timeline_of(home))
    clock.keep(home)
    return clock


def offset_s(kept: SavedClock | None, newest: float) -> float:
    """Return steady time minus CLOCK_MONOTONIC. `newest` is in the past."""
    if kept is not None and kept.holds:
        return kept.offset_s
    now = time.monotonic()
    estimate = time.time() - now + (kept.ahead_s if kept is not None else 0.0)
    return max(estimate, newest - now)  # a machine without an RTC battery starts in the past


def _newest(state: State) -> float:
    """The latest instant in the state that has certainly passed."""
    return max((instance.since_at for instance in state.instances.values()), default=0.0)
