"""An asyncio API client, because a session's single thread must not block on the system process."""

import asyncio
import json
from pathlib import Path
from typing import Any

from headworks.client.calls import connect
from headworks.errors import Unavailable, from_dict
from headworks.foundation.http_client import RESPONSE_BYTES_MAX, parse_response, request, with_query
from headworks.home import Layout

CONNECT_TIMEOUT_S = 5.0
RESPONSE_TIMEOUT_S = 10.0


class SystemClient:
    """The API of one home."""

    def __init__(self, home: Path) -> None:
        self._socket = str(home / Layout.SYSTEM_SOCKET)

    async def call(self, method: str, path: str, body: Any = None, *, wait_s: float = 0.0, **query: Any) -> Any:
        """Send a request. Raises the API's error, or `Unavailable` after `wait_s` + `RESPONSE_TIMEOUT_S`."""
        payload = b"" if body is None else json.dumps(body).encode()
        message = request(method, with_query(path, {**query, "wait": wait_s or None}), payload)
        connection = connect(self._socket, CONNECT_TIMEOUT_S)
        reader, writer = await asyncio.open_unix_connection(sock=connection, limit=RESPONSE_BYTES_MAX)
        try:
            async with asyncio.timeout(wait_s + RESPONSE_TIMEOUT_S):
                writer.write(message)
                status, received = parse_response(await reader.read())
        except OSError as error:
            raise Unavailable("cannot get a response from the platform", hint="try again") from error
        finally:
            writer.close()
        response = json.loads(received) if received else {}
        if status >= 400:
            raise from_dict(response)
        return response
