"""Conditions of units: one for each unit that has an instance in an undesired state.

Units that wait for a broken one are counted with it and raise no alert of their own, so one cause is one alert.
"""

from collections import Counter
from collections.abc import Collection, Iterator
from typing import NamedTuple

from headworks.core.health.process_failures import CRASHES, has_crashed
from headworks.model.health.conditions import Condition, Kind
from headworks.model.health.tree import HealthState
from headworks.model.keys import names_in
from headworks.model.specs import UnitSpec
from headworks.model.state import Instance, State, Status
from headworks.names import short, unit_of
from headworks.system.health.units import health_of, unmet_reason
from headworks.system.views import explanations
from headworks.system.views.snapshot import Snapshot, is_met

BAD = frozenset({HealthState.DEGRADED, HealthState.FAILED})
BLOCKED = frozenset({Status.WAITING, Status.SKIPPED})
BETWEEN_RUNS = frozenset({Status.STARTING, Status.WAITING, Status.STOPPING})


class _Finding(NamedTuple):
    instance: Instance
    health: HealthState
    reason: str


class UnitConditions:
    """Examines an instance after it has changed, and for as long as it is unsettled."""

    def __init__(self, state: State) -> None:
        self._changed = set(state.instances)
        self._unsettled: set[str] = set()

    def on_commit(self, state: State, keys: set[str]) -> set[str]:
        """Remember and return the instances that a commit has changed."""
        names = names_in(keys, "processes")
        for unit in names_in(keys, "armed"):  # a task is late, or is still running when its next run is due
            if (spec := state.unit(unit)) is not None and spec.kind == "task":
                names.update(spec.instance_names())
        self._changed |= names
        return names

    def take_due(self) -> set[str]:
        """The instances that must be examined now."""
        names, self._changed = self._changed | self._unsettled, set()
        return names

    def examine(self, snapshot: Snapshot, names: Collection[str]) -> list[Condition]:
        """Return the conditions of these instances, which must include those of `take_due`. May run in a thread."""
        state, unsettled = snapshot.state, set[str]()
        unmet: dict[str, list[str]] = {}
        unhealthy: dict[str, list[_Finding]] = {}
        blocked: dict[str, list[_Finding]] = {}  # by the unit that blocks them
        for instance in filter(None, map(state.instances.get, sorted(names))):
            finding = _Finding(instance, *health_of(snapshot, instance))
            if finding.health is HealthState.OK and _is_settled(state, instance):
                continue
            unsettled.add(instance.name)
            if reason := unmet_reason(snapshot, instance):
                unmet.setdefault(instance.unit, []).append(f"{instance.name} {reason}")
            cause = explanations.root_cause(snapshot, instance.name) if instance.status in BLOCKED else ""
            if cause not in ("", instance.name):
                blocked.setdefault(unit_of(cause), []).append(finding)
            elif finding.health in BAD:
                unhealthy.setdefault(instance.unit, []).append(finding)
        self._unsettled = unsettled
        waiting = Counter({unit: len(findings) for unit, findings in blocked.items()})
        for cause in blocked.keys() - unhealthy.keys():  # stopped on purpose, for example
            for finding in blocked[cause]:
                if finding.health in BAD and finding.instance.status is Status.WAITING:
                    unhealthy.setdefault(finding.instance.unit, []).append(finding)
        return list(_conditions(snapshot, unhealthy, unmet, waiting))

    def resolution(self, state: State, unit: str) -> str:
        """Return why a unit's alert is resolved; empty while that is undecided, as during a task's next run."""
        spec = state.unit(unit)
        if spec is None:
            return f"{unit} is no longer in the configuration"
        names = spec.instance_names()
        instances = [state.instances[name] for name in names if name in state.instances]
        is_running = any(instance.run is not None for instance in instances)
        if not self._unsettled.isdisjoint(names) or (spec.kind == "task" and is_running):
            return ""
        if spec.kind == "task" and any(instance.status is Status.DONE for instance in instances):
            return f"{unit} succeeded"
        return f"{unit} is running again" if is_running else f"{unit} was stopped"


def is_final(instance: Instance) -> bool:
    """Whether an instance has failed and will not be retried."""
    return instance.status is Status.FAILED and not instance.starts


def _conditions(
    snapshot: Snapshot, unhealthy: dict[str, list[_Finding]], unmet: dict[str, list[str]], waiting: Counter[str]
) -> Iterator[Condition]:
    for unit, findings in unhealthy.items():
        first = findings[0]
        yield Condition(
            unit,
            _describe(snapshot.state.unit(unit), first.instance, first.reason, len(findings)),
            command=f"hw why {short(unit)}",
            affects=(unit,),
            final=any(is_final(finding.instance) for finding in findings),
            kind=Kind.UNIT,
            failed=any(finding.health is HealthState.FAILED for finding in findings),
            pending=all(_is_between_reported_crashes(snapshot.state, finding.instance) for finding in findings),
            details=tuple(unmet.pop(unit, ())),
            waiting=waiting[unit],
            run=explanations.diagnostic_run(snapshot, first.instance.name) or "",
        )
    for unit, lines in unmet.items():
        command = f"hw why {short(unit)}"
        yield Condition(unit, lines[0], "", command, (unit,), kind=Kind.UNIT, pending=True, details=tuple(lines))


def _is_between_reported_crashes(state: State, instance: Instance) -> bool:
    """Whether the alert about repeated crashes covers this wait for a restart. It does not cover a failed start."""
    if f"{CRASHES}:{instance.unit}" not in state.alerts or instance.status is Status.DEGRADED or is_final(instance):
        return False
    return instance.last is not None and has_crashed(instance.last, state.platform_start)


def _is_settled(state: State, instance: Instance) -> bool:
    spec = state.unit(instance.unit)
    return is_met(instance, spec.kind if spec is not None else "service") and instance.status not in BETWEEN_RUNS


def _describe(spec: UnitSpec | None, instance: Instance, reason: str, count: int) -> str:
    """Describe `count` instances of a unit by the first of them."""
    if not reason.startswith(instance.status.phrase) or instance.status is Status.DEGRADED:
        return f"{instance.unit} {reason}"  # running, but degraded
    last = instance.last
    is_between_runs = instance.status in BETWEEN_RUNS and instance.failures > 0
    ended = str(last.exit) if is_between_runs and last is not None and last.exit else instance.reason
    if spec is not None and spec.kind == "task":
        return f"{instance.unit} failed: {ended}"
    total = len(tuple(spec.instance_names())) if spec is not None else 1
    if total > 1:
        return f"{count} of {total} instances of {instance.unit} {'is' if count == 1 else 'are'} not running: {ended}"
    return f"{instance.unit} is not running: {ended}"
