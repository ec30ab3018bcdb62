"""Confines a grant to its app. An endpoint without a rule in `RULES` is refused.

A rule narrows the request before any forwarding to other nodes, calls `proceed`, and filters the merged response.
"""

from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from typing import Any

import msgspec

from headworks.errors import Denied, Unavailable
from headworks.model.supervision.proxy import ACCOUNT_SECRET
from headworks.names import app_of, split_node
from headworks.roles import includes, name_in_app, outside_app
from headworks.system.api.access.caller import Caller
from headworks.system.api.context import ApiContext
from headworks.system.api.request_body import read_as
from headworks.system.api.supervision.requests import NewRequest

DEPLOYER_VERBS = ("restart", "run")  # applying a new secret needs both
REQUEST_ARGS = frozenset({"arguments", "at", "first", "last", "reason", "until"})  # these name no other unit
Json = dict[str, Any]
Proceed = Callable[[], Awaitable[Json]]


@dataclass
class ApiCall:
    """The editable parts of a request. `body` is set if it has the field `by`."""

    context: ApiContext
    caller: Caller
    path: dict[str, Any]
    query: list[tuple[str, str]]
    body: Json | None = None

    def get(self, parameter: str) -> list[str]:
        """The values of a query parameter."""
        return [value for name, value in self.query if name == parameter]

    def set(self, parameter: str, values: Iterable[str]) -> None:
        """Replace a query parameter."""
        self.query = [pair for pair in self.query if pair[0] != parameter] + [(parameter, value) for value in values]

    def qualified(self, words: Iterable[str]) -> list[str]:
        """Qualify unit names with the app. Raises Denied."""
        return [name_in_app(word, self.caller.app) for word in words]

    def require_app(self, *apps: str) -> None:
        """Raise Denied for another app."""
        for app in apps:
            if app != self.caller.app:
                raise outside_app(f"access the app {app[:80]}", self.caller.app)

    def owns(self, name: str) -> bool:
        """Whether this is the app, or the full name of one of its units, instances or runs."""
        return app_of(split_node(name)[0]) == self.caller.app


async def _unrelated_to_apps(call: ApiCall, proceed: Proceed) -> Json:
    return await proceed()


async def _own_app(call: ApiCall, proceed: Proceed) -> Json:
    call.require_app(call.path["app"])
    return await proceed()


async def _queried_app(call: ApiCall, proceed: Proceed) -> Json:
    call.require_app(*call.get("app") or [""])
    return await proceed()


async def _apps(call: ApiCall, proceed: Proceed) -> Json:
    response = await proceed()
    own = [app for app in response["apps"] if call.owns(app["name"])]
    return {"apps": own, "candidates": [], "revocations": [], "schema": response["schema"]}


async def _own_unit(call: ApiCall, proceed: Proceed) -> Json:
    call.path["name"] = name_in_app(call.path["name"], call.caller.app)
    return await proceed()


async def _units(call: ApiCall, proceed: Proceed) -> Json:
    call.require_app(*call.get("app"))
    call.set("app", [call.caller.app])
    call.set("name", call.qualified(call.get("name")))
    return await proceed()


async def _why(call: ApiCall, proceed: Proceed) -> Json:
    response = await _own_unit(call, proceed)
    if response["output_of"] and not call.owns(response["output_of"]):  # a dependency's output
        because = [text for text in response["because"] if text != response["cause"]]
        response |= {"output_of": "", "output": [], "cause": "", "because": because}
    own = [item for item in response.get("conditions", ()) if item["affects"] and all(map(call.owns, item["affects"]))]
    return response | {"conditions": own, "faults": []}


async def _logs(call: ApiCall, proceed: Proceed) -> Json:
    if not call.get("name"):
        raise outside_app("read the logs of all units", call.caller.app)
    for parameter in ("name", "run"):
        call.set(parameter, call.qualified(call.get(parameter)))
    return await proceed()


async def _events(call: ApiCall, proceed: Proceed) -> Json:
    app = call.caller.app
    call.set("about", [word if call.owns(word) else name_in_app(word, app) for word in call.get("about")])
    call.set("app", [app])
    return await proceed()


def _is_own_request(call: ApiCall, request: Json) -> bool:
    return all(map(call.owns, request["targets"] or [str(request["args"].get("app"))]))


async def _requests(call: ApiCall, proceed: Proceed) -> Json:
    response = await proceed()
    own = [request for request in response["requests"] if _is_own_request(call, request)]
    if "id" in call.path and not own:
        raise outside_app("read this request", call.caller.app)
    return response | {"requests": own}


async def _request_targets(call: ApiCall, proceed: Proceed) -> Json:
    response = await proceed()
    return response | {"targets": [target for target in response["targets"] if call.owns(target["instance"])]}


