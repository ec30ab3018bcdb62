"""Generates the OpenAPI document and the table in docs/reference/api.md from the endpoint declarations."""

import re
from functools import cache
from typing import Any

import msgspec
from starlette.responses import Response

import headworks
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Endpoint, Http, endpoint, endpoints
from headworks.system.api.request_body import is_for_units
from headworks.system.api.shapes import ErrorShape

_KIND = re.compile(r":\w+}")  # Starlette's type suffix on a path parameter
_SCHEMES = {"run": {"type": "http", "scheme": "bearer", "description": "HEADWORKS_TOKEN of a run"}}


@endpoint("GET", "/openapi.json", role="admin")
async def openapi(context: ApiContext, http: Http) -> Response:
    """Get the OpenAPI document for this API."""
    return Response(document(), media_type="application/json")


@cache
def document() -> bytes:
    """The OpenAPI document."""
    types = [
        shape for declared in endpoints() for shape in (declared.body, declared.answer) if shape not in (None, bytes)
    ]
    types.append(ErrorShape)
    refs, components = msgspec.json.schema_components(types, ref_template="#/components/schemas/{name}")
    schemas = iter(refs)
    paths: dict[str, dict[str, Any]] = {}
    failure = {"description": "Error response", "content": _json(refs[-1])}
    for declared in endpoints():
        path, method = _KIND.sub("}", declared.path), declared.method.lower()
        operation: dict[str, Any] = {
            "summary": declared.summary,
            "operationId": f"{method}{re.sub('[{}]', '', path).replace('/', '_')}",
            "parameters": [
                *(_parameter(name, "query", kind) for name, kind in declared.query.items()),
                *(
                    _parameter(name, "path", "integer" if kind == "int" else "string")
                    for name, kind in re.findall(r"{(\w+):?(\w*)}", declared.path)
                ),
            ],
        }
        if is_for_units(declared.path):
            operation["security"] = [{"run": []}]
        if declared.body is bytes:
            operation["requestBody"] = {"content": {"application/octet-stream": {}}}
        elif declared.body is not None:
            operation["requestBody"] = {"required": True, "content": _json(next(schemas))}
        success: dict[str, Any] = {"description": "Successful response"}
        if declared.answer is not None:
            success["content"] = _json(next(schemas))
        operation["responses"] = {str(declared.status): success, "default": failure}
        paths.setdefault(path, {})[method] = operation
    info = {"title": "Headworks", "version": headworks.__version__}
    return msgspec.json.encode(
        {
            "openapi": "3.1.0",
            "info": info,
            "paths": paths,
            "components": {"schemas": components, "securitySchemes": _SCHEMES},
        }
    )


def _json(schema: Any) -> dict[str, Any]:
    return {"application/json": {"schema": schema}}


def _parameter(name: str, location: str, kind: str) -> dict[str, Any]:
    items = {"items": {"type": "string"}} if kind == "array" else {}
    return {"name": name, "in": location, "required": location == "path", "schema": {"type": kind, **items}}


def reference() -> str:
    """Render the tables of docs/reference/api.md, without the unit API and the requests between nodes."""
    with_token = ["### With a token or on the socket\n", "| Request | Role | Description |", "|---|---|---|"]
    socket_only = ["\n### Only on the socket\n", "| Request | Description |", "|---|---|"]
    for declared in endpoints():
        if declared.is_in_console:
            with_token.append(f"| {_request(declared)} | {' or '.join(declared.roles)} | {declared.summary} |")
        elif not is_for_units(declared.path) and not _is_between_nodes(declared):
            socket_only.append(f"| {_request(declared)} | {declared.summary} |")
    return "\n".join([*with_token, *socket_only])


def _request(declared: Endpoint) -> str:
    """The method and path of an endpoint, followed by its query parameters."""
    request = f"`{declared.method} {_KIND.sub('}', declared.path)}`"
    names = [f"`{name}`" for name in declared.query]
    return f"{request} ({', '.join(names)})" if names else request


def _is_between_nodes(declared: Endpoint) -> bool:
    return declared.path.startswith("/v1/nodes/") and (declared.nodes or declared.edges or declared.guests)
