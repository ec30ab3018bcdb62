"""Starts the console and manages access to it. The browser-facing server is in `headworks/console/`.

The console process resolves cookies and tokens through these endpoints, so it needs no state of its own.
"""

from __future__ import annotations

import asyncio

import msgspec

from headworks.errors import Refused, Unavailable
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import body_of, caller_of
from headworks.system.processes.console_access import Grant, Role

BODY_BYTES_MAX = 4096


class ConsoleState(msgspec.Struct, frozen=True):
    """Response of GET, POST and DELETE /v1/console. `configured`: it starts with the platform."""

    state: str  # off, starting or up
    url: str
    configured: bool
    trouble: str = ""  # why it does not start
    schema: str = "hw.console/1"


class NewAccess(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/console/access. Creates a token if `name` is set, otherwise a login link."""

    role: Role = "operator"
    name: str = ""


class Access(msgspec.Struct, frozen=True):
    """A token or a session. `until_at` is 0 if it does not expire."""

    name: str
    role: Role
    kind: str
    since_at: float
    until_at: float


class GivenAccess(msgspec.Struct, frozen=True):
    """Response of POST /v1/console/access and /v1/console/sessions, and the only one that contains the `secret`.

    `url` is the link that opens the console with it.
    """

    secret: str
    access: Access
    url: str = ""
    schema: str = "hw.console.access/1"


class AccessList(msgspec.Struct, frozen=True):
    """Response of GET /v1/console/access."""

    access: list[Access]
    schema: str = "hw.console.access_list/1"


class Secret(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/console/sessions: the secret of a login link or token."""

    secret: str


def _state(context: ApiContext, problem: str) -> ConsoleState:
    console = context.console
    return ConsoleState(console.state, console.url(), console.configured is not None, problem)


def _shape(grant: Grant) -> Access:
    return Access(grant.name, grant.role, grant.kind, grant.since_at, grant.until_at)


@endpoint("GET", "/v1/console", role="viewer")
async def console(context: ApiContext, http: Http) -> ConsoleState:
    """Get the console's status and address."""
    return _state(context, await asyncio.to_thread(context.console.process.trouble))


@endpoint("POST", "/v1/console", role="viewer", ssh_only=True)
async def start(context: ApiContext, http: Http) -> ConsoleState:
    """Start the console if necessary, and return its status once it is ready."""
    if not await context.console.come_up():
        problem = await asyncio.to_thread(context.console.process.trouble) or "it failed to start"
        raise Unavailable(f"cannot use the console: {problem}", code="no_console")
    return _state(context, "")


@endpoint("DELETE", "/v1/console", role="admin")
async def stop(context: ApiContext, http: Http) -> ConsoleState:
    """Stop a console that is not enabled in the configuration."""
    if context.console.configured is not None:
        hint = "remove `console:` from platform.yaml and apply it"
        raise Refused("cannot stop the console: it is enabled in the configuration", hint=hint, code="configured")
    context.console.stop()
    return _state(context, "")


@endpoint("GET", "/v1/console/access", role="admin")
async def access(context: ApiContext, http: Http) -> AccessList:
    """List console tokens and open sessions, without secrets."""
    grants = context.console.access.grants.values()
    return AccessList([_shape(grant) for grant in grants if grant.kind != "link"])


@endpoint("POST", "/v1/console/access", role="viewer", ssh_only=True, body=NewAccess)
async def give_access(context: ApiContext, http: Http) -> GivenAccess:
    """Create a console login link or token."""
    body, by = await body_of(http, NewAccess, BODY_BYTES_MAX), await caller_of(http)
    grants = context.console.access
    secret, grant = grants.token(body.name, body.role) if body.name else grants.link(by, body.role)
    url = context.console.url()
    return GivenAccess(secret, _shape(grant), f"{url}#/login/{secret}" if url and not body.name else url)


@endpoint("DELETE", "/v1/console/access/{name}", role="admin")
async def remove_access(context: ApiContext, http: Http) -> AccessList:
    """Revoke a console token and end its sessions."""
    context.console.access.remove(http.path_params["name"])
    return await access(context, http)


@endpoint("POST", "/v1/console/sessions", role="admin", body=Secret)
async def log_in(context: ApiContext, http: Http) -> GivenAccess:
    """Open a console session with a login link or token."""
    secret, grant = context.console.access.log_in((await body_of(http, Secret, BODY_BYTES_MAX)).secret)
    return GivenAccess(secret, _shape(grant))


@endpoint("GET", "/v1/console/sessions/{digest}", role="admin")
async def session(context: ApiContext, http: Http) -> Access:
    """Look up the owner of a session or token by the SHA-256 `digest` of its secret."""
    return _shape(context.console.access.find(http.path_params["digest"]))


@endpoint("DELETE", "/v1/console/sessions/{digest}", role="admin")
async def log_out(context: ApiContext, http: Http) -> AccessList:
    """End a console session."""
    context.console.access.log_out(http.path_params["digest"])
    return await access(context, http)
