"""Helpers for reading a request's body and query parameters, and for identifying its sender."""

import asyncio
from typing import Any
from urllib.parse import unquote

import msgspec
from starlette.requests import HTTPConnection

from headworks.errors import Refused
from headworks.foundation.http_server import read_body
from headworks.native.accounts import account_of
from headworks.nodes.calls import ON_BEHALF_HEADER
from headworks.system.api.access.caller import grant_of
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http
from headworks.system.unit_data.unit_data import CallingRun
lazy from headworks.migrations.older_command import current_request

BODY_BYTES_MAX = 32 << 20
BODY_S_MAX = 30.0
WAIT_S_MAX = 300.0  # maximum duration of a long poll
_users: dict[str, str] = {}  # user names by UID


async def content(http: Http, bytes_max: int = BODY_BYTES_MAX) -> bytes:
    """Read the request body, with limits on size and time."""
    return await read_body(http, bytes_max, BODY_S_MAX)


async def buffered(http: Http) -> tuple[Http, bytes]:
    """Read the body, and return it with a request from which it can be read again."""
    body = await content(http)
    return with_body(http, body), body


def with_body(http: Http, body: bytes | None, **scope: Any) -> Http:
    """A copy of a request with changes to its `scope`, and a `body` in place of the one that has been consumed."""
    messages = [] if body is None else [{"type": "http.request", "body": body}]

    async def receive() -> Any:
        return messages.pop() if messages else await http.receive()

    return Http({**http.scope, **scope} if scope else http.scope, receive)


async def body_of[T](http: Http, shape: type[T], bytes_max: int = BODY_BYTES_MAX) -> T:
    """Read the request body and decode it as `shape`."""
    return read_as(shape, await content(http, bytes_max))


async def specs_of[T](http: Http, shape: type[T], bytes_max: int) -> T:
    """Like `body_of`, for a body with specs, which the `hw` of the previous release may have built."""
    data = await content(http, bytes_max)
    body = read_as(shape, data)
    if b'"edition"' in data:
        return read_as(shape, await asyncio.to_thread(current_request, data))
    return body


def read_as[T](shape: type[T], data: bytes) -> T:
    """Decode JSON as `shape`, or raise Refused."""
    try:
        return msgspec.json.decode(data, type=shape)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Refused(
            f"cannot parse the request body: {error}", hint="see GET /openapi.json for the schema", code="bad_body"
        ) from None


def number(http: Http, name: str, default: float, maximum: float) -> float:
    """Return a numeric query parameter, capped at `maximum`. A trailing `s` is allowed, as in `wait=30s`."""
    text = http.query_params.get(name)
    if text is None:
        return default
    try:
        value = float(text.removesuffix("s"))
    except ValueError:
        value = -1.0
    if not 0 <= value < float("inf"):
        raise Refused(f"cannot use {name}={text!r}: expected a non-negative number")
    return min(value, maximum)


def is_set(http: Http, name: str) -> bool:
    """Whether a boolean query parameter is set, as in `all=1`."""
    return http.query_params.get(name) not in (None, "0")


def is_for_units(path: str) -> bool:
    """Whether the path belongs to the unit API, which authenticates by token."""
    return path.startswith("/v1/self")


def unit_of(context: ApiContext, http: HTTPConnection) -> CallingRun:
    """Return the run that owns the request's bearer token, or raise Denied."""
    scheme, _, token = http.headers.get("authorization", "").partition(" ")
    return context.unit_data.tokens.run_for_token(token.strip() if scheme.lower() == "bearer" else "")


def calling_node(http: Http) -> str | None:
    """Return the name of the calling node, or None for a local user."""
    kind, _, name = ("" if http.client is None else http.client.host).partition(":")
    return name if kind in ("node", "edge") else None


def calling_edge(connection: HTTPConnection) -> str | None:
    """The name of the caller if it is an edge node."""
    kind, _, name = ("" if connection.client is None else connection.client.host).partition(":")
    return name if kind == "edge" else None


async def caller_of(http: Http) -> str:
    """Return the caller's name for the history: a grant, a user, `uid 1234`, or `ann@edge-1` from another node."""
    if (caller := grant_of(http)) is not None:
        return caller.label
    if http.client is None:
        return "nobody"
    if (node := calling_node(http)) is not None:
        return f"{unquote(http.headers.get(ON_BEHALF_HEADER, ''))}@{node}"
    uid = http.client.host.removeprefix("uid:")
    if uid not in _users:
        _users[uid] = await asyncio.to_thread(_user, uid)  # the lookup may go over the network
    return _users[uid]


def _user(uid: str) -> str:
    try:
        return account_of(int(uid)).pw_name
    except KeyError, ValueError, OSError:
        return f"uid {uid}"
