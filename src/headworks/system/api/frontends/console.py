"""Starts the console and manages access to it. The browser-facing server is in `headworks/console/`.

The console process resolves cookies and tokens through these endpoints, so it needs no state of its own.
"""

import asyncio
from typing import Annotated, Literal, cast

import msgspec

from headworks.errors import Denied, NotFound, Refused, Unavailable
from headworks.foundation.redact import digest_of
from headworks.model.access.grants import SHORT_ID_CHARS, AccessGrant, Credential, role_of
from headworks.model.changes import ChangeRecord
from headworks.roles import Role, grant_ended
from headworks.system.api.access.caller import grant_of
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import body_of, caller_of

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

    role: Literal["viewer", "operator"] = "operator"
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
    browser: Annotated[str, msgspec.Meta(max_length=80)] = ""


def _state(context: ApiContext, problem: str) -> ConsoleState:
    console = context.console
    return ConsoleState(console.state, console.url(), console.configured is not None, problem)


def _shape(grant: AccessGrant, credential: Credential) -> Access:
    return Access(
        grant.name, cast(Role, role_of(grant, credential)), credential.kind, credential.since_at, credential.until_at
    )


def _given(context: ApiContext, secret: str, url: str = "") -> GivenAccess:
    state = context.access.registry.state
    credential = state.credentials[digest_of(secret)]
    return GivenAccess(secret, _shape(state.grants[credential.grant], credential), url)


def login_link(context: ApiContext, secret: str) -> GivenAccess:
    """Build the response for a new link."""
    url = context.console.url()
    return _given(context, secret, f"{url}#/login/{secret}" if url else "")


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
    return AccessList([_shape(*match) for match in context.access.registry.accepted("token", "session")])


@endpoint("POST", "/v1/console/access", role="viewer", ssh_only=True, body=NewAccess)
async def give_access(context: ApiContext, http: Http) -> GivenAccess:
    """Create a console login link or token.

    If the caller has a grant, the link belongs to that grant and has its role, unless `role` is viewer.
    """
    body, by = await body_of(http, NewAccess, BODY_BYTES_MAX), await caller_of(http)
    registry, caller = context.access.registry, grant_of(http)
    if body.name:
        if caller is not None and caller.role != "admin":
            raise Denied(f"cannot create a token: {caller.name} has the role {caller.role}", code="role")
        return _given(context, registry.console_token(body.name, body.role), context.console.url())
    if caller is None or not caller.credential:
        return login_link(context, registry.console_link(by, body.role))
    if (match := registry.lookup(caller.credential)) is None:
        raise grant_ended()
    return login_link(context, registry.link(match[0], read_only=body.role == "viewer", parent=caller.credential))


@endpoint("DELETE", "/v1/console/access/{name}", role="admin")
async def remove_access(context: ApiContext, http: Http) -> AccessList:
    """Revoke a console token and end its sessions."""
    name, registry = http.path_params["name"], context.access.registry
    grants = [grant for grant in registry.token_grants() if grant.name == name and grant.server]
    if not grants:
        hint = "list tokens with `hw console tokens`; revoke sessions and other grants with `hw access rm`"
        raise NotFound(f"cannot find the token {name!r}", hint=hint)
    registry.revoke(grants)
    return await access(context, http)


@endpoint("POST", "/v1/console/sessions", role="admin", body=Secret)
async def log_in(context: ApiContext, http: Http) -> GivenAccess:
    """Open a console session with a login link or token."""
    body = await body_of(http, Secret, BODY_BYTES_MAX)
    given = _given(context, context.access.registry.log_in(body.secret, body.browser))
    name, id = given.access.name, digest_of(given.secret)[:SHORT_ID_CHARS]
    record = ChangeRecord(f"login-{id}", given.access.since_at, f"{name} (console)", "login", "done")
    record.subjects = [id]
    await context.changes.add(record)
    return given


@endpoint("GET", "/v1/console/sessions/{digest}", role="admin")
async def session(context: ApiContext, http: Http) -> Access:
    """Look up the owner of a session or token by the SHA-256 `digest` of its secret."""
    match = context.access.registry.lookup(http.path_params["digest"])
    # The response has no field for an app, so it would overstate a grant that is limited to one.
    if match is None or match[1].kind not in ("token", "session") or match[0].app:
        raise NotFound("cannot find this session", code="no_such_session")
    return _shape(*match)


@endpoint("DELETE", "/v1/console/sessions/{digest}", role="admin")
async def log_out(context: ApiContext, http: Http) -> AccessList:
    """End a console session."""
    registry = context.access.registry
    registry.revoke(
        [session for session in registry.credentials("session") if session.id == http.path_params["digest"]]
    )
    return await access(context, http)
