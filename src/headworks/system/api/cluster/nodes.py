"""Cluster membership, for `hw node`, and the location of the cluster store, for `hw store move`.

Other nodes may call endpoints with `nodes=True` through `system/cluster/listener.py`, and joining machines those with
`guests=True`. The implementation is in `system/cluster/membership.py`.
"""

import asyncio
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Literal

import msgspec
from starlette.responses import PlainTextResponse, Response

import headworks
from headworks.errors import Conflict, NotFound, Refused
from headworks.home import Layout
from headworks.model.cluster.fleet import abandoned_records
from headworks.nodes.calls import STORE_PATH
from headworks.nodes.invitation import VALID_S
from headworks.nodes.setup_files import manifest, read_chunk
from headworks.store.move_state import StoreEndpoint, state_of
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.monitoring.redundancy import protect_data
from headworks.system.api.request_body import body_of, caller_of, calling_edge, calling_node, is_set
from headworks.system.api.streaming.topics import check_removal
from headworks.system.cluster import admission
from headworks.system.cluster.admission import Admitted, NewNode
from headworks.system.cluster.membership import ONE_NODE, JoinedNode, Nodes, Settings
from headworks.system.cluster.store.store_location import STORE_UNITS_PATH, StoreNotice, StoreUnits
from headworks.system.replicas.guards import protect_quorums
from headworks.system.secrets.queued_secrets import discard_queued
lazy from headworks.system.cluster.store.cluster_store import ClusterStore
lazy from headworks.system.cluster.store.store_move import SWITCH_S, move_store, probe_location
lazy from headworks.system.cluster.store.store_recovery import recover_store
lazy from headworks.system.cluster.store.store_server import local_units, version_warning

BODY_BYTES_MAX = 64 * 1024


class NodeShape(msgspec.Struct, frozen=True):
    """A node. `state` is `unknown` while the cluster store is unreachable.

    `here`: it is the responding node. `draining`: an operator is draining it. `refuses`: why it keeps an earlier
    assignment.
    """

    name: str
    address: str
    state: Literal["up", "down", "unknown"]
    since_at: float | None
    first: bool
    here: bool
    version: str
    units: int | None
    labels: dict[str, str]
    draining: bool = False
    refuses: str = ""
    edge: bool = False
    tunnel: str = ""  # the loopback address at which this server reaches an edge node


class NodeList(msgspec.Struct, frozen=True):
    """Response of GET /v1/nodes; empty outside a cluster.

    `warning`: why this node is disconnected. `store`: the cluster store's server, unless a node hosts it. `topics`: the
    node that stores the topics, once they are needed.
    """

    platform: str
    nodes: list[NodeShape]
    warning: str = ""
    store: str = ""
    topics: str = ""
    schema: str = "hw.nodes/1"


