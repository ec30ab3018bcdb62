"""Evaluates the dependencies of a unit, and the order in which units stop.

A start waits as long as a dependency can still reach its condition, even across restarts. If it cannot (it failed
permanently, or an operator stopped it), the start is skipped with a reason, and checked again whenever the dependency
changes. Exit conditions (succeeded, failed, completed) refer to the current platform start, except for release tasks
(`core/releases/release_tasks.py`).

Remote instances count like local ones (`core/cluster/remote_dependencies.py`).

Called by core/supervision/supervise.py; core/apply_config.py builds the index.
"""

from collections.abc import Iterable, Iterator, Mapping
from graphlib import TopologicalSorter

from msgspec import Struct

from headworks.core.releases import release_tasks
from headworks.core.releases.deployed_apps import release_of
from headworks.core.supervision import renamed_units
from headworks.model.cluster.placement import same_placement
from headworks.model.cluster.remote_dependencies import OtherInstance
from headworks.model.digests import run_digest
from headworks.model.recipes.provisions import REPLICATED, Binding
from headworks.model.scheduling.triggers import After, Condition, Data, Every, File, Hours, Manual, OnStart
from headworks.model.specs import DEPENDS, PlatformSpec, UnitSpec
from headworks.model.state import Dependents, Instance, State, Status, UnitLease
from headworks.names import on_node


class UnmetDependency(Struct, frozen=True):
    """The first dependency that is not satisfied."""

    reason: str
    hopeless: bool  # it will not be satisfied without intervention


GIVEN_UP = frozenset({Status.FAILED, Status.SKIPPED})
_VERBS = {"started": "start", "ready": "be ready", "succeeded": "succeed", "failed": "fail", "completed": "complete"}


def _requirement(name: str, condition: Condition) -> str:
    return f"needs {name} to {_VERBS[condition]}"


def holds(condition: Condition, instance: Instance, platform_start: int) -> bool:
    """Whether an instance satisfies a dependency condition."""
    last = instance.last if instance.last is not None and instance.last.platform_start == platform_start else None
    if condition == "started":
        return instance.run is not None and instance.run.pid is not None
    if condition == "ready":
        return instance.status in {Status.READY, Status.RELOADING}
    if last is None or instance.run is not None or instance.starts:
        return False
    return {"succeeded": last.ok is True, "failed": last.ok is False, "completed": True}[condition]


def is_outdated(state: State, unit: UnitSpec, instance: Instance) -> bool:
    """Whether an `on-apply` task has yet to run with its current definition."""
    run = instance.run or instance.last
    return unit.on_apply and run is not None and run.digest != state.index.digests.get(unit.full_name)


def holds_by_release(state: State, target: UnitSpec, condition: Condition, dependent: UnitSpec | None = None) -> bool:
    """Whether the success of a release task satisfies a condition, regardless of the task's last run."""
    return condition in ("succeeded", "completed") and release_tasks.has_succeeded(state, target, dependent)


def unmet(state: State, spec: UnitSpec) -> UnmetDependency | None:
    """The missing lease or first unmet dependency that blocks a unit's start, or None."""
    if lease_reason := missing_lease(state, spec):
        return UnmetDependency(lease_reason, hopeless=False)
    for binding in spec.bindings:
        if binding.node and (reason := _missing_grant(state, binding)):
            return UnmetDependency(reason, hopeless=False)
    for name, condition in spec.depends_on.items():
        target = state.unit(name)
        if target is None:
            return UnmetDependency(f"{name} is not in the configuration", hopeless=True)
        if holds_by_release(state, target, condition, spec):
            continue
        for instance_name in target.instance_names():
            instance = state.instances[instance_name]
            if holds(condition, instance, state.platform_start) and not is_outdated(state, target, instance):
                continue
            return _unmet(instance, condition, target, state.platform_start)
        if target.awaited and (remote := unmet_remotely(state, target, condition)) is not None:
            return remote
    return UnmetDependency(stop_reason, hopeless=False) if (stop_reason := ended_needs(state, spec)) else None


