"""Proxies API requests for browsers: `GET api/v1/units` becomes `GET /v1/units`.

Each request carries the visitor's credential. The system process checks the role that the endpoint declares, and
redacts the response (`system/api/access/`).

In a cluster, lists cover all nodes unless the request specifies units or a `node`.
"""

import asyncio
import re
from typing import Any
lazy from urllib.parse import quote

import msgspec
from starlette.requests import Request
from starlette.responses import Response

from headworks.client import CHANGE_S, REMOTE_S, Client
from headworks.client.calls import Acting
from headworks.client.grant import acting_as
from headworks.console import output
from headworks.console.authentication import Visitor
from headworks.console.secret_filter import SecretFilter
from headworks.errors import Denied, Refused, Unavailable
from headworks.foundation.http_client import REQUEST_KEY_HEADER, SEEN_AT_HEADER, with_query
from headworks.foundation.http_server import read_body
from headworks.names import EVERY

FILE = re.compile(r"v1/records/[^/]+/\d+/\d+")  # raw bytes, with secrets redacted
CLUSTER_WIDE_PATHS = re.compile(
    r"v1/(units|problems|events|requests|next|pauses|schedule|logs|volumes|services|devices|devices/labels|thresholds)"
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
    """Proxy a read request."""
    path = http.path_params["path"]
    if not visitor.app and (response := await _read_files(responses.client, secrets, http, path)):
        return response
    with acting_as(visitor.credential):
        target = Acting.target(_target(http, path))  # only tabs with the same credential share a response
    fetch = responses.ask if "wait" in http.query_params else responses.get
    status, body = await fetch(target)
    if status == OK and FILE.fullmatch(path):
        name = "-".join(path.split("/")[2:])
        headers = {"content-disposition": f"attachment; filename*=UTF-8''{_quoted(name)}"}
        return Response(body, media_type="application/octet-stream", headers=headers)
    return Response(body, status, media_type="application/json")


async def _read_files(client: Client, secrets: SecretFilter, http: Request, path: str) -> Response | None:
    """Serve logs and machine health, which every role may read, even while the system process is down."""
    if path == "v1/search" and "node" not in http.query_params:
        return await output.search(client, secrets, http)
    if path.startswith("v1/logs/"):
        return await output.part(client, secrets, http, path.removeprefix("v1/logs/"))
    if path == "v1/health" and not http.query_params:
        body = msgspec.json.encode(await asyncio.to_thread(client.health))
        await secrets.refresh()
        return Response(secrets.body(body), media_type="application/json")
    return None


async def change(client: Client, http: Request, visitor: Visitor) -> Response:
    """Proxy a change on behalf of the visitor."""
    path = http.path_params["path"]
    body = await read_body(http, BODY_BYTES_MAX)
    node = http.query_params.get("node") if path == "v1/requests" else None
    target = with_query(f"/{_quoted(path)}", {"node": node})
    headers = {name: http.headers.get(name, "") for name in (REQUEST_KEY_HEADER, SEEN_AT_HEADER)}
    try:
        with acting_as(visitor.credential):
            status, result = await asyncio.to_thread(
                client.exchange, "POST", target, body, timeout_s=CHANGE_S + REMOTE_S, headers=headers
            )
    except Unavailable as error:
        if "unsent" not in error.detail:
            error.code = "no_answer"
            error.hint = f"the change may have been made; repeat the request only with the same {REQUEST_KEY_HEADER}"
        raise
    return Response(result, 202 if status == OK else status, media_type="application/json")


def require_operator(visitor: Visitor) -> None:
    """Raise Denied unless the visitor may run the console's own commands."""
    hint = "this requires the role operator"
    if visitor.role == "viewer":
        raise Denied(f"cannot make changes: {visitor.name} has read-only access", hint=hint, code="viewer")
    if not visitor.may_change:
        raise Denied(f"cannot make this change: {visitor.name} has the role {visitor.role}", hint=hint, code="role")


async def body_of(http: Request) -> dict[str, Any]:
    """Parse the request body as a JSON object."""
    try:
        return msgspec.json.decode(await read_body(http, BODY_BYTES_MAX), type=dict[str, Any])
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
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
    if CLUSTER_WIDE_PATHS.fullmatch(path) and query.keys().isdisjoint(("node", "name", "about", "after")):
        query["node"] = [EVERY]
    raw = http.scope["path"].partition("/api/")[2]
    return with_query("/" + _quoted(raw), query)


def _quoted(path: str) -> str:
    return quote(path, safe="/")
