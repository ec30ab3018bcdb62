"""The units of replicated services in a node's state. `system/replicas/` decides when to change them."""

from collections.abc import Mapping

from msgspec.structs import replace

from headworks.core.apply_config import use_spec
from headworks.core.cluster.apply_assignment import full_release
from headworks.core.draft import Draft
from headworks.core.releases.deployed_apps import from_files, release_of, with_deployed
from headworks.core.supervision import dependencies
from headworks.core.supervision.rollout import HEALTHY
from headworks.model.cluster.assignments import ClusterApp
from headworks.model.digests import run_digest
from headworks.model.events import ReplicaChanged
from headworks.model.recipes import bindings
from headworks.model.recipes.provisions import Client
from headworks.model.releases.releases import Deployment
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import Now, State, Status


def replica_units(state: State, service: str) -> dict[str, UnitSpec]:
    """The applied units of a service."""
    units = state.spec.units if state.spec is not None else {}
    return {name: unit for name, unit in units.items() if unit.replica_of == service}


def with_replica(state: State, event: ReplicaChanged) -> PlatformSpec:
    """The node's configuration after the event."""
    files = from_files(state) or PlatformSpec(event.platform, {})
    units = (state.spec or files).units
    others = {name: unit for name, unit in units.items() if unit.replica_of not in ("", event.service)}
    return with_deployed(state, files, replicas=others | event.units)


def replica_changed(draft: Draft, event: ReplicaChanged, now: Now) -> None:
    """Replace the units of a service, and wake the units that wait for their accounts."""
    spec = with_replica(draft, event)
    use_spec(draft, spec, now)
    for client in bindings.replica_clients(spec.units.values()):
        draft.touched.update(draft.index.dependents.get(client.grant, ()))


def needed_accounts(state: State, apps: Mapping[str, ClusterApp]) -> set[Client]:
    """The accounts of this node's units, and of all units in the active releases that it has."""
    units = list(state.spec.units.values()) if state.spec is not None else []
    active: list[tuple[str, Deployment | ClusterApp]] = [*state.deployments.items(), *apps.items()]
    for name, app in active:
        for number in (app.current, *((app.rollout.old, app.rollout.new) if app.rollout else ())):
            if (release := release_of(state, name, number)) is not None:
                units += full_release(release).values()
    return set(bindings.replica_clients(units))


def without_restarts(state: State, desired: Mapping[str, UnitSpec]) -> dict[str, UnitSpec]:
    """The desired units, except that a service in operation keeps its settings if the new ones would restart it."""
    units = dict(desired)
    for name, unit in desired.items():
        old, instance = state.unit(name), state.instances.get(name)
        is_serving = unit.kind == "service" and instance is not None and instance.status in HEALTHY
        if is_serving and old is not None and run_digest(old) != run_digest(unit):
            provides = unit.provides and old.provides and replace(unit.provides, synced=old.provides.synced)
            units[name] = replace(old, provides=provides)
    return units


def serving_run(state: State, name: str) -> str:
    """The run of a service if it is ready and not about to be updated or stopped; otherwise an empty string."""
    instance = state.instances.get(name)
    if instance is None or instance.run is None or instance.status not in HEALTHY or instance.run.stop_at is not None:
        return ""
    return instance.run.id if instance.run.digest == state.index.digests.get(name) else ""


def pending_work(state: State, unit: UnitSpec) -> tuple[str, bool]:
    """Why a service is not ready or a hook has not succeeded, and whether it is failing."""
    instance = state.instances.get(unit.full_name)
    if instance is None or (unit.kind == "task" and not unit.on_apply):
        return "", False
    if unit.kind == "service":
        is_done, is_stopped = bool(serving_run(state, instance.name)), dependencies.is_stopped(instance)
    else:
        has_succeeded = dependencies.holds("succeeded", instance, state.platform_start)
        is_done, is_stopped = has_succeeded and not dependencies.is_outdated(state, unit, instance), instance.held
    is_failing = is_stopped or instance.failures > 0 or instance.status in (Status.FAILED, Status.RETRYING)
    is_failing |= instance.run is not None and instance.run.attempt > 1
    return ("", False) if is_done else (f"{unit.name} {instance.status.phrase} ({instance.reason})", is_failing)