def unmet_remotely(state: State, target: UnitSpec, condition: Condition) -> UnmetDependency | None:
    """The first remote instance of `target` that satisfies the condition on no node.

    A node that cannot reach the cluster store does not wait, because it must keep working when disconnected.
    """
    remote, local_names = state.elsewhere, target.instance_names()
    if DEPENDS not in target.awaited or remote.source in {"away", "none"} or target.instances == 0:
        return None
    requirement = _requirement(target.full_name, condition)
    if remote.source == "pending":
        return UnmetDependency(f"{requirement} (state not yet received from the cluster store)", hopeless=False)
    others = [other for other in remote.instances.get(target.full_name, ()) if other.name not in local_names]
    if not others and not local_names:
        if renamed_units.is_renamed_back(state, target):
            return None
        return UnmetDependency(f"{requirement} (not running on any node yet)", hopeless=False)
    incoming = _incoming_release(state, target.app)
    if outdated := next((other for other in others if incoming and other.version not in ("", incoming)), None):
        return UnmetDependency(
            f"{_requirement(on_node(outdated.name, outdated.node), condition)} (waiting for {incoming})", hopeless=False
        )
    met = {other.name for other in others if condition in other.holds}
    for other in others:
        if other.name not in met:
            hopeless = other.hopeless and condition != "failed"
            return UnmetDependency(f"{_requirement(on_node(other.name, other.node), condition)}{other.why}", hopeless)
    return None


def _incoming_release(state: State, app: str) -> str:
    """The name of the release being deployed on this node, or an empty string."""
    deployment = state.deployments.get(app)
    rollout = deployment.rollout if deployment is not None else None
    release = release_of(state, app, rollout.new) if rollout is not None and not rollout.is_back else None
    return release.name if release is not None else ""


def is_observed_remotely(state: State, spec: UnitSpec, target: UnitSpec) -> bool:
    """Whether the `after` triggers of a unit observe another unit through the cluster store."""
    return bool(target.awaited) and state.elsewhere.source != "none" and not same_placement(spec.node, target.node)


def _missing_grant(state: State, binding: Binding) -> str:
    """Why an account on another node is not usable yet. Without the cluster store, the unit does not wait."""
    if binding.node == REPLICATED:
        service = state.unit(binding.client.service)
        if service is None or service.provides is None:  # an edge node has no definitions, so its apps cannot wait
            is_granted = not binding.client.unit.startswith("main/")
        else:
            is_granted = binding.client.unit in service.provides.granted
        return "" if is_granted else f"needs its account on {binding.client.service}"
    grants = (grant for grant in state.elsewhere.instances.get(binding.client.grant, ()) if grant.node == binding.node)
    grant = next(grants, None)
    if state.elsewhere.source in {"away", "none"} or (grant is not None and grant.holds):
        return ""
    return f"needs its account on {binding.client.service}@{binding.node}{grant.why if grant else ''}"


def missing_lease(state: State, spec: UnitSpec) -> str:
    """Why this node may not start a leased unit; empty if it may."""
    if not spec.leased:
        return ""
    lease = state.leases.get(spec.full_name, UnitLease())
    return "" if lease.token else lease.reason or "lease not acquired yet"


def ended_needs(state: State, spec: UnitSpec) -> str:
    """Why a service must stop because a unit that it follows has no running instance; otherwise empty."""
    for name, follow in spec.follows.items():
        target = state.unit(name)
        if follow == "restart" or target is None:
            continue
        instances, others = (
            [state.instances[instance_name] for instance_name in target.instance_names()],
            remote_instances_of(state, target),
        )
        if not others and len(instances) < ((target.instances or 1) if target.awaited else 1):
            continue  # remote state is unknown
        if any(instance.run is not None and instance.run.stop_at is None for instance in instances):
            continue
        if not all(other.has_ended for other in others):
            continue
        if follow == "end":
            return f"dependency {name} exited"
        if all(map(is_stopped, instances)) and all(other.is_stopped for other in others):
            return f"dependency {name} is stopped"
    return ""


