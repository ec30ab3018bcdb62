"""A connection to the system process that stays open between reports."""

import json
import socket

from headworks.errors import Unavailable, from_dict
from headworks.foundation.http_client import read_head, request
from headworks.native.connections import connect
from headworks.native.polling import is_readable

TIMEOUT_S = 2.0


class ReportConnection:
    """Connects to the socket at `path` on demand. Not thread-safe."""

    def __init__(self, path: str) -> None:
        self.path = path
        self._socket: socket.socket | None = None

    @property
    def sockets(self) -> list[socket.socket]:
        """The open socket, if any. It becomes readable when the system process closes it."""
        return [] if self._socket is None else [self._socket]

    def is_closed_by_peer(self) -> bool:
        """Whether the system process has closed the connection since the last call."""
        if self._socket is None or not is_readable(self._socket, 0):
            return False
        self.close()
        return True

    def post(self, target: str, body: bytes, token: str = "") -> bytes:
        """Return the body of the response. Raises the platform's error, or OSError or Unavailable if there is none."""
        self.is_closed_by_peer()
        try:
            status, content = self._exchange(request("POST", target, body, token, {"Connection": "keep-alive"}))
            if status < 400:
                return content
            error = from_dict(json.loads(content))
        except KeyError, ValueError, AttributeError:
            self.close()
            raise Unavailable("cannot parse the platform's response") from None
        except BaseException:
            self.close()
            raise
        raise error

    def _exchange(self, message: bytes) -> tuple[int, bytes]:
        if self._socket is None:
            self._socket = connect(self.path, TIMEOUT_S)
        self._socket.settimeout(TIMEOUT_S)
        self._socket.sendall(message)
        with self._socket.makefile("rb") as response:
            status, fields = read_head(response)
            return status, response.read(int(fields[b"content-length"]))

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None
