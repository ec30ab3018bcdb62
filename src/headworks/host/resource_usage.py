"""CPU time and memory of runs, read in one pass for all of them.

A run comprises the processes in its session and their descendants in other sessions. Memory is the sum of their RSS,
which counts shared pages repeatedly. CPU time includes reaped children.

Called by `headworks/system/runs/usage_meter.py`, once a minute and on request.
"""

from collections.abc import Iterable
from typing import NamedTuple

from headworks.host.processes import process_tree
from headworks.native.processes import PAGE_BYTES, TICKS_PER_S, Stat, all_pids, lists_children_cheaply, session_of, stat

SELECTIVE_SCAN_RATIO = 20  # above this many processes per run, it is faster to read only the runs' processes


class Usage(NamedTuple):
    """The resource usage of a run."""

    cpu_s: float
    rss_bytes: int
    processes: int


def sample(pids: Iterable[int]) -> dict[int, Usage]:
    """The usage of runs, by main PID. Runs that have exited are omitted."""
    leaders = set(pids)
    if not leaders:
        return {}
    live_pids = all_pids()
    are_few = len(leaders) * SELECTIVE_SCAN_RATIO < len(live_pids) and lists_children_cheaply()
    processes = {pid: stat(pid) for pid in (_session_processes(leaders, live_pids) if are_few else live_pids)}
    totals = {pid: [0, 0, 0] for pid in leaders & processes.keys() if processes[pid].state != "X"}
    for pid, process in processes.items():
        owner = _owner(pid, processes, totals)
        if owner:
            total = totals[owner]
            total[0] += process.cpu_ticks
            total[1] += process.rss_pages
            total[2] += 1
    return {pid: Usage(cpu / TICKS_PER_S, rss * PAGE_BYTES, count) for pid, (cpu, rss, count) in totals.items()}


def _session_processes(leaders: set[int], live_pids: list[int]) -> set[int]:
    """These processes, those of their sessions, and all their descendants. Reads no file of any other process."""
    return process_tree(*(pid for pid in live_pids if pid in leaders or session_of(pid) in leaders))


def _owner(pid: int, processes: dict[int, Stat], totals: dict[int, list[int]]) -> int:
    """The main PID of the run that `pid` belongs to, or 0."""
    seen = 0
    while pid in processes and seen < len(processes):
        if pid in totals:
            return pid
        session = processes[pid].session
        if session in totals:
            return session
        pid, seen = processes[pid].parent, seen + 1
    return 0
