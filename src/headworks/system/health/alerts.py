"""The alert watch: finds problems, and reports those that people should hear of (`core/alerts.py` decides which).

A unit is looked at after it has changed, and as long as something is wrong with it; the machine, the store and the
topics as the newest report of `monitor.py` has them. When nothing changes and nothing is wrong, it sleeps.

Units that wait for a broken one are counted with that one: one cause is one alert.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress

from headworks.core.alerts import Findings, Memory, judge, next_look_s
from headworks.model.alerts import Problem
from headworks.model.conditions import FAULTS
from headworks.model.health import HealthPart, HealthState
from headworks.model.keys import ALERTS_KEY, names_in
from headworks.model.specs import UnitSpec
from headworks.model.state import Instance, State, Status
from headworks.names import unit_of
from headworks.system.api import explanations
from headworks.system.api.snapshot import Snapshot, is_met
from headworks.system.health.monitor import HealthMonitor
from headworks.system.health.units import UNITS, health_of
from headworks.system.loop.controller import Controller
from headworks.system.nodes.peers import Membership

TOGETHER_S = 1.0  # changes of so long are looked at together …
URGENT_S = 0.02  # … or of so long when a unit has failed for good,
BUSY_SHARE = 0.1  # as long as looking takes no more of the time
AT_ONCE_MAX = 500  # units; more are looked at in a thread, so that nothing waits for it
NODE = "node:"  # before the name of a node, in what an alert is about
BAD = frozenset({HealthState.DEGRADED, HealthState.FAILED})
HELD_UP = frozenset({Status.WAITING, Status.SKIPPED})
BETWEEN_RUNS = frozenset({Status.STARTING, Status.WAITING, Status.STOPPING})


class AlertWatch:
    """Looks for problems while the platform runs."""

    def __init__(self, controller: Controller, health: HealthMonitor, nodes: Membership) -> None:
        self._controller, self._health, self._nodes = controller, health, nodes
        self._memory = Memory()
        self._changed, self._urgent = asyncio.Event(), asyncio.Event()
        self._names = set(controller.state.instances)  # instances to look at
        self._unsettled: set[str] = set()  # those that were not as they should be

    def on_commit(self, state: State, keys: set[str]) -> None:
        """Look at what has changed. A commit without changes has only events, which health may have reported."""
        names = names_in(keys, "processes")
        found = (state.instances.get(name) for name in names)
        if any(one is not None and _is_final(one) and one.unit not in state.alerts for one in found):
            self._urgent.set()
        for unit in names_in(keys, "armed"):  # a task is late, or still runs when it should begin again
            if (spec := state.unit(unit)) is not None and spec.kind == "task":
                names.update(spec.instance_names())
        if names or not keys or ALERTS_KEY in keys:
            self._names |= names
            self._changed.set()

    def wake(self) -> None:
        """Check again, because the members or the faults have changed."""
        self._changed.set()

    async def run(self) -> None:
        """Look after changes, and when time makes a difference; ends by being cancelled."""
        await self._controller.first_turn_done.wait()
        while True:
            began = time.monotonic()
            wait_s = await self._check_problems()
            rest_s = min(TOGETHER_S, max(URGENT_S, (time.monotonic() - began) / BUSY_SHARE))
            await _until(self._changed, wait_s)
            await _until(self._urgent, TOGETHER_S - rest_s)
            await asyncio.sleep(rest_s)
            self._changed.clear()
            self._urgent.clear()

    async def _check_problems(self) -> float | None:
        """Report what is new. Returns after how long to look again if nothing changes."""
        snapshot = await self._health.snapshot()
        state, spec = snapshot.state, snapshot.state.spec
        if state.shutting_down or spec is None:
            return None
        names, self._names = self._names | self._unsettled, set()
        if len(names) > AT_ONCE_MAX:
            problems = await asyncio.to_thread(self._problems_of_units, snapshot, names)
        else:
            problems = self._problems_of_units(snapshot, names)
        problems += [*self._problems_of_parts(), *self._problems_of_nodes(), *self._problems_of_faults()]
        known = {*self._memory.wrong, *state.alerts} - {one.about for one in problems}
        well = {about: reason for about in known if (reason := self._why_well(state, about))}
        seen = judge(state.alerts, Findings(problems, well), self._memory, spec.alerts, snapshot.now)
        if seen is not None:
            self._controller.report(seen)
        return next_look_s(state.alerts, self._memory, spec.alerts, snapshot.now)

    def _problems_of_units(self, snapshot: Snapshot, names: Collection[str]) -> list[Problem]:
        wrong: dict[str, list[tuple[Instance, HealthState, str]]] = {}
        waiting = Counter[str]()
        for name in sorted(names):
            instance = snapshot.state.instances.get(name)
            health, reason = health_of(snapshot, instance) if instance is not None else (HealthState.OK, "")
            if instance is None or (health is HealthState.OK and _is_settled(snapshot.state, instance)):
                self._unsettled.discard(name)
                continue
            self._unsettled.add(name)
            cause = explanations.original_cause(snapshot, name) if instance.status in HELD_UP else name
            if cause != name:
                waiting[unit_of(cause)] += 1
            elif health in BAD:
                wrong.setdefault(instance.unit, []).append((instance, health, reason))
        return [
            Problem(
                unit,
                _sentence(snapshot.state.unit(unit), found[0][0], found[0][2], len(found)),
                any(health is HealthState.FAILED for _, health, _ in found),
                waiting[unit],
                explanations.diagnostic_run(snapshot, found[0][0].name) or "",
                any(_is_final(instance) for instance, _, _ in found),
            )
            for unit, found in wrong.items()
        ]

    def _problems_of_parts(self) -> Iterator[Problem]:
        """Of the machine, the store and the topics."""
        for one in self._parts():
            if one.counted and one.lasting_state in BAD:
                yield Problem(one.id, one.reason, one.state is HealthState.FAILED)

    def _problems_of_faults(self) -> Iterator[Problem]:
        """Read from the registry, so that faults raise alerts promptly, even with `health: off`."""
        for fault in self._controller.conditions.alerting():
            yield Problem(f"{FAULTS}:{fault.id}", fault.text, failed=not fault.alert_only, final=fault.final)

    def _problems_of_nodes(self) -> Iterator[Problem]:
        """Other nodes that are down, but were not drained. A node that is cut off itself knows nothing of them."""
        identity, members = self._nodes.identity, self._nodes.members
        if identity is not None and members is not None and not members.cut_off_at:
            for name, seen in members.seen.items():
                if name != identity.name and seen.alive is None and not seen.member.draining:
                    yield Problem(NODE + name, f"node {name} is down", failed=True)

    def _why_node_well(self, name: str) -> str:
        members = self._nodes.members
        if members is None or name not in members.seen:
            return f"node {name} is no longer in the cluster"
        if members.cut_off_at:
            return ""
        return f"node {name} {'is up again' if members.is_up(name) else 'was drained'}"

    def _parts(self) -> Iterable[HealthPart]:
        report = self._health.latest
        groups = () if report is None else report.parts
        return (part for group in groups if group.id not in (UNITS, FAULTS) for part in group.parts)

    def _why_well(self, state: State, about: str) -> str:
        """Why something that was wrong is not any more, in a sentence; empty as long as that is open."""
        if about.startswith(NODE):
            return self._why_node_well(about.removeprefix(NODE))
        if about.startswith(f"{FAULTS}:"):
            return f"resolved: {state.alerts[about].problem.text if about in state.alerts else about}"
        if ":" in about:  # a part of the machine
            if not self._health.settings.enabled:
                return "health monitoring is disabled"
            part = next((one for one in self._parts() if one.id == about), None)
            if part is None:
                return "" if self._health.latest is None else f"{about} no longer exists"
            return f"recovered: {part.reason}" if part.lasting_state is HealthState.OK else ""
        spec = state.unit(about)
        if spec is None:
            return f"{about} is no longer in the configuration"
        names = spec.instance_names()
        found = [state.instances[name] for name in names if name in state.instances]
        if not self._unsettled.isdisjoint(names) or (spec.kind == "task" and any(one.run is not None for one in found)):
            return ""
        if spec.kind == "task":
            return f"{about} succeeded" if any(one.status is Status.DONE for one in found) else f"{about} was stopped"
        return f"{about} is running again" if any(one.run is not None for one in found) else f"{about} was stopped"


async def _until(event: asyncio.Event, wait_s: float | None) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(wait_s):
            await event.wait()


def _is_final(instance: Instance) -> bool:
    return instance.status is Status.FAILED and not instance.starts


def _is_settled(state: State, instance: Instance) -> bool:
    spec = state.unit(instance.unit)
    return is_met(instance, spec.kind if spec is not None else "service") and instance.status not in BETWEEN_RUNS


def _sentence(spec: UnitSpec | None, instance: Instance, reason: str, many: int) -> str:
    """What is wrong with `many` instances of a unit, of which this is the first."""
    if not reason.startswith(instance.status.phrase) or instance.status is Status.DEGRADED:
        return f"{instance.unit} {reason}"  # it runs, but not as it should
    last = instance.last
    ended = str(last.exit) if instance.status in BETWEEN_RUNS and last is not None and last.exit else instance.reason
    if spec is not None and spec.kind == "task":
        return f"{instance.unit} failed: {ended}"
    known = len(tuple(spec.instance_names())) if spec is not None else 1
    if known > 1:
        return f"{many} of {known} instances of {instance.unit} {'is' if many == 1 else 'are'} not running: {ended}"
    return f"{instance.unit} is not running: {ended}"