def remote_instances_of(state: State, target: UnitSpec) -> tuple[OtherInstance, ...]:
    """The remote instances of a unit that a local unit depends on."""
    return state.elsewhere.instances.get(target.full_name, ()) if DEPENDS in target.awaited else ()


def is_stopped(instance: Instance) -> bool:
    """Whether the instance will not start automatically."""
    return instance.held or not instance.up or instance.status is Status.SKIPPED


def is_changing(instance: Instance) -> bool:
    """Whether the instance has a pending update or restart."""
    return bool(instance.keeps) or any(start.replace != "no" for start in instance.starts)


def awaits_dependents(state: State, instance: Instance) -> bool:
    """Whether the run must wait for its dependents to exit, since units stop in reverse dependency order.

    Kills and stops of unhealthy runs do not wait.
    """
    run = instance.run
    if run is None or run.stop_signal == "KILL" or run.stop_kind != "asked":
        return False
    return any(_is_stopping(dependent) for dependent in _dependents(state, instance))


def stops_at(state: State, instance: Instance) -> float | None:
    """When the run gets its stop signal: immediately, or after the exit of the last dependent that it must outlive."""
    run = instance.run
    if run is None or run.stop_at is None or run.is_draining or awaits_dependents(state, instance):
        return None
    ended = (
        dependent.last.ended_at
        for dependent in _dependents(state, instance)
        if dependent.last is not None and dependent.run is None
    )
    return max([run.stop_at, *(at for at in ended if at is not None)] if run.stop_kind == "asked" else [run.stop_at])


def _dependents(state: State, instance: Instance) -> Iterator[Instance]:
    names = state.index.dependents.get(instance.unit, ())
    return (dependent for name in names if (dependent := state.instances.get(name)) is not None)


def outlived_by(state: State, spec: UnitSpec) -> list[str]:
    """The stopping instances that may be waiting for a run of this unit to exit."""
    needed = [unit for name in spec.depends_on if (unit := state.unit(name)) is not None]
    instances = (state.instances.get(name) for unit in needed for name in unit.instance_names())
    return [instance.name for instance in instances if instance is not None and _is_stopping(instance)]


def _is_stopping(instance: Instance) -> bool:
    return instance.run is not None and instance.run.stop_at is not None


def settled(state: State, spec: UnitSpec) -> bool:
    """Whether all dependencies hold, and no instance of a followed unit still waits for its update or restart."""
    followed = [unit for name in spec.follows if (unit := state.unit(name)) is not None]
    instances = (state.instances[name] for unit in followed for name in unit.instance_names())
    others = (other for unit in followed for other in remote_instances_of(state, unit))
    changing = any(map(is_changing, instances)) or any(other.is_changing for other in others)
    return not changing and unmet(state, spec) is None


def _unmet(instance: Instance, condition: Condition, target: UnitSpec, platform_start: int) -> UnmetDependency:
    reason, hopeless = standing(instance, target, platform_start, expects_failure=condition == "failed")
    return UnmetDependency(f"{_requirement(instance.name, condition)}{reason}", hopeless)


