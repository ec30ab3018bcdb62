"""Proxies an allowlist of API requests for browsers: `GET api/v1/units` becomes `GET /v1/units`.

Viewers may use the endpoints in `READ`, and operators also those in `CHANGE`. The rest of the API is not exposed; a
page that needs another endpoint adds it here.

In a cluster, lists cover all nodes unless the request specifies units or a `node`.
"""

from __future__ import annotations

import asyncio
import re
from typing import Any

import msgspec
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response

from headworks.client import CHANGE_S, Client
from headworks.console import output
from headworks.console.authentication import Visitor
from headworks.console.secret_filter import SecretFilter
from headworks.errors import Denied, NotFound, Refused
from headworks.foundation.http_client import with_query
from headworks.names import EVERY

READ = re.compile(
    r"v1/(platform|apps|units|units/.+|why/.+|problems|events|requests|requests/[^/]+(/targets)?|next|pauses|health|schedule"
    r"|values|volumes|devices|dashboards|thresholds|stages/.+|dead-letters/[^/]+|alerts/history|silences"
    r"|alerts|graph|logs|logs/.+|search|topics|records|records/.+|groups|groups/.+/offsets|console"
    r"|fleet|inventory|usage/.+|services|apps/[^/]+/(releases|build-log))"
)
FILE = re.compile(r"v1/records/[^/]+/\d+/\d+")  # raw bytes, with secrets redacted
SEARCHED = re.compile(r"v1/(units|logs|search|records/.+|devices|alerts/history)")  # redacted before the search
CLUSTER_WIDE_PATHS = re.compile(
    r"v1/(units|problems|events|requests|next|pauses|schedule|logs|volumes|services|devices|thresholds)"
)
CHANGE = re.compile(
    r"v1/(requests|groups/.+/offsets|apps/[^/]+/(upgrade|rollback)"
    r"|alerts/.+|acknowledgements|silences(/[^/]+)?|retirements)"
)
BODY_BYTES_MAX = 1 << 20
WAIT_S_MAX = 60.0
RESPONSE_TIMEOUT_S = 30.0
OK = 200


class SharedAnswers:
    """Coalesces identical requests from different tabs.

    A request that arrives while the same one is in flight waits for the next response, so it never gets stale data.
    """

    def __init__(self, client: Client) -> None:
        self.client = client
        self._current: dict[str, asyncio.Task[tuple[int, bytes]]] = {}
        self._next: dict[str, asyncio.Task[tuple[int, bytes]]] = {}

    async def ask(self, target: str) -> tuple[int, bytes]:
        """Send a request without coalescing, and return the status and body."""
        return await asyncio.to_thread(self.client.exchange, "GET", target, timeout_s=RESPONSE_TIMEOUT_S + WAIT_S_MAX)

    async def get(self, target: str) -> tuple[int, bytes]:
        """Like `ask`, but share the response with concurrent callers."""
        if target not in self._next:
            self._next[target] = asyncio.create_task(self._fetch_after(target, self._current.get(target)))
            self._next[target].add_done_callback(lambda task: task.cancelled() or task.exception())
        return await asyncio.shield(self._next[target])

    async def _fetch_after(self, target: str, in_flight: asyncio.Task[tuple[int, bytes]] | None) -> tuple[int, bytes]:
        if in_flight is not None:
            await asyncio.wait([in_flight])
        task = self._current[target] = self._next.pop(target)
        try:
            return await self.ask(target)
        finally:
            if self._current.get(target) is task:
                del self._current[target]


