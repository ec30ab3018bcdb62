"""Bindings across nodes, on the node that hosts a service.

That node has every release that binds its services, because such a release is deployed there. It derives the accounts
from the releases that the cluster uses, so a failover or a network partition never changes them. It reports each
account like an awaited instance, and the client's node waits for that (`dependencies.unmet`).
"""

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from headworks.core.apply_config import use_spec
from headworks.core.cluster.apply_assignment import full_release
from headworks.core.draft import Draft
from headworks.core.releases.deployed_apps import release_of, with_deployed
from headworks.core.supervision import dependencies
from headworks.model.cluster.assignments import ClusterApp, ClusterRelease
from headworks.model.cluster.remote_dependencies import OtherInstance
from headworks.model.events import RemoteClientsSeen
from headworks.model.recipes import bindings
from headworks.model.recipes.provisions import Client
from headworks.model.specs import UnitSpec
from headworks.model.state import Now, State


def required_clients(
    state: State, node: str, apps: Mapping[str, ClusterApp], releases: Mapping[str, Mapping[int, ClusterRelease]]
) -> tuple[Client, ...]:
    """The clients of this node's services that may run on other nodes."""
    clients: dict[str, Client] = {}
    for name, app in apps.items():
        for number in (app.current, *((app.rollout.old, app.rollout.new) if app.rollout else ()), app.goal):
            release, shared = release_of(state, name, number), releases.get(name, {}).get(number)
            if release is not None and shared is not None and release.digest == shared.digest:
                units = (
                    unit for unit in full_release(release).values() if unit.node is not None or shared.home != node
                )
                clients |= {client.grant: client for client in bindings.local_clients(units)}
    services = bindings.provisions_of(state.spec.units) if clients and state.spec is not None else {}
    return tuple(sorted(client for client in clients.values() if client.service in services))


def remote_clients_seen(draft: Draft, event: RemoteClientsSeen, now: Now) -> None:
    """Update the account lists."""
    if draft.spec is not None:
        use_spec(draft, with_deployed(draft, draft.spec, remote_clients=event.clients), now)


def grants(state: State, clients: list[Client], node: str) -> Iterator[OtherInstance]:
    """Report for each remote client whether it can log in."""
    for client in clients:
        service = state.unit(client.service)
        if service is not None and service.provides is not None:
            local = UnitSpec("", "", "service", (), "", depends_on=bindings.prerequisites(service.provides))
            grant, unmet = (
                OtherInstance(client.grant, node, ports=service.provides.published),
                dependencies.unmet(state, local),
            )
            yield replace(grant, holds=("ready",)) if unmet is None else replace(grant, why=f", which {unmet.reason}")
