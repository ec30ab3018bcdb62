"""The registry's HTTP server, which parses requests and reports errors in Confluent's format.

Clients keep their connections open and cache schemas, so requests are rare. Read next: `requests.py`.
"""

import asyncio
import json
import logging
import socket
from collections.abc import Awaitable
from typing import Any
from urllib.parse import unquote

from starlette import requests
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from headworks.errors import Denied, Error
from headworks.foundation.http_server import HttpServer, caller_of
from headworks.foundation.local_users import LocalUsers
from headworks.schema_registry.registry import Problem
from headworks.schema_registry.requests import Request
from headworks.schema_registry.topic import StoredRegistry

TYPE = "application/vnd.schemaregistry.v1+json"
BODY_BYTES_MAX = 4 * 1024 * 1024
BODY_S_MAX = 60.0
log = logging.getLogger("headworks")


async def serve(listener: socket.socket, stored: StoredRegistry, users: LocalUsers, stop: Awaitable[object]) -> None:
    """Serve the registry on a bound socket until `stop` completes."""

    async def application(scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "http":
            status, body = await _answer(requests.Request(scope, receive), stored, users)
            content = json.dumps(body, ensure_ascii=False).encode("utf-8", "surrogatepass")
            await Response(content, status, media_type=TYPE)(scope, receive, send)
        else:
            await send({"type": "websocket.close"})

    server = HttpServer(application, interface="asgi3")
    await server.listen(listener)
    await stop
    await server.close()


async def _answer(http: requests.Request, stored: StoredRegistry, users: LocalUsers) -> tuple[int, Any]:
    """The status and the body of the response."""
    try:
        users.check(caller_of(http.scope))
    except Denied as error:
        return 403, {"error_code": 40301, "message": f"{error.message}; {error.hint}"}
    raw_path = http.scope["raw_path"].decode("latin-1")  # a subject may contain an escaped slash
    path = [unquote(part) for part in raw_path.split("/") if part]
    query = {name: value for name, value in http.query_params.items() if value}
    accepts = http.headers.get("Confluent-Accept-Unknown-Properties", "").lower() == "true"
    try:
        request = Request(http.method, path, query, await _body(http), has_new_fields=accepts)
        return 200, await asyncio.to_thread(request.answer, stored)
    except Problem as problem:
        return int(str(problem.code)[:3]), {"error_code": problem.code, "message": problem.message}
    except Error as error:
        log.warning("%s", error)
        return 500, {"error_code": 50001, "message": f"Error in the backend data store: {error}"}


async def _body(http: requests.Request) -> dict[str, Any]:
    if http.method not in ("POST", "PUT"):
        return {}
    if "json" not in http.headers.get("Content-Type", ""):  # prevents cross-site requests from browsers
        raise Problem(415, f"HTTP 415 Unsupported Media Type: send {TYPE}")
    if "Transfer-Encoding" in http.headers and "Content-Length" in http.headers:
        raise Problem(400, "Send either Content-Length or Transfer-Encoding: chunked")
    data = bytearray()
    try:
        async with asyncio.timeout(BODY_S_MAX):
            async for chunk in http.stream():
                data += chunk
                if len(data) > BODY_BYTES_MAX:
                    raise Problem(413, f"The request body exceeds {BODY_BYTES_MAX} bytes")
        parsed = json.loads(data)
    except TimeoutError, requests.ClientDisconnect:
        raise Problem(400, "The request body is incomplete") from None
    except ValueError, RecursionError:
        parsed = None
    if not isinstance(parsed, dict):
        raise Problem(400, "The request is not a JSON object")
    return parsed
