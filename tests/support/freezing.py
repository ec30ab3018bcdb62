"""Freezes processes of a test machine (`power_cuts.py`), and lets its fake clock run until the platform reacts."""

import time
from collections.abc import Callable, Iterable
from typing import NamedTuple

from support.power_cuts import Machine

STEP_S, STEPS_MAX = 10.0, 30  # one large step would look like a pause of the machine
SAMPLE_S, SAMPLES_MAX = 0.4, 50
STOPPED, ZOMBIE, BUSY = "T", "Z", ("R", "D")


class Process(NamedTuple):
    pid: int
    state: str
    command: str


def process_table(box: Machine) -> list[Process]:
    """The live processes, except for the machine's init."""
    rows = (line.split(None, 2) for line in box.run("ps", "-eww", "-o", "pid=,state=,args=").good().out.splitlines())
    live = (Process(int(pid), state, command) for pid, state, command in rows if state != ZOMBIE)
    return [process for process in live if process.pid != 1 and not process.command.startswith("ps ")]


def freeze(box: Machine, *pids: int) -> None:
    box.run("kill", "-STOP", *map(str, pids)).good()


def frozen_pids(box: Machine) -> set[int]:
    return {process.pid for process in process_table(box) if process.state == STOPPED}


def pass_time_until(
    boxes: Iterable[Machine], advance: Callable[[float], object], is_reached: Callable[[], object], what: str
) -> float:
    """Return the simulated seconds that it took."""
    for step in range(STEPS_MAX):
        if is_reached():
            return step * STEP_S
        advance(STEP_S)
        for box in boxes:
            let_work_finish(box)
    raise AssertionError(f"waited {STEPS_MAX * STEP_S:.0f} simulated seconds for {what}")


def let_work_finish(box: Machine) -> None:
    """On a busy host, a process that is starting would otherwise exceed its time limits."""
    time.sleep(SAMPLE_S)
    busy = _busy_pids(box)
    for _ in range(SAMPLES_MAX):
        time.sleep(SAMPLE_S)
        if not (busy := busy & _busy_pids(box)):
            return


def _busy_pids(box: Machine) -> set[str]:
    threads = map(str.split, box.run("ps", "-eL", "-o", "pid=,state=").good().out.splitlines())
    return {pid for pid, state in threads if state in BUSY}