def standing(
    instance: Instance, target: UnitSpec, platform_start: int, *, expects_failure: bool = False
) -> tuple[str, bool]:
    """Return why an instance misses a condition, as a sentence suffix, and whether that needs intervention."""
    is_old = instance.last is not None and instance.last.platform_start != platform_start
    follows = target.kind == "task" and any(isinstance(trigger, After) for trigger in target.triggers)
    if instance.status is Status.FAILED and is_old and follows and not instance.held:
        return " (not run since the platform started)", False
    if instance.status in GIVEN_UP and not expects_failure:
        return f", but it {instance.status.phrase}: {instance.reason}", True
    if instance.held:
        return ", but it is held", True
    idle = instance.run is None and not instance.starts
    if idle and not instance.up and any(isinstance(trigger, Hours) for trigger in target.triggers):
        return f", but it is outside its service hours (start it now with `hw start {instance.name}`)", False
    if idle and target.kind == "service" and instance.status is Status.DONE:
        return f", but it is done: {instance.reason}", True
    if idle and target.kind == "task" and all(isinstance(trigger, Manual) for trigger in target.triggers):
        return f", but it only runs manually (`hw run {instance.name}`)", True
    if idle and target.kind == "service" and not instance.up:
        return f", but it is stopped (start it with `hw start {instance.name}`)", True
    if instance.status is Status.READY:
        return " (it is still running)", False
    return f" (it {instance.status.phrase})", False


def index(spec: PlatformSpec) -> Dependents:
    """The reverse dependencies of all units, and the order in which they stop."""
    dependents: dict[str, list[str]] = {}
    followers: dict[str, list[str]] = {}
    restarted_with: dict[str, list[str]] = {}
    for unit in spec.units.values():
        grants = [binding.client.grant for binding in unit.bindings if binding.node]
        for name in unit.follows:
            restarted_with.setdefault(name, []).append(unit.full_name)
        for name in (*unit.depends_on, *grants):
            dependents.setdefault(name, []).extend(filter(None, (*unit.instance_names(), unit.standby_name)))
        if (
            unit.on_apply
            or unit.finish_by is not None
            or any(isinstance(trigger, Every) and trigger.pause for trigger in unit.triggers)
        ):
            # Its next start depends on its last exit.
            dependents.setdefault(unit.full_name, []).append(f"@{unit.full_name}")
        if any(isinstance(trigger, Data | File) for trigger in unit.triggers):  # input waits until the unit can start
            for name in (unit.full_name, *unit.depends_on, *grants):
                dependents.setdefault(name, []).append(f"@{unit.full_name}")
        for trigger in unit.triggers:
            if isinstance(trigger, After):
                for name in trigger.units:
                    followers.setdefault(name, []).append(unit.full_name)
    return Dependents(
        {name: tuple(names) for name, names in dependents.items()},
        {name: tuple(dict.fromkeys(names)) for name, names in followers.items()},
        {name: tuple(names) for name, names in restarted_with.items()},
        _ranks(spec),
        {name: run_digest(unit) for name, unit in spec.units.items()},
        _with_platform(spec),
    )


def started_after(units: Mapping[str, UnitSpec], starting: Iterable[str]) -> set[str]:
    """The units that `after` triggers start, transitively, once those in `starting` have started."""
    followers: dict[str, list[tuple[str, After]]] = {}
    for name, spec in units.items():
        for trigger in spec.triggers:
            if isinstance(trigger, After) and OnStart() not in spec.triggers:
                for unit in trigger.units:
                    followers.setdefault(unit, []).append((name, trigger))
    starting = set(starting)
    later, queue = set[str](), list(starting)
    while queue:
        for name, trigger in followers.get(queue.pop(), ()):
            quantifier = any if trigger.any else all
            if name not in later and quantifier(unit in starting for unit in trigger.units):
                later.add(name)
                if name not in starting:
                    starting.add(name)
                    queue.append(name)
    return later


def _with_platform(spec: PlatformSpec) -> frozenset[str]:
    first = {name for name, unit in spec.units.items() if OnStart() in unit.triggers}
    return frozenset(first | started_after(spec.units, first))


def _ranks(spec: PlatformSpec) -> dict[str, int]:
    """Rank each unit one above its highest dependency, or 0 if it has none. Higher ranks stop first."""
    needs = {name: [other for other in unit.depends_on if other in spec.units] for name, unit in spec.units.items()}
    ranks: dict[str, int] = {}
    # Validation rejects cycles; any that slip through raise CycleError.
    for name in TopologicalSorter(needs).static_order():
        ranks[name] = 1 + max((ranks[other] for other in needs[name]), default=-1)
    return ranks
