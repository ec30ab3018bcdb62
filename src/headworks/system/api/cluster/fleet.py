"""The releases, last contact and backlog of all nodes. They come from the cluster store, so no node is contacted."""

import time

import msgspec

from headworks.core.cluster.convergence import node_releases
from headworks.core.cluster.view import Cluster
from headworks.errors import Refused, Unavailable
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint


class FleetRelease(msgspec.Struct, frozen=True):
    """An app on a node. `release` is the reported release and `desired` the intended one; null means none."""

    app: str
    release: str | None
    desired: str | None
    error: str = ""


class FleetNode(msgspec.Struct, frozen=True):
    """A node as last reported. `state` is up, down or unknown. `backlog` counts records, and is null if unknown."""

    name: str
    edge: bool
    state: str
    last_contact_at: float | None
    version: str
    backlog: int | None
    apps: list[FleetRelease]


class Fleet(msgspec.Struct, frozen=True):
    """Response of GET /v1/fleet. `warning` explains why the data may be stale."""

    nodes: list[FleetNode]
    warning: str = ""
    schema: str = "hw.fleet/1"


@endpoint("GET", "/v1/fleet", role="viewer")
async def fleet(context: ApiContext, http: Http) -> Fleet:
    """List each node's releases, last contact and backlog."""
    apps, members = context.nodes.apps, context.nodes.members
    if apps is None or members is None:
        return Fleet([])
    if members.is_edge(apps.name):
        raise Refused("cannot show the fleet on an edge node", hint="run `hw node status` on a server")
    if (cluster := apps.status.cluster()) is None:
        raise Unavailable("cannot show the fleet: the cluster store has not responded yet", hint="see `hw node ls`")
    releases, nodes = _releases(cluster), []
    for name, seen in sorted(members.seen.items(), key=lambda entry: (entry[1].member.edge, entry[0])):
        check_in, is_edge = apps.check_ins.mirror.values.get(name), seen.member.edge
        state = "up" if name == apps.name else "unknown" if apps.trouble else "up" if seen.alive else "down"
        contact_at = time.time() if state == "up" and not is_edge else apps.check_ins.last_contact_at(name)
        version = seen.alive.version if seen.alive else check_in.version if check_in else ""
        backlog = check_in.backlog if check_in else None
        nodes.append(FleetNode(name, is_edge, state, contact_at, version, backlog, releases[name]))
    return Fleet(nodes, apps.trouble)


def _releases(cluster: Cluster) -> dict[str, list[FleetRelease]]:
    by_node: dict[str, list[FleetRelease]] = {node: [] for node in cluster.nodes}
    for app, state in sorted(cluster.apps.items()):
        goal = cluster.release(app, state.goal)
        for node, actual in node_releases(cluster, app).items():
            desired = goal.name if goal is not None and cluster.share(node, app) is not None else None
            by_node[node].append(FleetRelease(app, actual.release, desired, actual.error))
    return by_node
