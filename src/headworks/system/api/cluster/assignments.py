"""The nodes' assignments of cluster apps, for `hw node drain` and `hw node accept`.

`core/cluster/leader.py` computes them. `GET /v1/apps` shows the placement by app.
"""

import asyncio
import json

import msgspec

from headworks.errors import NotFound, from_dict
from headworks.model.cluster.assignments import NodeReport
from headworks.names import unit_of
from headworks.nodes.identity import Peer
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import body_of, is_set
from headworks.system.cluster.members import not_found
from headworks.system.cluster.membership import ONE_NODE
from headworks.system.replicas.guards import hand_over_leaders, protect_from_drain
lazy from headworks.nodes.calls import call

BODY_BYTES_MAX = 1000


class AssignmentShape(msgspec.Struct, frozen=True):
    """A node's assignment.

    `instances` maps each instance to the reason why it cannot leave a draining node, or to an empty string. `draining`:
    the leader has seen the drain. `refuses`: why the node keeps an earlier assignment. `taken`: the node has accepted
    this one. `ending`: instances that have moved away but have not exited here yet. `own`: the number of other services
    on a drained node. If the node is not `up`, the last three are from its last report.
    """

    node: str
    draining: bool
    instances: dict[str, str]
    refuses: str = ""
    up: bool = True
    taken: bool = True
    ending: tuple[str, ...] = ()
    own: int = 0


class Assignments(msgspec.Struct, frozen=True):
    """Response of GET /v1/shares; empty outside a cluster. `handed_over`: the services whose leaders a drain moved."""

    shares: list[AssignmentShape]
    handed_over: list[str] | msgspec.UnsetType = msgspec.UNSET
    schema: str = "hw.shares/1"


class DrainBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of PUT /v1/shares/{node}."""

    draining: bool


@endpoint("GET", "/v1/shares", role="admin")
async def shares(context: ApiContext, http: Http) -> Assignments:
    """List each node's assignment of cluster apps."""
    cluster = context.nodes.apps
    if cluster is None:
        return Assignments([])
    assignments, reports, shapes = await cluster.stored_assignments(), await cluster.reports(), []
    for node, (assignment, revision) in sorted(assignments.items()):
        instances = {
            f"{app}/{name}": cluster.reason(app, name, node)
            for app, assigned in sorted(assignment.apps.items())
            for name in assigned.instances()
        }
        units = {unit_of(name) for name in instances}
        instances |= dict.fromkeys(sorted(cluster.leases.units_of(node) - units), "")  # still stopping there
        report = reports.get(node, NodeReport())
        is_up, is_taken = cluster.is_up(node), report.share >= revision
        shapes.append(
            AssignmentShape(
                node, assignment.draining, instances, report.refuses, is_up, is_taken, report.ending, report.own
            )
        )
    return Assignments(shapes)


@endpoint("PUT", "/v1/shares/{node}", role="admin", query=("force",), body=DrainBody)
async def drain(context: ApiContext, http: Http) -> Assignments:
    """Drain a node, or end the drain."""
    if context.nodes.apps is None:
        raise _standalone_error()
    body = await body_of(http, DrainBody, BODY_BYTES_MAX)
    node, force = http.path_params["node"], is_set(http, "force")
    if body.draining and not force:
        await protect_from_drain(context.replicas, node)
    moved = await hand_over_leaders(context.replicas, node, force=force) if body.draining else []
    await context.nodes.apps.drain(node, draining=body.draining)
    return msgspec.structs.replace(await shares(context, http), handed_over=moved or msgspec.UNSET)


@endpoint("POST", "/v1/shares/{node}/accepted", role="admin", nodes=True)
async def accept(context: ApiContext, http: Http) -> AssignmentShape:
    """Make a node accept its assignment from a cluster store that was replaced or restored."""
    name, membership = http.path_params["node"], context.nodes
    if membership.apps is None or membership.identity is None or membership.members is None:
        raise _standalone_error()
    if name != membership.apps.name:
        if name not in membership.members.seen:
            raise not_found(name)
        identity, peer = membership.identity, Peer(name, membership.peers.address_of(name))
        status, data = await asyncio.to_thread(lambda: call(identity, peer, "POST", f"/v1/shares/{name}/accepted"))
        if status >= 400:
            raise from_dict(json.loads(data))
        return msgspec.json.decode(data, type=AssignmentShape)
    refused = membership.apps.share.refuses
    membership.apps.share.accept()
    return AssignmentShape(name, draining=False, instances={}, refuses=refused)


def _standalone_error() -> NotFound:
    return NotFound("cannot find any nodes: this platform is not part of a cluster", hint=ONE_NODE, code="one_node")
