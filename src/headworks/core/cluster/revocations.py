"""Finds accounts that a release has dropped but a server may still accept.

Revocation begins when a rolling update ends, so the deploying client waits for it (`operations/releases/rollout.py`).
"""

from collections.abc import Iterator, Sequence

from headworks.core.cluster.apply_assignment import full_release
from headworks.core.supervision import dependencies
from headworks.core.supervision.dependencies import UnmetDependency
from headworks.model.recipes import bindings
from headworks.model.recipes.provisions import Client, PendingRevocation, Provision
from headworks.model.specs import UnitSpec
from headworks.model.state import Instance, State, Status
from headworks.names import app_of


def pending_revocations(state: State, remote_clients: Sequence[Client] | None) -> Iterator[PendingRevocation]:
    """`remote_clients` are those that the cluster requires, if known. The state follows them with a delay."""
    units = state.spec.units if state.spec is not None else {}
    for service, provision in bindings.provisions_of(units).items():
        dropped = set() if remote_clients is None else set(provision.remote_clients) - set(remote_clients)
        for app in sorted({app_of(client.unit) for client in dropped}):
            yield PendingRevocation(app, service, "the account list is being updated")
        if (delay := next(_delays(state, provision), None)) is not None:
            current = set(bindings.clients_of(units, service))
            apps = {
                release.app
                for release in state.releases.values()
                for client in bindings.local_clients(full_release(release).values())
                if client.service == service and client not in current
            }
            yield from (PendingRevocation(app, service, delay.reason, delay.hopeless) for app in sorted(apps))


def _delays(state: State, provision: Provision) -> Iterator[UnmetDependency]:
    """One entry for each unit that has yet to apply the current account list."""
    for name in provision.units:
        unit, instance = state.unit(name), state.instances.get(name)
        if unit is None or instance is None or bindings.ACCOUNTS not in unit.env:
            continue
        if unit.on_apply:
            if instance.last is None or not instance.last.ok or _has_old_list(state, instance):
                yield _task_delay(state, unit, instance)
        elif unit.kind == "service" and instance.run is not None and instance.run.digest != state.index.digests[name]:
            yield UnmetDependency(f"{name} must restart", hopeless=False)


def _has_old_list(state: State, instance: Instance) -> bool:
    return any(run and run.digest != state.index.digests[instance.unit] for run in (instance.run, instance.last))


def _task_delay(state: State, unit: UnitSpec, instance: Instance) -> UnmetDependency:
    if instance.run is None and (unmet := dependencies.unmet(state, unit)) is not None:
        servers = (state.instances[name] for name in unit.depends_on if name in state.instances)
        is_crashing = any(server.status is Status.RETRYING for server in servers)
        return UnmetDependency(f"{instance.name} {unmet.reason}", unmet.hopeless or is_crashing)
    reason, hopeless = dependencies.standing(instance, unit, state.platform_start)
    return UnmetDependency(f"{instance.name} must succeed{reason}", hopeless)
