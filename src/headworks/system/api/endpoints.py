"""Declares endpoints next to their handlers, in the module named after the resource.

    @endpoint("GET", "/v1/units", role="viewer", query=("name*",))
    async def units(context: ApiContext, http: Http) -> Units:
        "All instances, or those of `name`."

The docstring's first paragraph is the summary, and the return type is the response schema. The routes
(`application.py`), the OpenAPI document and the table in docs/reference/api.md (`openapi.py`) are generated from these
declarations.
"""

import inspect
import os
import pkgutil
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from importlib import import_module
from typing import Any, get_type_hints

from msgspec import Struct
from starlette.requests import Request
from starlette.responses import Response

from headworks.roles import Role
from headworks.system.api.context import ApiContext

Http = Request  # avoids a clash with the model's `Request`
# Given the responses of other nodes and the names of the unreachable ones, returns responses in place of the latter.
StandIns = Callable[[ApiContext, Http, Mapping[str, Any], Collection[str]], Awaitable[Mapping[str, Any]]]


class Endpoint(Struct, frozen=True):
    """One method of one path."""

    method: str
    path: str  # Starlette syntax: `{name:path}` also matches slashes
    handler: Callable[[ApiContext, Http], Awaitable[Any]]
    query: Mapping[str, str]  # parameter names and their JSON types
    body: Any  # JSON body type; `bytes` for a raw body, None for no body
    status: int
    roles: tuple[Role, ...] = ()  # a grant needs one of these; if empty, all grants are refused
    ssh_only: bool = False  # not exposed through the console
    admin_console: bool = False  # exposed through the console although it needs the role admin
    nodes: bool = False  # other nodes of the platform may call it
    edges: bool = False  # edge nodes may call it; the handler checks their grant
    guests: bool = False  # machines that are joining may call it
    anywhere: bool = False  # `node=` and names with `@` route to other nodes; see `forwarding/all_nodes.py`
    stand_ins: StandIns | None = None

    @property
    def is_in_console(self) -> bool:
        """Whether tokens and browser sessions can reach it."""
        return self.admin_console or (not self.ssh_only and any(role != "admin" for role in self.roles))

    @property
    def summary(self) -> str:
        """The first paragraph of the handler's docstring, as one line."""
        return " ".join((inspect.getdoc(self.handler) or "").partition("\n\n")[0].split()).rstrip(".")

    @property
    def answer(self) -> Any:
        """The response type, or None if the response is not JSON."""
        shape = get_type_hints(self.handler)["return"]
        return None if inspect.isclass(shape) and issubclass(shape, Response) else shape


_declared: list[Endpoint] = []


def endpoints() -> list[Endpoint]:
    """Import all modules of this package and return their endpoints, sorted by path."""
    for module in pkgutil.walk_packages([os.path.dirname(__file__)], f"{__package__}."):
        import_module(module.name)
    return sorted(_declared, key=lambda declared: (not declared.path.startswith("/v1/"), declared.path))


def endpoint[Handler: Callable[[ApiContext, Http], Awaitable[Any]]](
    method: str,
    path: str,
    *,
    role: Role | tuple[Role, ...] = (),
    query: Iterable[str] = (),
    numbers: Iterable[str] = (),
    body: Any = None,
    status: int = 200,
    stand_ins: StandIns | None = None,
    **callers: bool,
) -> Callable[[Handler], Handler]:
    """Declare a function as an endpoint.

    `query` lists the string parameters, with a `*` suffix if repeatable, and `numbers` the numeric ones. `callers` sets
    the access flags of `Endpoint`, such as `nodes=True`. `role` is the role that a grant needs, or its alternatives.
    """
    node_parameter = ("node*",) if callers.get("anywhere") else ()
    strings = {
        name.removesuffix("*"): "array" if name.endswith("*") else "string" for name in (*query, *node_parameter)
    }
    parameters = strings | dict.fromkeys(numbers, "number")
    roles = (role,) if isinstance(role, str) else role

    def declare(handler: Handler) -> Handler:
        _declared.append(
            Endpoint(method, path, handler, parameters, body, status, roles, stand_ins=stand_ins, **callers)
        )
        return handler

    return declare
