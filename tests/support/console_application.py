"""Calls the console's handlers in this process. The header `user` logs in, and only `alice` is an operator."""

import asyncio
import json
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from headworks.client import Client
from headworks.console.application import Application
from headworks.console.settings import Proxy, Settings
from headworks.foundation.local_users import Caller


@contextmanager
def own_connection() -> Iterator[dict[str, Caller]]:
    """The ASGI state of a request from this process."""
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()),
        server.accept()[0] as accepted,
    ):
        yield {"caller": Caller(accepted)}


def call(home: Path, method: str, target: str, body: Any = (), **headers: str) -> tuple[int, dict[str, Any]]:
    """The default body is invalid, which is noticed only after access was granted."""
    application = Application(
        Client(home), Settings(proxy=Proxy(("127.0.0.1",), user_header="user", operators=("alice",)))
    )
    path, _, query = target.partition("?")
    scope = {
        "type": "http", "method": method, "path": path, "query_string": query.encode(), "client": ("127.0.0.1", 1),
        "headers": [(name.encode(), value.encode()) for name, value in headers.items()],
    }  # fmt: skip
    sent: list[Any] = []

    async def receive() -> dict[str, Any]:
        return {"type": "http.request", "body": json.dumps(body).encode()}

    async def send(message: Any) -> None:
        sent.append(message)

    with own_connection() as state, ThreadPoolExecutor() as pool:  # Playwright may have an event loop in this thread
        pool.submit(asyncio.run, application.asgi()({**scope, "state": state}, receive, send)).result()
    return sent[0]["status"], json.loads(sent[1]["body"])
