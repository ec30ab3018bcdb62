"""Conventions shared by stage workers, their placeholders and the system process, and per-stage resource usage.

Read next: `headworks/stage/worker.py`.
"""

import os
from collections.abc import Iterable

from headworks.host.resource_usage import Usage
from headworks.native.processes import PAGE_BYTES, TICKS_PER_S, arguments, stat, thread_ticks

DIRECTORY_VARIABLE = "HEADWORKS_WORKERS"  # the directory with their sockets; only for stages that may share one
POOL_VARIABLE = "HEADWORKS_WORKER_POOL"  # separates stages that could otherwise share a worker
RULES_POOL = "rules"
RULES_VARIABLE = "HEADWORKS_RULES"  # for a rule, the name of its stage; for that stage, see `rule_runs.py`
RESTARTS_VARIABLE = "HEADWORKS_WORKER_RESTARTS"  # `+N` after the run has outlived N workers
WATCHDOG_VARIABLE = "HEADWORKS_STAGE_WATCHDOG"  # set unless the heartbeats are left to the stage's own program
WATCHDOG_S = 30.0
WORKER_ARGUMENT = "headworks-worker-"  # followed by the worker's PID, in the command line of a placeholder
THREAD_NAME = "stage-"  # followed by the placeholder's PID, for every thread of its stage
TICK_THREAD_NAME = "tick"
ADDRESSES_VARIABLE = "HEADWORKS_STAGE_LISTEN"  # outside Linux: the `listen` addresses, which the stage binds itself
FIRST_LISTENER = 3  # see sd_listen_fds(3)


def inherited_listeners() -> range:
    """The descriptors of the `listen` sockets of this process."""
    return range(FIRST_LISTENER, FIRST_LISTENER + int(os.environ.get("LISTEN_FDS", "0")))


def worker_of(pid: int) -> int | None:
    """The PID of the worker, if this process is a placeholder."""
    for argument in os.fsdecode(arguments(pid)).split("\0"):
        if argument.startswith(WORKER_ARGUMENT) and (number := argument.removeprefix(WORKER_ARGUMENT)).isdecimal():
            return int(number)
    return None


def worker_shares(pids: Iterable[int]) -> dict[int, Usage]:
    """For each placeholder among these: the CPU time of its threads, and equal parts of the tick and the RSS."""
    workers = {pid: worker for pid in pids if (worker := worker_of(pid))}
    samples = {worker: (thread_ticks(worker), stat(worker).rss_pages) for worker in set(workers.values())}
    shares = {}
    for pid, worker in workers.items():
        ticks, rss_pages = samples[worker]
        if (own_ticks := ticks.get(f"{THREAD_NAME}{pid}")) is not None:
            stages = sum(name.startswith(THREAD_NAME) for name in ticks)
            shares[pid] = Usage(
                (own_ticks + ticks.get(TICK_THREAD_NAME, 0) / stages) / TICKS_PER_S, rss_pages * PAGE_BYTES // stages, 1
            )
    return shares
