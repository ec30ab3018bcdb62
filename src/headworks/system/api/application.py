"""The HTTP and JSON API on the platform's Unix socket. `curl --unix-socket` is a complete client.

Reads are served from the last committed state. A change creates a *request*, which is committed before the response is
sent and can be tracked by its ID. Only the platform's user and root have access, as identified by their peer
credentials. They may act for a grant (`access/`). Other nodes authenticate with certificates and can reach a subset
(`for_nodes`).

Each module in this package is named after a resource and declares its endpoints (`endpoints.py`): `GET /v1/units` is in
`supervision/units.py`, and the unit-facing `GET /v1/self/values` is in `signals/values.py`. `transport/server.py`
serves the socket.
"""

from collections.abc import Awaitable, Callable, Container
from typing import Any

from starlette.applications import Starlette
from starlette.responses import Response
from starlette.routing import Route, WebSocketRoute

from headworks.errors import Denied, Error, NotFound, Refused
from headworks.foundation.http_client import has_two_lengths
from headworks.foundation.http_server import error_response, json_response
from headworks.native.accounts import real_uid
from headworks.nodes.calls import NO_MEMBER, STORE_PATH, TUNNEL_PATH
from headworks.nodes.identity import edge_denied
from headworks.portability import require_linux
from headworks.system.api.access import enforcement
from headworks.system.api.access.gate import GrantGate
from headworks.system.api.cluster import served_store
from headworks.system.api.context import ApiContext
from headworks.system.api.data import channel
from headworks.system.api.endpoints import Endpoint, Http, endpoints
from headworks.system.api.events.events import visible_to
from headworks.system.api.events.recording import recorded, refuse_if_outdated
from headworks.system.api.events.repetitions import at_most_once
from headworks.system.api.forwarding import all_nodes, node_responses
from headworks.system.api.request_body import calling_edge, is_for_units, unit_of
from headworks.system.api.supervision import live

ENDPOINTS = endpoints()  # imports all handlers before the first request
LINUX_FEATURES = {  # by the first part of a path
    "apps": "releases",
    "certificates": "the proxy",
    "nodes": "clusters",
    "replicated": "replicated services",
    "sessions": "sessions",
    "shares": "clusters",
}


def application(context: ApiContext) -> Any:
    """Build the ASGI application for local clients."""
    # The router tries each route in turn, and nearly all requests come from units.
    units_first = sorted(ENDPOINTS, key=lambda declared: not is_for_units(declared.path))
    routes: list[Any] = [
        Route(declared.path, _route(context, declared), methods=[declared.method]) for declared in units_first
    ]
    for_grants = Starlette(routes=list(routes), exception_handlers={404: _no_such_page, 405: _no_such_page})
    for_grants.router.redirect_slashes = False  # a redirect would drop the credential
    routes.append(WebSocketRoute("/v1/live", live.endpoint(context)))
    routes.append(WebSocketRoute("/v1/self/channel", channel.endpoint(context)))
    for_owner = Starlette(routes=routes, exception_handlers={404: _no_such_page, 405: _no_such_page})
    return _Guard(GrantGate(context, for_owner, for_grants))


def _route(context: ApiContext, declared: Endpoint) -> Callable[[Http], Awaitable[Response]]:
    async def handle(http: Http) -> Any:
        _check_supported(declared.method, declared.path)
        if is_for_units(declared.path):
            unit_of(context, http)
        http = await refuse_if_outdated(context, http)
        return visible_to(http, await all_nodes.answer(context, declared, http))

    async def route(http: Http) -> Response:
        try:
            response = await enforcement.answer(context, declared, http, handle)
        except Error as error:
            return error_response(error)
        return response if isinstance(response, Response) else json_response(response, declared.status)

    return at_most_once(context, declared, recorded(context, declared, route))


def _route_for_nodes(context: ApiContext, declared: Endpoint) -> Callable[[Http], Awaitable[Response]]:
    async def route(http: Http) -> Response:
        try:
            response = await declared.handler(context, http)
        except Error as error:
            if declared.anywhere:
                return await node_responses.for_node(context, error.to_dict(), error.http_status)
            return error_response(error)
        if declared.anywhere:
            return await node_responses.for_node(context, response, declared.status)
        return response if isinstance(response, Response) else json_response(response, declared.status)

    return route


