"""Serves the cluster store to other nodes at `/v1/nodes/store`, a WebSocket with the protocol of `store/served`."""

from collections.abc import Awaitable, Callable

lazy from starlette.websockets import WebSocket

from headworks.system.api.request_body import calling_edge
lazy from headworks.store.engine import Engine
lazy from headworks.store.served import serve
lazy from headworks.system.api.context import ApiContext
lazy from headworks.system.cluster.edge.edge_store import EdgeView
lazy from headworks.system.cluster.membership import JoinedNode

EDGE_DISCOVERY_S = 5.0  # for this server to learn of a new edge node, or to read the releases after its start
NOT_HERE = 1008  # the WebSocket close code


def endpoint(context: ApiContext) -> Callable[[WebSocket], Awaitable[None]]:
    """The handler of /v1/nodes/store."""

    async def store(socket: WebSocket) -> None:
        cluster_store = context.nodes.shared_store
        if (edge := calling_edge(socket)) is not None:
            engine = await _edge_view(context.nodes.joined, edge)
        else:
            engine = await cluster_store.served() if cluster_store is not None else None
        await socket.accept()  # rejecting it would send status 403, which means that the node was removed
        if engine is None:
            await socket.close(NOT_HERE, "this node does not hold the cluster store")
            return
        await serve(engine, _Messages(socket))

    return store


def tunnel_endpoint(context: ApiContext) -> Callable[[WebSocket], Awaitable[None]]:
    """The handler of /v1/nodes/tunnel: see `cluster/edge/tunnels.py`."""

    async def tunnel(socket: WebSocket) -> None:
        await socket.accept()
        edge, peers = calling_edge(socket), context.nodes.peers
        if edge is not None and edge in peers.managed:
            await peers.tunnels.serve(edge, _Messages(socket))

    return tunnel


async def _edge_view(node: JoinedNode | None, edge: str) -> Engine | None:
    """The restricted store, or None if this server cannot determine the permissions."""
    if node is None or node.identity.edge:
        return None
    store, grants = node.cluster_store, node.apps.edges
    await node.apps.registry.until(lambda: grants.is_known, EDGE_DISCOVERY_S)
    await node.members.until(lambda seen: edge in seen, EDGE_DISCOVERY_S)
    if not grants.is_known or not node.members.is_edge(edge):
        return None
    return EdgeView(store.store.engine, edge, node.members, grants, lambda: store.place.number)


class _Messages:
    """A WebSocket as `store/link.py` uses it."""

    def __init__(self, socket: WebSocket) -> None:
        self._socket = socket

    async def send(self, message: bytes) -> None:
        await self._socket.send_bytes(message)

    async def recv(self) -> bytes:
        return await self._socket.receive_bytes()

    async def close(self, code: int = 1000, reason: str = "") -> None:
        await self._socket.close(code, reason)
