"""The OpenAPI document matches the routes."""

import json
import re

from starlette.routing import Route

from headworks.system.api import application, openapi
from headworks.system.api.endpoints import endpoints


def test_every_endpoint_is_documented() -> None:
    app = application.application(None)  # type: ignore[arg-type]
    routes = [route for route in app.app.app.routes if isinstance(route, Route)]
    served = {
        (method.lower(), re.sub(":[a-z]+}", "}", route.path))
        for route in routes
        for method in (route.methods or set()) - {"HEAD"}
    }
    paths = json.loads(openapi.document())["paths"]
    assert {(method, path) for path, methods in paths.items() for method in methods} == served
    assert all(call["summary"] for methods in paths.values() for call in methods.values())


def test_a_path_contains_the_name_of_its_handler_module() -> None:
    """So `GET /v1/units` is found in `units.py`, and `GET /v1/self/values` in `values.py`."""
    modules = {endpoint.path: endpoint.handler.__module__.rpartition(".")[2] for endpoint in endpoints()}
    resources = {"shared_data": "shared", "assignments": "shares", "build_logs": "build-log"}  # spelled differently
    resources |= {"dead_letters": "dead-letters", "unit_reports": "reports", "rule_reports": "alarms"}
    modules = {path: resources.get(module, module) for path, module in modules.items()}
    elsewhere = {path: module for path, module in modules.items() if module not in re.split("[/.]", path)}
    assert elsewhere == {"/livez": "health", "/readyz": "health"}
