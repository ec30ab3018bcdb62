"""Lists the machines that claim the name of an edge node, and lets an operator choose one.

Read next: `system/cluster/edge/name_claim.py`.
"""

from typing import Literal

import msgspec

from headworks.errors import NotFound, Refused
from headworks.model.cluster.name_claims import CHOICES, CLAIMS, Choice, WaitingCopy, copy_id
from headworks.nodes.identity import require_server
from headworks.store import Delete, Put, Store
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import body_of
from headworks.system.cluster.members import ALIVE, Seen, not_found
from headworks.system.cluster.mirror import decode, encode

BODY_BYTES_MAX = 1000


class NodeCopy(msgspec.Struct, frozen=True):
    """A machine that runs a copy of the node's home. Its `id` lasts until it reboots."""

    id: str
    host: str
    started_at: float
    state: Literal["active", "waiting", "rejected"]


class NodeCopies(msgspec.Struct, frozen=True):
    """Response of /v1/nodes/{name}/copies. After a choice, it has the states that the machines will assume."""

    node: str
    copies: list[NodeCopy]
    schema: str = "hw.node.copies/1"


class CopyBody(msgspec.Struct, frozen=True):
    """Body of PUT /v1/nodes/{name}/copies."""

    chosen: str


@endpoint("GET", "/v1/nodes/{name}/copies", role="viewer")
async def copies(context: ApiContext, http: Http) -> NodeCopies:
    """List the machines that claim to be an edge node."""
    name = http.path_params["name"]
    return NodeCopies(name, await _copies(name, *_edge_node(context, name)))


@endpoint("PUT", "/v1/nodes/{name}/copies", role="admin", body=CopyBody)
async def choose_copy(context: ApiContext, http: Http) -> NodeCopies:
    """Give the name of an edge node to one of the machines that claim it."""
    name, chosen = http.path_params["name"], (await body_of(http, CopyBody, BODY_BYTES_MAX)).chosen
    store, seen = _edge_node(context, name)
    listed = await _copies(name, store, seen)
    states = {copy.id: copy.state for copy in listed}
    if chosen not in states:
        raise NotFound(
            f"cannot find the copy {chosen[:80]!r} of {name}", hint=f"list them with `hw node choose {name}`"
        )
    choice = Choice(seen.member.serial, chosen, tuple(id for id in states if id != chosen))
    displaced = () if states[chosen] == "active" else (Delete(f"{ALIVE}/{name}"),)  # its holder then reads the choice
    await store.txn((), (Put(f"{CHOICES}/{name}", encode(choice)), *displaced))
    return NodeCopies(
        name, [msgspec.structs.replace(copy, state="active" if copy.id == chosen else "rejected") for copy in listed]
    )


def _edge_node(context: ApiContext, name: str) -> tuple[Store, Seen]:
    if (node := context.nodes.joined) is None or name not in node.members.seen:
        raise not_found(name)
    require_server(node.identity, "choose between the copies of a node")
    if not node.members.is_edge(name):
        raise Refused(f"cannot choose a copy of {name}: it is not an edge node", hint="stop the unwanted copy")
    return node.cluster_store.store, node.members.seen[name]


async def _copies(name: str, store: Store, seen: Seen) -> list[NodeCopy]:
    claims = [decode(entry.value, WaitingCopy) for entry in (await store.list(f"{CLAIMS}/{name}")).entries]
    by_id = {
        claim.id: NodeCopy(claim.id, claim.host, claim.started_at, "rejected" if claim.is_rejected else "waiting")
        for claim in claims
    }
    if alive := seen.alive:
        by_id[copy_id(alive.place)] = NodeCopy(copy_id(alive.place), alive.host, alive.started_at, "active")
    return sorted(by_id.values(), key=lambda copy: (copy.state != "active", copy.started_at))