async def read(responses: SharedAnswers, secrets: SecretFilter, http: Request, visitor: Visitor) -> Response:
    """Proxy a read request, and redact the response."""
    path = http.path_params["path"]
    if not READ.fullmatch(path):
        raise NotFound(f"cannot read {path[:200]}: the console does not expose this endpoint", code="no_such_call")
    if path == "v1/search" and "node" not in http.query_params:
        return await output.search(responses.client, secrets, http)
    if path.startswith("v1/logs/"):
        return await output.part(responses.client, secrets, http, path.removeprefix("v1/logs/"))
    if (
        path == "v1/health" and not http.query_params
    ):  # machine health is available even while the system process is down
        status, body = OK, msgspec.json.encode(await asyncio.to_thread(responses.client.health))
    else:
        fetch = responses.ask if "wait" in http.query_params else responses.get
        status, body = await fetch(_target(http, path))
    if status == OK and FILE.fullmatch(path):
        name = "-".join(path.split("/")[2:])
        headers = {"content-disposition": f"attachment; filename*=UTF-8''{_quoted(name)}"}
        return Response(body, media_type="application/octet-stream", headers=headers)
    await secrets.refresh()
    body = secrets.unit(body, is_viewer=not visitor.may_change) if path.startswith("v1/units/") else secrets.body(body)
    return Response(body, status, media_type="application/json")


async def change(client: Client, secrets: SecretFilter, http: Request, visitor: Visitor) -> Response:
    """Proxy a change on behalf of the visitor."""
    path = http.path_params["path"]
    if not CHANGE.fullmatch(path):
        raise NotFound(f"cannot call {path[:200]}: the console does not expose this endpoint", code="no_such_call")
    require_operator(visitor)
    body = await body_of(http)
    payload = {**body, "by": f"{visitor.name} (console)"}
    node = http.query_params.get("node") if path == "v1/requests" else None
    result = await asyncio.to_thread(client.call, "POST", f"/{_quoted(path)}", payload, timeout_s=CHANGE_S, node=node)
    _omit_values(result)
    await secrets.refresh()
    return Response(secrets.body(msgspec.json.encode(result)), 202, media_type="application/json")


def require_operator(visitor: Visitor) -> None:
    """Raise Denied for a viewer."""
    if not visitor.may_change:
        hint = "run `hw console` to get an operator login link"
        raise Denied(f"cannot make changes: {visitor.name} has read-only access", hint=hint, code="viewer")


def _omit_values(result: dict[str, Any]) -> None:
    """Strip the values from an upgrade plan, because the secrets of other releases cannot be redacted."""
    for wave in result.get("waves", ()):
        for entry in wave["changes"]:
            entry["why"] = list(dict.fromkeys(text.partition(": ")[0] for text in entry["why"]))


async def body_of(http: Request) -> dict[str, Any]:
    """Parse the request body as a JSON object."""
    data = bytearray()
    try:
        async for chunk in http.stream():
            data += chunk
            if len(data) > BODY_BYTES_MAX:
                raise Refused(f"cannot accept a request body larger than {BODY_BYTES_MAX} bytes", code="too_large")
        return msgspec.json.decode(bytes(data), type=dict[str, Any])
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError, ClientDisconnect) as error:
        raise Refused(f"cannot parse the request body: {error}", code="bad_body") from None


def _target(http: Request, path: str) -> str:
    """Build the API path and query. `wait` is capped, because a proxy may close idle connections."""
    query: dict[str, list[str]] = {}
    for name, value in http.query_params.multi_items():
        query.setdefault(name, []).append(value)
    if "wait" in query:
        try:
            query["wait"] = [f"{min(WAIT_S_MAX, float(query['wait'][-1].removesuffix('s'))):g}"]
        except ValueError:
            raise Refused("cannot use `wait`: it must be a number of seconds") from None
    if SEARCHED.fullmatch(path):
        query["redacted"] = ["1"]
    if CLUSTER_WIDE_PATHS.fullmatch(path) and query.keys().isdisjoint(("node", "name", "about", "after")):
        query["node"] = [EVERY]
    raw = http.scope["path"].partition("/api/")[2]
    return with_query("/" + _quoted(raw), query)


def _quoted(path: str) -> str:
    from urllib.parse import quote

    return quote(path, safe="/")
