"""Authorisation of every API endpoint."""

import asyncio
import json
import os
import re
from types import SimpleNamespace
from typing import Any

from headworks.system.api.application import application
from headworks.system.api.endpoints import endpoints
from headworks.system.unit_data.unit_data import Tokens


async def _call(method: str, path: str, uid: int) -> tuple[int, Any]:
    """The status and body of a request by this user, without a token."""
    parts: Any = SimpleNamespace(unit_data=SimpleNamespace(tokens=Tokens(str)))
    scope = {
        "type": "http",
        "method": method,
        "path": path,
        "query_string": b"",
        "headers": [],
        "client": (f"uid:{uid}", 1),
    }
    sent: list[Any] = []

    async def receive() -> Any:
        raise AssertionError("the body is read although the caller may not call")

    async def send(message: Any) -> None:
        sent.append(message)

    await application(parts)(scope, receive, send)
    return sent[0]["status"], json.loads(sent[1]["body"])


def test_other_users_are_refused_and_units_need_a_token() -> None:
    async def test() -> None:
        for endpoint in endpoints():
            path = re.sub("{[^}]+}", "1", endpoint.path)
            is_for_units = path.split("/")[1:3] == ["v1", "self"]
            for uid in (os.getuid(), os.getuid() + 1) if is_for_units else (os.getuid() + 1,):
                status, body = await _call(endpoint.method, path, uid)
                assert (status, body["kind"]) == (403, "Denied"), path
                assert ("token" in body["message"]) == is_for_units

    asyncio.run(test())
