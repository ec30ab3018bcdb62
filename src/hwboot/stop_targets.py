"""Determines which processes of a run still need the stop signal. Each receives it exactly once.

A second signal is harmful, because many programs then abort their graceful shutdown. Processes that a signal to the
process group has reached are recognised by their start time, so no scan is needed when the stop begins. A process that
they start later is part of their shutdown (`pg_dump` in a trap), and is signalled only after all its signalled
ancestors have exited.

Used by `runs`. The states of a stop are in `run_states`.
"""

from __future__ import annotations

import signal

from hwboot import wire
from hwboot.proc import Processes, in_group, ticks_now
from hwboot.run_states import Run


def begin(run: Run, *, group: bool) -> None:
    """Note that the stop signal is being sent to the main process or, with `group`, to the whole process group."""
    run.asked_ticks, run.asked_group = ticks_now(), group
    run.asked.add((run.pid, run.start_ticks))


def next_to_signal(run: Run, leftovers: list[tuple[int, int]], snapshot: Processes) -> list[tuple[int, int]]:
    """Return the live processes that need the signal now, and mark them as signalled."""
    run.asked_ticks = run.asked_ticks or ticks_now()
    run.asked.update(
        process
        for process in leftovers
        if process[1] < run.asked_ticks and run.asked_group and in_group(process[0], run.session)
    )
    helpers = snapshot.below({pid for pid, start in leftovers if (pid, start) in run.asked})
    new = [
        process
        for process in leftovers
        if process not in run.asked and not (process[0] in helpers and process[1] >= run.asked_ticks)
    ]
    run.asked.update(new)
    return new


def signal_number(name: str | int) -> int:
    """Parse a signal given as TERM, SIGTERM or 15."""
    number = name if isinstance(name, int) else getattr(signal, "SIG" + str(name).upper().removeprefix("SIG"), 0)
    if not isinstance(number, int) or not 0 < number < 65:
        raise wire.refused(f"cannot use the signal {name!r}", "use a name such as TERM, INT, HUP or USR1")
    return int(number)