class NewInvitation(Settings, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/nodes/invitations: this node's settings. `setup`: a directory for POST /v1/nodes/setup."""

    setup: str = ""
    edge: bool = False


class SetupRequest(msgspec.Struct, frozen=True):
    """Body of POST /v1/nodes/setup. An empty `path` requests the manifest."""

    token: str
    path: str = ""
    offset: Annotated[int, msgspec.Meta(ge=0, le=1 << 32)] = 0


class InvitationShape(msgspec.Struct, frozen=True):
    """An invitation. `command` is to be run on the other machine, and `word` is its join token."""

    platform: str
    node: str
    address: str
    word: str
    command: str
    until_at: float
    schema: str = "hw.invitation/1"


class JoinBody(Settings, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """Body of POST /v1/nodes/membership."""

    word: str


class AddressBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of PUT /v1/nodes/address. `first` is the new address of the first node."""

    address: str = ""
    listen: str = ""
    first: str = ""


class FirstBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of PUT /v1/nodes/first: the address of the first node."""

    first: str


class LabelsBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of PUT /v1/nodes/{name}/labels. An empty value removes a label."""

    labels: dict[str, str]


@endpoint("GET", "/v1/nodes", role="viewer", ssh_only=True, nodes=True, edges=True)
async def nodes(context: ApiContext, http: Http) -> NodeList:
    """List nodes and their status."""
    listing, cluster = _listed(context.nodes), context.nodes.apps
    if (edge := calling_edge(http)) is not None:
        return NodeList(listing.platform, [node for node in listing.nodes if not node.edge or node.name == edge])
    reports = await cluster.reports() if cluster is not None else {}
    refuses = {name: report.refuses for name, report in reports.items()}
    listed = [msgspec.structs.replace(shape, refuses=refuses.get(shape.name, "")) for shape in listing.nodes]
    topic_location = context.broker.topic_place
    topics = (
        topic_location.node
        if topic_location.is_needed and listed and not (context.broker.external or topic_location.kafka)
        else ""
    )
    return msgspec.structs.replace(listing, nodes=listed, topics=topics)


def removal(membership: Nodes) -> str:
    """Return the warning that this node was removed, or an empty string."""
    text = f"this node was removed from {membership.removed_from}; its units keep running, and it can rejoin"
    return text if membership.removed_from else ""


def _listed(membership: Nodes) -> NodeList:
    if membership.removed_from:
        return NodeList(membership.removed_from, [], removal(membership))
    if membership.identity is None or membership.members is None:
        return NodeList("", [], membership.trouble)
    warning = membership.trouble or membership.store_error() or membership.members.trouble
    location = membership.shared_store.place if membership.shared_store is not None else None
    server = str(location) if location is not None and location.address else ""
    return NodeList(membership.identity.platform, list(_shapes(membership)), warning, server)


def _shapes(membership: Nodes) -> Iterator[NodeShape]:
    assert membership.identity is not None and membership.members is not None
    identity, cut_off_at = membership.identity, membership.members.cut_off_at
    for name, seen in sorted(membership.members.seen.items()):
        state: Literal["up", "down", "unknown"] = "up" if seen.alive is not None else "down"
        since_at: float | None = seen.since_at
        if name == identity.name:
            state = "up"
        elif cut_off_at:
            state, since_at = ("down", cut_off_at) if name == identity.first_node else ("unknown", None)
        yield NodeShape(
            name,
            identity.first_address if name == identity.first_node else seen.member.address,
            state,
            since_at,
            name == identity.first_node,
            name == identity.name,
            headworks.__version__ if name == identity.name else seen.alive.version if seen.alive is not None else "",
            seen.alive.units if seen.alive is not None else None,
            seen.member.labels,
            seen.member.draining,
            edge=seen.member.edge,
            tunnel=membership.peers.address_of(name) if seen.member.edge and not identity.edge else "",
        )


@endpoint("POST", "/v1/nodes/invitations", role="admin", body=NewInvitation)
async def invite(context: ApiContext, http: Http) -> InvitationShape:
    """Create a join token. The first request makes this platform the first node of a cluster."""
    body, by = await body_of(http, NewInvitation, BODY_BYTES_MAX), await caller_of(http)
    if body.setup:
        await asyncio.to_thread(manifest, Path(body.setup))  # fail now if this process cannot read the files
    invitation = await context.nodes.invite(body, by, edge=body.edge)
    if body.setup:
        await admission.permit_download(
            _cluster_store(context).store, invitation.token.hex(), admission.Invited(by, body.setup)
        )
    command = f"hw node join {invitation.word}"
    return InvitationShape(
        invitation.platform,
        invitation.node,
        invitation.address,
        invitation.word,
        command,
        round(time.time() + VALID_S, 3),
    )


@endpoint("POST", "/v1/nodes/setup", role="admin", body=SetupRequest, guests=True)
async def download_setup(context: ApiContext, http: Http) -> Response:
    """Download the manifest or a chunk of the files that install Headworks on an invited machine."""
    body = await body_of(http, SetupRequest, BODY_BYTES_MAX)
    directory = await admission.setup_directory(_cluster_store(context).store, body.token)
    if body.path:
        return Response(await asyncio.to_thread(read_chunk, directory, body.path, body.offset))
    return Response(await asyncio.to_thread(manifest, directory))


@endpoint("GET", "/v1/nodes/authority", role="admin", nodes=True, guests=True)
async def authority(context: ApiContext, http: Http) -> PlainTextResponse:
    """Get the cluster's CA certificate in PEM format."""
    _require_inviter(context)
    return PlainTextResponse((Path(context.home) / Layout.NODE_AUTHORITY).read_text())


@endpoint("POST", "/v1/nodes", role="admin", body=NewNode, guests=True)
async def add_node(context: ApiContext, http: Http) -> Admitted:
    """Admit an invited machine to the cluster."""
    node = _require_inviter(context).joined
    assert node is not None
    new = await body_of(http, NewNode, BODY_BYTES_MAX)
    admitted = await admission.add_node(node.identity, node.cluster_store.store, new)
    await node.addresses.reached_at(new.reached)
    if admitted.edge:  # without a notice, the node uses the store through this server
        return admitted
    return msgspec.structs.replace(admitted, store=node.cluster_store.notice())


def _require_inviter(context: ApiContext) -> Nodes:
    """Return the membership, or raise if this node cannot admit others."""
    if context.nodes.identity is None:
        raise Refused(
            "cannot perform this operation: this platform is not part of a cluster", hint=ONE_NODE, code="not_first"
        )
    admission.check_key(context.nodes.identity)
    return context.nodes


@endpoint("POST", "/v1/nodes/membership", role="admin", body=JoinBody)
async def join(context: ApiContext, http: Http) -> NodeList:
    """Join a cluster with a join token."""
    body = await body_of(http, JoinBody, BODY_BYTES_MAX)
    await context.nodes.join(body.word, body)
    return _listed(context.nodes)


@endpoint("PUT", "/v1/nodes/address", role="admin", body=AddressBody)
async def readdress(context: ApiContext, http: Http) -> NodeList:
    """Change this node's advertised address, or the address at which it reaches the first node."""
    body = await body_of(http, AddressBody, BODY_BYTES_MAX)
    await context.nodes.change(Settings(address=body.address, listen=body.listen), body.first)
    return _listed(context.nodes)


@endpoint("PUT", "/v1/nodes/first", role="admin", body=FirstBody, nodes=True)
async def find_first(context: ApiContext, http: Http) -> NodeList:
    """Update the first node's address, after verifying the node's identity there."""
    membership, address = context.nodes, (await body_of(http, FirstBody, BODY_BYTES_MAX)).first
    if membership.identity is not None and membership.identity.first_address != address:
        await membership.change(Settings(), address)
    return _listed(membership)


@endpoint("PUT", "/v1/nodes/{name}/labels", role="admin", body=LabelsBody)
async def label(context: ApiContext, http: Http) -> NodeList:
    """Change a node's labels."""
    await context.nodes.label(http.path_params["name"], (await body_of(http, LabelsBody, BODY_BYTES_MAX)).labels)
    return _listed(context.nodes)


@endpoint("DELETE", "/v1/nodes/{name}", role="admin", query=("force",))
async def remove(context: ApiContext, http: Http) -> NodeList:
    """Remove a node from the cluster. Its units keep running."""
    membership, name = context.nodes, http.path_params["name"]
    assignments = await membership.apps.shares() if membership.apps is not None else {}
    is_up = membership.members is not None and membership.members.is_up(name)
    is_edge = membership.members is not None and membership.members.is_edge(name)
    if not is_set(http, "force"):
        check_removal(context, name)
        await protect_quorums(context.replicas, f"remove {name}", {name: None})
        await protect_data(context, name)
    check_in = membership.apps.check_ins.mirror.values.get(name) if membership.apps is not None else None
    shared = context.node_topics.shared
    has_own_topics = is_edge or (shared is not None and name in shared.with_own_topics())
    await membership.remove(name, force=is_set(http, "force"))
    if is_edge:
        await discard_queued(context, name)
    warnings, spec = [], context.controller.state.spec
    if is_up and name in assignments and (apps := ", ".join(sorted(assignments[name].apps))):
        moved = "" if is_edge else ", which other nodes are now starting too"
        warnings.append(f"{name} may still run its instances of {apps}{moved}; run `hw down` there to stop them")
    if has_own_topics:
        warnings.append(abandoned_records(name, check_in, is_edge=is_edge, is_up=is_up))
    publishes = spec is not None and any(unit.publish for unit in spec.units.values())
    if publishes and membership.identity is not None and is_up and not is_edge:
        warnings.append(f"open connections from {name} to published ports can last for up to an hour")
    if publishes and membership.identity is None:
        warnings.append(
            "published ports and hostnames are unavailable until you run `hw node invite` or `hw node join` on "
            "this node"
        )
    return (
        msgspec.structs.replace(_listed(membership), warning="\n".join(warnings)) if warnings else _listed(membership)
    )


class NewPlace(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of PUT /v1/nodes/store. `address` is as in `engines: {store: …}`, where `embedded` means this node.

    `replace` overwrites the store of another platform with the same name. `force` proceeds even if a node cannot be
    reached to test the address.
    """

    address: str
    replace: bool = False
    force: bool = False


class StorePlaceShape(msgspec.Struct, frozen=True):
    """The location of the cluster store: a server's `address` or a `node`. `warning` concerns the server."""

    address: str
    node: str
    warning: str = ""
    schema: str = "hw.store-place/1"


def _cluster_store(context: ApiContext) -> ClusterStore:
    if context.nodes.shared_store is None:
        raise NotFound(
            "cannot find a cluster store: this platform is not part of a cluster", hint=ONE_NODE, code="one_node"
        )
    return context.nodes.shared_store


@endpoint("PUT", STORE_PATH, role="admin", body=NewPlace)
async def move(context: ApiContext, http: Http) -> StorePlaceShape:
    """Migrate the cluster store to another location."""
    shared, body = _cluster_store(context), await body_of(http, NewPlace, BODY_BYTES_MAX)
    await move_store(shared, body.address, replacing=body.replace, force=body.force)
    return await _describe_store(shared)


async def _describe_store(shared: ClusterStore) -> StorePlaceShape:
    return StorePlaceShape(shared.place.address, shared.place.node, await version_warning(shared))


@endpoint("GET", f"{STORE_PATH}/server", role="admin")
async def store_server(context: ApiContext, http: Http) -> StorePlaceShape:
    """Describe the cluster store's server, with a warning if its version is unsafe."""
    shared = context.nodes.shared_store
    return await _describe_store(shared) if shared is not None else StorePlaceShape("", "")


@endpoint("GET", STORE_UNITS_PATH, role="admin", nodes=True)
async def store_units(context: ApiContext, http: Http) -> StoreUnits:
    """List the units of an app that serve the cluster store on this node."""
    shared, state, app = _cluster_store(context), context.controller.state, http.path_params["app"]
    return StoreUnits(await asyncio.to_thread(local_units, shared.home, state, shared.place.address, app))


@endpoint("GET", STORE_PATH, role="admin", nodes=True)
async def place(context: ApiContext, http: Http) -> StoreNotice:
    """Get the location of the cluster store.

    Only other nodes receive the secrets. A standalone platform has no cluster store.
    """
    notice = (
        context.nodes.shared_store.notice() if context.nodes.shared_store is not None else StoreNotice(StoreEndpoint())
    )
    return notice if calling_node(http) is not None else msgspec.structs.replace(notice, secrets={}, authority_key="")


@endpoint("POST", STORE_PATH, role="admin", query=("check",), body=StoreNotice, nodes=True)
async def follow(context: ApiContext, http: Http) -> StoreNotice:
    """Switch to the cluster store's new location; `check=1` only tests access."""
    shared, notice = _cluster_store(context), await body_of(http, StoreNotice, BODY_BYTES_MAX)
    if is_set(http, "check"):
        return await probe_location(shared, notice)
    await shared.take(notice, SWITCH_S)
    return StoreNotice(shared.place)


class ConfirmedLocation(msgspec.Struct, frozen=True):
    """The location of the cluster store: an `address` or a `node`. `number` grows with each move."""

    number: int
    address: str
    node: str
    schema: str = "hw.store-location/1"


@endpoint("GET", f"{STORE_PATH}/location", role="admin")
async def confirm_location(context: ApiContext, http: Http) -> ConfirmedLocation:
    """Get the location of the cluster store after checking that it is available and not being moved."""
    shared = _store_node(context).cluster_store
    async with shared.moving:
        state, location = await state_of(shared.follower.engine), shared.place
    if state.seal is not None or state.number != location.number:
        message = "cannot locate the cluster store: a move is in progress"
        raise Conflict(message, hint="try again in a few seconds", code="store_moving")
    return ConfirmedLocation(location.number, location.address, location.node)


@endpoint("POST", f"{STORE_PATH}/recovery", role="admin")
async def recover_hosted_store(context: ApiContext, http: Http) -> ConfirmedLocation:
    """Recover a hosted cluster store that has lost its majority into this node's embedded store."""
    shared = _store_node(context).cluster_store
    await recover_store(shared, context.controller.state, list(context.nodes.peers.names))
    return ConfirmedLocation(shared.place.number, shared.place.address, shared.place.node)


def _store_node(context: ApiContext) -> JoinedNode:
    if context.nodes.joined is None:
        message = "cannot find a cluster store: this platform is not part of a cluster"
        raise NotFound(message, hint=ONE_NODE, code="one_node")
    return context.nodes.joined
