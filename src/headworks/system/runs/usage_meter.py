"""Measures the CPU and memory usage of live runs, once a minute and on request.

Requests within a second share one measurement, so a hundred clients cost no more than one. CPU usage is measured
between two samples; a run's first sample shows its average since it started. Rules share their stage equally.
"""

import asyncio
import time
from collections import Counter
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor

from headworks.host.cgroups.run_group import group_of, usage_of
from headworks.host.resource_usage import Usage, sample
from headworks.host.stage_workers import worker_shares
from headworks.model.state import Run, State
from headworks.model.supervision.resource_limits import CgroupUsage

EVERY_S = 60.0
FRESH_S = 1.0


class Meter:
    """Caches usage samples for all views."""

    def __init__(self, home: str) -> None:
        self._home = home
        self.cgroups: dict[str, CgroupUsage] = {}  # by run, for runs that have a cgroup
        self.latest: dict[str, tuple[float | None, int]] = {}  # by run: percent of one CPU, bytes
        self._cpu: dict[str, tuple[float, float]] = {}  # by run: sample time, CPU seconds
        self._lock = asyncio.Lock()
        self._thread = ThreadPoolExecutor(1, "usage")  # in a shared pool, each job wakes several threads

    async def sample(
        self, state: State, now_steady: float, only: Iterable[str] | None = None
    ) -> dict[str, tuple[float | None, int]]:
        """Return the usage of each live run, by run ID. `only` restricts the measurement to these instances."""
        async with self._lock:
            instances = state.instances.values() if only is None else [state.instances[name] for name in only]
            live = [(run.pid, run) for instance in instances if (run := instance.run) is not None and run.pid]
            runs = dict(live)
            fresh_from = time.monotonic() - FRESH_S
            if live and all(run.id in self._cpu and self._cpu[run.id][0] > fresh_from for _, run in live):
                return self.latest
            loop = asyncio.get_running_loop()
            stages = {
                run.pid
                for instance in instances
                if (run := instance.run) and run.pid and _is_stage(state, instance.unit)
            }
            usages, cgroups = await loop.run_in_executor(self._thread, self._read, runs, stages) if runs else ({}, {})
            self.cgroups = cgroups if only is None else self.cgroups | cgroups
            at = time.monotonic()
            latest, cpu = ({}, {}) if only is None else (dict(self.latest), self._cpu)
            sharers = Counter(instance.run.pid for instance in state.instances.values() if instance.run)  # rules
            for pid, run in live:
                if (usage := usages.get(pid)) is None:
                    continue
                started_at = at - max(0.0, now_steady - (run.started_at or now_steady))
                since, before_s = self._cpu.get(run.id, (started_at, 0.0))
                is_measured = at - since > FRESH_S / 2 and (sharers[pid] == 1 or run.id in self._cpu)
                percent = 100 * (usage.cpu_s - before_s) / (at - since) / sharers[pid] if is_measured else None
                rss_bytes = usage.rss_bytes // sharers[pid]
                latest[run.id] = (None if percent is None else round(max(0.0, percent), 1), rss_bytes)
                cpu[run.id] = (at, usage.cpu_s)
            self.latest, self._cpu = latest, cpu
        return self.latest

    def _read(self, runs: dict[int, Run], stages: set[int]) -> tuple[dict[int, Usage], dict[str, CgroupUsage]]:
        """Prefer a run's cgroup to /proc: it counts shared pages once and includes detached processes."""
        by_pid, cgroups = sample(runs) | worker_shares(stages), {}
        for pid, processes in by_pid.items():
            if usage := usage_of(group_of(self._home, runs[pid].id)):
                cgroups[runs[pid].id] = usage
                by_pid[pid] = processes._replace(cpu_s=usage.cpu_s, rss_bytes=usage.memory_bytes or processes.rss_bytes)
        return by_pid, cgroups


def _is_stage(state: State, name: str) -> bool:
    return (unit := state.unit(name)) is not None and unit.stage is not None
