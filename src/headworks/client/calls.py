"""Requests to the platform API, with errors that include a hint for the user.

Read next: `headworks/foundation/http_client.py`.

While boot replaces the system process, a request waits in the socket's backlog until the new process serves it. A busy
process looks the same as an absent one, so `SystemWait` (`__init__.py`) asks boot which it is.
"""

import json
import socket
from collections.abc import Callable, Iterator, Mapping
from contextvars import ContextVar
from typing import Any

from headworks.client.change_origin import origin_header
from headworks.errors import Denied, Unavailable, from_dict
from headworks.foundation import http_client
from headworks.native import connections

SILENCE_S = 60.0  # streams send data more often than this, if only an empty line


class Acting:
    """The credential for which requests are sent, as set by `grant.py`. Empty for the platform's own user."""

    process = ""
    override: ContextVar[str] = ContextVar("credential")

    @classmethod
    def target(cls, target: str) -> str:
        """Add the credential to a request target."""
        credential = cls.override.get(cls.process)
        return f"/as/{credential}{target}" if credential else target


def connect(path: str, timeout_s: float) -> socket.socket:
    """Connect to the Unix socket at `path`."""
    try:
        return connections.connect(path, timeout_s)
    except PermissionError as error:
        raise Denied(
            "cannot connect to this platform: it belongs to another user", hint="run hw as that user, or with sudo"
        ) from error
    except OSError as error:
        is_stopped = isinstance(error, (FileNotFoundError, ConnectionRefusedError))
        text = f"cannot reach the platform: it {'is not running' if is_stopped else 'is not responding'}"
        raise Unavailable(text, hint="start it with `hw up`", unsent=True) from error


def exchange(
    path: str,
    method: str,
    target: str,
    body: bytes = b"",
    *,
    timeout_s: float = 10.0,
    is_away: Callable[[], bool] = lambda: False,
    headers: Mapping[str, str] | None = None,
) -> tuple[int, bytes]:
    """Return the response's status and body, or raise Unavailable. For `is_away`, see `http_client.exchange`."""
    origin = {} if method == "GET" else {http_client.ORIGIN_HEADER: origin_header()}
    message = http_client.request(method, Acting.target(target), body, headers={**origin, **(headers or {})})
    with connect(path, timeout_s) as connection:
        try:
            return http_client.exchange(connection, message, timeout_s, is_away)
        except TimeoutError as error:
            text = f"cannot get a response within {timeout_s:g} s"
            raise Unavailable(text, hint="the platform may be busy; try again", late=True) from error
        except OSError as error:
            raise Unavailable("cannot get a response: connection lost", hint="try again") from error


def stream(path: str, target: str) -> Iterator[Any]:
    """Yield the objects of a JSON Lines stream. Raises Unavailable when the connection ends."""
    with connect(path, SILENCE_S) as connection, connection.makefile("rb") as file:
        try:
            connection.sendall(http_client.request("GET", Acting.target(target)))
            status, _ = http_client.read_head(file)
            if status != 200:
                raise from_dict(json.loads(file.read()))
            rest = b""
            for chunk in http_client.read_chunks(file):
                *lines, rest = (rest + chunk).split(b"\n")
                yield from (json.loads(line) for line in lines if line)
        except (OSError, ValueError) as error:
            raise Unavailable("cannot follow the platform: connection lost", hint="try again") from error
    raise Unavailable("cannot follow the platform: connection closed", hint="try again")