def for_nodes(context: ApiContext) -> Any:
    """Build the ASGI application for other nodes and for machines that are joining."""
    routes: list[Any] = [
        Route(declared.path, _route_for_nodes(context, declared), methods=[declared.method])
        for declared in ENDPOINTS
        if declared.nodes or declared.guests or declared.anywhere
    ]
    routes.append(WebSocketRoute(STORE_PATH, served_store.endpoint(context)))
    open_to_guests = {(declared.method, declared.path) for declared in ENDPOINTS if declared.guests}
    edge_routes: list[Any] = [
        Route(declared.path, _route_for_nodes(context, declared), methods=[declared.method])
        for declared in ENDPOINTS
        if declared.edges
    ]
    edge_routes.append(WebSocketRoute(STORE_PATH, served_store.endpoint(context)))
    edge_routes.append(WebSocketRoute(TUNNEL_PATH, served_store.tunnel_endpoint(context)))
    for_servers, for_edges = (
        Starlette(routes=allowed, exception_handlers={404: _not_for_nodes, 405: _not_for_nodes})
        for allowed in (routes, edge_routes)
    )
    return _NodeGuard(for_servers, open_to_guests, for_edges)


async def _not_for_nodes(http: Http, _: Exception) -> Response:
    if (edge := calling_edge(http)) is not None:
        return error_response(edge_denied(edge, f"{http.method} {http.url.path} on another node"))
    return error_response(Denied(f"cannot {http.method} {http.url.path}: the endpoint is not available to other nodes"))


async def _no_such_page(http: Http, _: Exception) -> Response:
    return error_response(
        NotFound(
            f"cannot {http.method} {http.url.path}: no such endpoint",
            hint="list endpoints with GET /openapi.json",
            code="no_such_call",
        )
    )


async def _refuse(error: Error, scope: Any, receive: Any, send: Any) -> None:
    """Send an error response, or close the WebSocket."""
    if scope["type"] == "http":
        await error_response(error)(scope, receive, send)
    else:
        await send({"type": "websocket.close", "code": 1008})


class _Guard:
    """Admits only the platform's user and root, by peer credentials.

    Paths below /v1/self use tokens instead, because units may run as other users.
    """

    def __init__(self, app: Any) -> None:
        self.app = app
        self._allowed = {f"uid:{real_uid()}", "uid:0"}

    async def __call__(self, scope: Any, receive: Any, send: Any) -> None:
        caller = (scope.get("client") or ("nobody", 0))[0]
        if caller in self._allowed or is_for_units(scope.get("path", "")):
            await self.app(scope, receive, send)
        else:
            error = Denied(
                "cannot access the platform: it belongs to another user",
                hint="run the command as its owner or as root",
                who=caller,
            )
            await _refuse(error, scope, receive, send)


class _NodeGuard:
    """Admits nodes, and other clients only to guest endpoints. `system/cluster/listener.py` authenticates them."""

    def __init__(self, app: Any, open_to_guests: Container[tuple[str, str]], for_edges: Any) -> None:
        self.app, self._open, self._for_edges = app, open_to_guests, for_edges

    async def __call__(self, scope: Any, receive: Any, send: Any) -> None:
        kind, _, name = scope["client"][0].partition(":")
        if scope["type"] == "http" and has_two_lengths(dict(scope["headers"])):
            response = error_response(Refused("cannot accept a request with both Content-Length and Transfer-Encoding"))
            response.headers["connection"] = "close"
            await response(scope, receive, send)
        elif kind == "edge":
            await self._for_edges(scope, receive, send)
        elif kind == "node" or (scope.get("method"), scope["path"]) in self._open:
            await self.app(scope, receive, send)
        elif kind == "removed":
            hint = f"run `hw node join TOKEN` on {name} to rejoin"
            error = Denied(
                f"cannot accept requests from {name}: the node was removed from the cluster", hint=hint, code=NO_MEMBER
            )
            await _refuse(error, scope, receive, send)
        else:
            error = Denied(
                "cannot accept the request: access is restricted to cluster nodes",
                hint="authenticate with a node certificate",
            )
            await _refuse(error, scope, receive, send)


def _check_supported(method: str, path: str) -> None:
    """Raise if this system lacks the feature behind an endpoint. Queries are allowed, and find nothing."""
    if method != "GET" and (feature := LINUX_FEATURES.get(path.removeprefix("/v1/").partition("/")[0])):
        require_linux(feature)
