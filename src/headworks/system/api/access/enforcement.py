"""Decides whether a grant may call an endpoint, and limits the request and its response accordingly."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any
from urllib.parse import urlencode

import msgspec
from starlette.responses import Response

from headworks.errors import Denied, Error, NotFound
from headworks.foundation.http_server import error_response, json_response
from headworks.foundation.redact import Redactor, mask_variables
from headworks.roles import includes, outside_app
from headworks.system.api.access import app_scope
from headworks.system.api.access.app_scope import ApiCall
from headworks.system.api.access.caller import Caller, grant_of
from headworks.system.api.context import ApiContext
from headworks.system.api.deployment.config import BODY_BYTES_MAX
from headworks.system.api.endpoints import Endpoint, Http
from headworks.system.api.request_body import content, read_as, with_body

UNIT_PATH = "/v1/units/{name:path}"
JSON = "application/json"
Handle = Callable[[Http], Awaitable[Any]]


def authorize(caller: Caller, declared: Endpoint) -> None:
    """Raise unless the caller's role and app permit the endpoint."""
    action = f"{declared.method} {declared.path.replace(':path', '')}"
    if caller.in_console and not declared.is_in_console:
        raise NotFound(f"cannot {action}: the console does not expose this endpoint", code="no_such_call")
    if not any(includes(caller.role, needed) for needed in declared.roles):
        hint = f"this requires the role {' or '.join(declared.roles)}" if declared.roles else ""
        if caller.role == "viewer" and declared.method != "GET":
            raise Denied(f"cannot make changes: {caller.name} has read-only access", hint=hint, code="viewer")
        raise Denied(f"cannot {action}: {caller.name} has the role {caller.role}", hint=hint, code="role")
    if caller.app and (declared.method, declared.path) not in app_scope.RULES:
        raise outside_app(action, caller.app)


async def answer(context: ApiContext, declared: Endpoint, http: Http, handle: Handle) -> Any:
    """Call `handle` within the limits of the request's grant, if it has one."""
    caller = grant_of(http)
    if caller is None:
        return await handle(http)
    authorize(caller, declared)
    call = ApiCall(context, caller, dict(http.path_params), http.query_params.multi_items())
    if "by" in getattr(declared.body, "__struct_fields__", ()):
        call.body = read_as(dict[str, Any], await content(http, BODY_BYTES_MAX)) | {"by": caller.label}
    if caller.sees_secrets:
        return await handle(_request(http, call))
    if "redacted" in declared.query:
        call.set("redacted", ["1"])
    try:
        response = await _confined(declared, http, call, handle)
    except Error as error:
        if caller.app and error.code == "no_such_unit":
            error.hint = "list units with `hw ps`"  # suggestions may name the units of other apps
        response = error_response(error)
    if response.media_type != JSON:  # a record, which its endpoint has redacted
        return response
    body = await asyncio.to_thread(
        lambda: _redacted(bytes(response.body), context.secrets.redactor(), caller, declared)
    )
    return Response(body, response.status_code, media_type=JSON)


async def _confined(declared: Endpoint, http: Http, call: ApiCall, handle: Handle) -> Response:
    async def respond() -> Response:
        result = await handle(_request(http, call))
        return result if isinstance(result, Response) else json_response(result, declared.status)

    async def proceed() -> Any:
        return msgspec.json.decode((await respond()).body)

    if not call.caller.app:
        return await respond()
    return json_response(await app_scope.RULES[declared.method, declared.path](call, proceed), declared.status)


def _request(http: Http, call: ApiCall) -> Http:
    """Build the request that the handler sees."""
    body = None if call.body is None else msgspec.json.encode(call.body)
    return with_body(http, body, path_params=call.path, query_string=urlencode(call.query).encode())


def _redacted(body: bytes, redactor: Redactor, caller: Caller, declared: Endpoint) -> bytes:
    if declared.path == UNIT_PATH:
        unit = redactor.cleaned(msgspec.json.decode(body), settings=True)
        sees_variables = includes(caller.role, "operator") or includes(caller.role, "deployer")
        return msgspec.json.encode(unit if sees_variables else mask_variables(unit))
    if declared.method == "GET" and not redactor.has_known(body.decode(errors="replace")):
        return body
    response = msgspec.json.decode(body)
    for wave in response.get("waves", ()):  # the secrets of other releases are unknown, so a plan omits all values
        for change in wave["changes"]:
            change["why"] = list(dict.fromkeys(text.partition(": ")[0] for text in change["why"]))
    return msgspec.json.encode(redactor.cleaned_response(response))
