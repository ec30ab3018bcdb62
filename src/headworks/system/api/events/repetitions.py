"""Makes a change happen once, however often its request is sent with the same `Idempotency-Key`.

A repetition waits for the first request and gets its response. A refusal has changed nothing, so that request may be
sent again. Responses can hold secrets and stay in memory. After a restart, the change history still has the key, and
a repetition is refused with the outcome of the first request.
"""

import asyncio
import hashlib
from typing import NamedTuple

from starlette.responses import Response

from headworks.errors import Conflict, Error, Refused
from headworks.foundation.http_client import REQUEST_KEY_HEADER
from headworks.foundation.http_server import error_response
from headworks.model.changes import SUCCESSES
from headworks.system.api.access.caller import grant_of
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Endpoint, Http
from headworks.system.api.events.recording import Route, is_recorded
from headworks.system.api.request_body import buffered, caller_of
from headworks.system.requests.request_chain import ID

RESPONSES_MAX = 200  # for each endpoint


class _Call(NamedTuple):
    digest: bytes  # of the target and the body
    response: asyncio.Task[Response]


def at_most_once(context: ApiContext, declared: Endpoint, route: Route) -> Route:
    """Wrap a route that records its changes."""
    calls: dict[tuple[str, str, str], _Call] = {}  # by caller, role and key

    async def first_call(http: Http, identity: tuple[str, str, str]) -> Response:
        caller, _, key = identity
        is_done = False
        try:
            if "id" not in getattr(declared.body, "__struct_fields__", ()):  # those requests are stored by their ID
                await _refuse_if_recorded(context, caller, key)
            response = await route(http)
            is_done = response.status_code < 400
            return response
        finally:
            if not is_done:
                calls.pop(identity, None)

    async def respond(http: Http, key: str) -> Response:
        if not ID.fullmatch(key):
            hint = "use 1 to 64 letters, digits, `.`, `-` or `_`"
            raise Refused(f"cannot use the {REQUEST_KEY_HEADER} {key[:80]!r}", hint=hint, code="bad_id")
        http, body = await buffered(http)
        digest = hashlib.sha256(repr((http.scope["path"], http.scope["query_string"])).encode() + body).digest()
        grant = grant_of(http)
        identity = await caller_of(http), grant.role if grant else "", key
        if identity not in calls:
            if len(calls) >= RESPONSES_MAX:
                del calls[next(iter(calls))]
            calls[identity] = _Call(digest, asyncio.create_task(first_call(http, identity)))
        call = calls[identity]
        if call.digest != digest:
            message = "cannot make this change: the same request was already sent with other input"
            raise Conflict(message, hint="check its result before you send a new request", code="key_reused")
        return await asyncio.shield(call.response)

    async def guarded_route(http: Http) -> Response:
        key = http.headers.get(REQUEST_KEY_HEADER)
        try:
            return await (route(http) if key is None else respond(http, key))
        except Error as error:
            return error_response(error)

    return guarded_route if is_recorded(declared) else route


async def _refuse_if_recorded(context: ApiContext, caller: str, key: str) -> None:
    await context.changes.collect()  # includes the changes during which the previous process died
    for record in context.changes.recent:
        if record.key != key or caller not in (record.by, record.account) or record.write:
            continue  # the handler of a write returns its stored outcome
        if record.outcome in SUCCESSES:
            raise Conflict("cannot repeat this request: it was already carried out", code="already_done")
        if record.outcome == "interrupted":
            message = "cannot repeat this request: it was interrupted, and may have taken effect"
            raise Conflict(message, hint="check the current state before you send a new request", code="interrupted")
