"""The endpoints behind `hw access`, and the exchange of grants between servers."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Annotated

from msgspec import Meta, Struct

from headworks.errors import Conflict, Denied, NotFound, Refused, Unavailable
from headworks.host.authorized_keys import fingerprint, parse_public_key
from headworks.model.access.grants import SHORT_ID_CHARS, AccessGrant, AccessRecords
from headworks.model.cluster.merged_response import Unreachable
from headworks.nodes.identity import require_server
from headworks.roles import Role
from headworks.system.access import propagation
from headworks.system.access.registry import GrantRegistry
from headworks.system.api.access.caller import grant_of
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.frontends.console import GivenAccess, login_link
from headworks.system.api.request_body import body_of, caller_of

BODY_BYTES_MAX = 1 << 17
KEYS_MAX = 10
TTL_S_MAX = 100 * 365 * 86_400


class NewGrant(Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/access. `keys` holds OpenSSH public keys. Without `expires_s`, the grant does not expire."""

    name: str
    role: Role
    app: Annotated[str, Meta(min_length=1)] | None = None
    expires_s: Annotated[float, Meta(gt=0, le=TTL_S_MAX)] | None = None
    keys: Annotated[list[str], Meta(max_length=KEYS_MAX)] = []
    token: bool = False


class CredentialShape(Struct, frozen=True):
    """A key, token, link or session. `here`: this server accepts it, most recently at `used_at` or never."""

    id: str
    kind: str
    since_at: float
    until_at: float
    fingerprint: str
    here: bool
    browser: str
    used_at: float


class GrantShape(Struct, frozen=True):
    """A grant. `until_at` is 0 if it does not expire. `suspended`: restored from a backup, and not yet resumed.

    `has_links`: `hw access link` accepts it.
    """

    name: str
    role: str
    app: str
    since_at: float
    until_at: float
    suspended: bool
    credentials: list[CredentialShape]
    has_links: bool


class GrantList(Struct, frozen=True):
    """Grants, and the servers that have not confirmed the latest change. `token` is set only when it is created."""

    grants: list[GrantShape]
    unconfirmed: list[Unreachable]
    token: str = ""
    schema: str = "hw.access/1"


class OwnGrant(Struct, frozen=True):
    """Response of GET /v1/access/self."""

    name: str
    role: str
    app: str = ""
    until_at: float = 0.0
    schema: str = "hw.access.self/1"


def grant_shapes(registry: GrantRegistry, grants: Sequence[AccessGrant]) -> list[GrantShape]:
    """Describe grants and their credentials, without secrets."""
    by_grant = dict[str, list[CredentialShape]]()
    for credential in registry.credentials():
        shape = CredentialShape(
            credential.id[:SHORT_ID_CHARS],
            credential.kind,
            credential.since_at,
            credential.until_at,
            fingerprint(credential.key) if credential.key else "",
            registry.lookup(credential.id) is not None,
            credential.browser,
            registry.last_use(credential.id),
        )
        by_grant.setdefault(credential.grant, []).append(shape)
    suspended = registry.state.suspended
    return [
        GrantShape(
            grant.name,
            grant.role,
            grant.app,
            grant.since_at,
            grant.until_at,
            grant.id in suspended,
            by_grant.get(grant.id, []),
            has_links=not (grant.server or grant.app or grant.id in suspended),
        )
        for grant in grants
    ]


@endpoint("GET", "/v1/access", role="admin", admin_console=True)
async def list_grants(context: ApiContext, http: Http) -> GrantList:
    """List the grants and credentials of all servers, without secrets."""
    unconfirmed = await context.access.synchronize()
    registry = context.access.registry
    return GrantList(grant_shapes(registry, registry.grants()), unconfirmed)


@endpoint("GET", "/v1/access/self", role="viewer")
async def own_grant(context: ApiContext, http: Http) -> OwnGrant:
    """Get the caller's name and role."""
    if (caller := grant_of(http)) is None:
        return OwnGrant(await caller_of(http), "admin")
    return OwnGrant(caller.name, caller.role, caller.app, caller.until_at)


@endpoint("POST", "/v1/access", role="admin", admin_console=True, body=NewGrant)
async def add_grant(context: ApiContext, http: Http) -> GrantList:
    """Create a grant on all servers."""
    body = await body_of(http, NewGrant, BODY_BYTES_MAX)
    access = context.access
    _check_browser_may_give(http, body.role, is_only_login=not (body.keys or body.token or body.app))
    if body.app and not body.keys and not body.token:
        raise Refused("cannot add a grant for an app without a credential", hint="add `--key FILE` or `--token`")
    keys = [parse_public_key(text) for text in body.keys]
    grant = None
    try:
        for key in keys:
            if await asyncio.to_thread(access.keys.is_listed_elsewhere, key):
                message = f"cannot add the key: {access.keys.path} already lists it, so it would bypass the grant"
                raise Conflict(message, hint="use a separate key, or delete that line", code="key_in_use")
        grant, token = access.registry.add(
            body.name, body.role, app=body.app or "", ttl_s=body.expires_s or 0.0, keys=keys, token=body.token
        )
        if keys:
            await access.update_keys()
    except OSError as error:
        if grant is not None:
            access.registry.revoke([grant])
        raise Unavailable(f"cannot install the SSH key: {error}", hint="the grant was not added") from None
    return GrantList(grant_shapes(access.registry, [grant]), await access.synchronize(), token)


@endpoint("POST", "/v1/access/{name}/revoke", role="admin", admin_console=True)
async def revoke_grant(context: ApiContext, http: Http) -> GrantList:
    """Revoke the grants with a name, or the credential with an ID, on all servers."""
    registry = context.access.registry
    registry.revoke(registry.matching(http.path_params["name"]))
    await _update_keys(context)
    return await list_grants(context, http)


@endpoint("POST", "/v1/access/{name}/link", role="admin", admin_console=True)
async def link_grant(context: ApiContext, http: Http) -> GivenAccess:
    """Create a login link for a grant."""
    name, registry = http.path_params["name"], context.access.registry
    grant = registry.named(name)
    if grant is None or grant.id in registry.state.suspended:
        hint = "list grants with `hw access ls`"
        raise NotFound(f"cannot find an active grant {name[:80]!r}", hint=hint, code="no_such_grant")
    _check_browser_may_give(http, grant.role)
    return login_link(context, registry.link(grant))


@endpoint("POST", "/v1/access/resume", role="admin")
async def resume_grants(context: ApiContext, http: Http) -> GrantList:
    """Accept the grants that were restored from a backup."""
    context.access.registry.resume()
    await _update_keys(context)
    return await list_grants(context, http)


@endpoint("POST", propagation.PATH, body=AccessRecords, nodes=True)
async def exchange_grants(context: ApiContext, http: Http) -> AccessRecords:
    """Exchange grants and revocations with another server."""
    require_server(context.nodes.identity, "exchange access grants")
    context.access.merge(await body_of(http, AccessRecords))
    await _update_keys(context)
    return context.access.registry.state.offer()


def _check_browser_may_give(http: Http, role: str, *, is_only_login: bool = True) -> None:
    """A stolen session must not be able to create lasting access that changes the platform."""
    caller = grant_of(http)
    if caller is not None and caller.in_console and not (is_only_login and role in ("viewer", "responder")):
        message = "cannot give this access in the console: it creates only logins for viewers and responders"
        raise Denied(message, hint="use `hw access`", code="role")


async def _update_keys(context: ApiContext) -> None:
    with suppress(OSError):  # the background task retries, and reports a condition
        await context.access.update_keys()