async def _new_request(call: ApiCall, proceed: Proceed) -> Json:
    assert call.body is not None
    caller = call.caller
    request = read_as(NewRequest, msgspec.json.encode(call.body))
    if not includes(caller.role, "operator") and request.verb not in DEPLOYER_VERBS:
        hint = "this requires the role operator"
        raise Denied(f"cannot {request.verb} units: {caller.name} has the role {caller.role}", hint=hint, code="role")
    if others := [name for name, value in request.args.items() if value and name not in REQUEST_ARGS]:
        raise outside_app(f"{request.verb} with `{others[0][:80]}`", caller.app)
    call.body["args"] = {name: value for name, value in request.args.items() if name in REQUEST_ARGS}
    call.body["targets"] = call.qualified(request.targets)
    if request.app or request.labels:
        call.require_app(request.app or caller.app)
        call.body["app"] = caller.app
    response = await proceed()
    if not _is_own_request(call, response):  # a repeated ID returns the earlier request
        raise outside_app("reuse this request ID", caller.app)
    return response


def _is_own_secret(call: ApiCall, name: str, users: list[str]) -> bool:
    """A secret belongs to its only app or, while it is unused, to the app whose deployer set it."""
    app = call.caller.app
    if not users:
        return call.context.access.registry.state.secret_apps.get(name) == app
    return all(user.startswith(f"{app}/") or user == f"{app} (build)" for user in users)


async def _secrets(call: ApiCall, proceed: Proceed) -> Json:
    response = await proceed()
    users = dict[str, list[str]]()
    for entry in response["secrets"]:
        users.setdefault(entry["name"], []).extend(entry["used_by"])
    own = [entry for entry in response["secrets"] if _is_own_secret(call, entry["name"], users[entry["name"]])]
    return response | {"secrets": own}


async def _check_secret(call: ApiCall) -> None:
    name = call.path["name"]
    on_servers, errors = await call.context.distribution.survey([name])
    on_edges, offline = await call.context.distribution.survey_edges(name)
    if silent := sorted(errors | offline):
        hint = "try again later, or ask an administrator"
        raise Unavailable(f"cannot check which apps use the secret: {silent[0]} is unavailable", hint=hint)
    copies = [secrets[name] for secrets in (on_servers | on_edges).values() if name in secrets]
    users = [user for copy in copies for user in copy.used_by]
    is_for_proxy = name == ACCOUNT_SECRET or name.endswith(".pem")  # it finds these by name
    is_new = not is_for_proxy and not users and not any(copy.exists for copy in copies)
    if not is_new and not _is_own_secret(call, name, users):
        raise outside_app(f"change the secret {name[:80]}, which does not belong to your app alone", call.caller.app)


async def _set_secret(call: ApiCall, proceed: Proceed) -> Json:
    await _check_secret(call)
    response = await proceed()
    call.context.access.registry.assign_secret(call.path["name"], call.caller.app)
    return response


async def _remove_secret(call: ApiCall, proceed: Proceed) -> Json:
    await _check_secret(call)
    response = await proceed()
    call.context.access.registry.assign_secret(call.path["name"], "")
    return response


RULES: dict[tuple[str, str], Callable[[ApiCall, Proceed], Awaitable[Json]]] = {
    ("GET", "/v1/access/self"): _unrelated_to_apps,
    ("GET", "/v1/nodes"): _unrelated_to_apps,
    ("GET", "/v1/apps"): _apps,
    ("GET", "/v1/apps/{app}/build-log"): _own_app,
    ("GET", "/v1/apps/{app}/releases"): _own_app,
    ("POST", "/v1/apps/{app}/plan"): _own_app,
    ("POST", "/v1/apps/{app}/releases"): _own_app,
    ("POST", "/v1/apps/{app}/rollback"): _own_app,
    ("POST", "/v1/apps/{app}/upgrade"): _own_app,
    ("DELETE", "/v1/apps/{app}/readings-check"): _own_app,
    ("GET", "/v1/releases/records"): _queried_app,
    ("GET", "/v1/units"): _units,
    ("GET", "/v1/units/{name:path}"): _own_unit,
    ("GET", "/v1/usage/{name:path}"): _own_unit,
    ("GET", "/v1/why/{name:path}"): _why,
    ("GET", "/v1/logs"): _logs,
    ("GET", "/v1/logs/{name:path}"): _own_unit,
    ("GET", "/v1/events"): _events,
    ("GET", "/v1/requests"): _requests,
    ("GET", "/v1/requests/{id}"): _requests,
    ("GET", "/v1/requests/{id}/targets"): _request_targets,
    ("POST", "/v1/requests"): _new_request,
    ("GET", "/v1/secrets"): _secrets,
    ("PUT", "/v1/secrets/{name}"): _set_secret,
    ("DELETE", "/v1/secrets/{name}"): _remove_secret,
}
