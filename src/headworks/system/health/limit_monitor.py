"""Reports services that hit their limits as faults. It stays idle while no service has limits.

Tasks are exempt: throttling a batch job is intended, and a killed task already raises an alert.
"""

import asyncio

from headworks.core.health.unit_limits import oom_faults, saturation_faults
from headworks.host.cgroups.run_group import group_of, usage_of
from headworks.host.clock import Clock
from headworks.model.health.conditions import Condition
from headworks.model.keys import names_in
from headworks.model.state import Instance, State
from headworks.model.supervision.resource_limits import CgroupUsage
from headworks.system.loop.controller import Controller
from headworks.system.loop.tasks import repeat

INTERVAL_S = 15.0


class LimitMonitor:
    """Samples the cgroups of services with limits."""

    def __init__(self, home: str, controller: Controller, clock: Clock) -> None:
        self._home, self._controller, self._clock = home, controller, clock
        self._wake, self._idle = asyncio.Event(), False
        self._samples: dict[str, CgroupUsage] = {}  # by run
        self._sampled_at = clock.now().steady

    async def follow(self) -> None:
        """Run until cancelled."""
        self._controller.on_commit.append(self._on_commit)
        await repeat(self._sample, self._wake)

    def _on_commit(self, state: State, keys: set[str]) -> None:
        if self._idle:
            changed = (state.instances.get(name) for name in names_in(keys, "processes"))
            if any(instance and _is_limited_service(state, instance) for instance in changed):
                self._wake.set()

    async def _sample(self) -> float | None:
        state, now = self._controller.state, self._clock.now().steady
        services = [instance for instance in state.instances.values() if _is_limited_service(state, instance)]
        self._idle = not services
        runs = [instance.run.id for instance in services if instance.run is not None]
        samples = await asyncio.to_thread(self._read, runs) if runs else {}
        faults: list[Condition] = []
        for instance in services:
            faults += oom_faults(instance, now)
            if (run := instance.run) is not None and run.id in samples:
                is_new = (run.started_at or now) >= self._sampled_at  # otherwise its counters may be old
                before = self._samples.get(run.id, CgroupUsage() if is_new else samples[run.id])
                faults += saturation_faults(instance.name, before, samples[run.id], now - self._sampled_at)
        self._samples, self._sampled_at = samples, now
        self._controller.conditions.set("limits", faults)
        return INTERVAL_S if services else None

    def _read(self, runs: list[str]) -> dict[str, CgroupUsage]:
        return {run: usage for run in runs if (usage := usage_of(group_of(self._home, run)))}


def _is_limited_service(state: State, instance: Instance) -> bool:
    unit = state.spec_of(instance)
    return unit is not None and unit.kind == "service" and unit.resources is not None
