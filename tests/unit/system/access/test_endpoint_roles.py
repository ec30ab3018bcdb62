"""Calls every endpoint with every role, through the real routes, and compares the result with endpoint_roles.txt."""

import asyncio
import json
import os
import re
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from headworks.foundation.redact import digest_of
from headworks.roles import INCLUDED_ROLES
from headworks.system.access.propagation import GrantPropagation
from headworks.system.access.registry import GrantRegistry
from headworks.system.api.access import app_scope, enforcement
from headworks.system.api.application import application
from headworks.system.api.endpoints import endpoints
from support.grants import public_key

HOLDERS = [*(role for role in INCLUDED_ROLES if role != "deployer"), "viewer:app", "operator:app", "deployer:app"]


class Admitted(Exception):
    """Raised in place of the first step after authorization."""


def reviewed_table() -> dict[str, list[str]]:
    table, callers = {}, list[str]()
    for line in Path(__file__).with_name("endpoint_roles.txt").read_text().splitlines():
        if line.startswith("["):
            callers = line.strip("[]").split()
        elif line and not line.startswith("#"):
            table[line] = callers
    return table


async def is_admitted(app: Any, method: str, path: str, uid: int) -> bool:
    scope = {
        "type": "http",
        "method": method,
        "path": path,
        "query_string": b"",
        "headers": [],
        "client": (f"uid:{uid}", 1),
    }
    sent: list[Any] = []

    async def send(message: Any) -> None:
        sent.append(message)

    try:
        await app(scope, None, send)
    except Admitted:
        return True
    assert sent[0]["status"] == 403 or "does not expose" in json.loads(sent[1]["body"])["message"], path
    return False


def admitted_endpoints(registry: GrantRegistry, credential: str, uid: int | None = None) -> set[str]:
    def admit(*_: object) -> None:
        raise Admitted

    context: Any = SimpleNamespace(nodes=SimpleNamespace(identity=None, on_members_changed=[]))
    context.access = GrantPropagation(context, registry)

    async def call_all() -> set[str]:
        return {
            f"{endpoint.method} {endpoint.path}"
            for endpoint in endpoints()
            if await is_admitted(
                app, endpoint.method, f"/as/{credential}{re.sub('{[^}]+}', '1', endpoint.path)}", uid or os.getuid()
            )
        }

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(enforcement, "ApiCall", admit)
        patch.setattr("headworks.system.api.application.recorded", lambda _, __, route: route)
        app = application(context)
        return asyncio.run(call_all())


@pytest.mark.parametrize("route", ["ssh", "console"])
@pytest.mark.parametrize("holder", HOLDERS)
def test_each_role_reaches_exactly_its_endpoints(tmp_path: Path, holder: str, route: str) -> None:
    registry = GrantRegistry(tmp_path)
    role, _, app = holder.partition(":")
    _, token = registry.add("ann", role, app=app, keys=[public_key()], token=True)
    credential = registry.credentials("key")[0].id if route == "ssh" else digest_of(token)
    unlisted = {
        f"{item.method} {item.path}": ["admin", "ssh"] for item in endpoints() if not item.path.startswith("/v1/self")
    }
    expected = {
        name for name, callers in (unlisted | reviewed_table()).items() if holder in callers and route in callers
    }
    assert admitted_endpoints(registry, credential) == expected


def test_invalid_credentials_reach_nothing(tmp_path: Path) -> None:
    registry = GrantRegistry(tmp_path)
    grant, token = registry.add("ann", "admin", token=True)
    _, of_newer_version = registry.add("bob", "auditor", token=True)
    for credential in ("", "ann", grant.id, digest_of(registry.link(grant)), digest_of(of_newer_version)):
        assert admitted_endpoints(registry, credential) == set()
    assert admitted_endpoints(registry, digest_of(token), uid=os.getuid() + 1) == set()
    registry.revoke([grant])
    assert admitted_endpoints(registry, digest_of(token)) == set()


def test_each_app_rule_has_an_endpoint() -> None:
    assert app_scope.RULES.keys() <= {(endpoint.method, endpoint.path) for endpoint in endpoints()}
