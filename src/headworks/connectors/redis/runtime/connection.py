"""One connection to Redis, with raw RESP2 responses and our errors.

It uses redis-py's `Connection` instead of its client. The client retries commands, and turns the fields of an entry
into a dict, in a form that depends on its version.
"""

import socket
import ssl
from collections.abc import Callable, Sequence
from typing import Any
from urllib.parse import unquote, urlsplit

from redis import exceptions
from redis.connection import Connection

from headworks.connectors.redis.declaration import DEFAULT_PORT, is_encrypted
from headworks.errors import Conflict, Denied, Error, Unavailable
from headworks.model.stage.specs import Address
from headworks.stage.tls import client_context, unreachable

TIMEOUT_S = 10.0
Command = Sequence[str | bytes | int]


class WrongType(Conflict):
    """A key holds another type of value."""


class _TlsConnection(Connection):
    """Uses the same trust settings as the other connectors."""

    context: ssl.SSLContext

    def _connect(self) -> socket.socket:
        with super()._connect() as plain:  # type: ignore[no-untyped-call]
            return self.context.wrap_socket(plain, server_hostname=self.host)


class RedisConnection:
    """Connects on demand. Not thread-safe, except that `close` interrupts a request."""

    def __init__(self, address: Address, timeout_s: float = TIMEOUT_S) -> None:
        self._address = address
        self._timeout_s = timeout_s
        self._connection: Connection | None = None

    def call(self, *command: str | bytes | int) -> Any:
        """Run one command."""
        return self.pipeline([command])[0]

    def transaction(self, commands: Sequence[Command]) -> list[Any]:
        """Run commands atomically. The result of a command that fails is an `Error`."""
        results = self.pipeline([("MULTI",), *commands, ("EXEC",)])[-1]
        return [self._error(result) if isinstance(result, Exception) else result for result in results]

    def pipeline(self, commands: Sequence[Command]) -> list[Any]:
        """Run commands in one round trip. Any failure disconnects, so that no response is left unread.

        A command that needs an existing key returns None without it.
        """
        try:
            connection = self._connection = self._connection or self._create()
            connection.send_packed_command(connection.pack_commands(commands))
            return [_response(connection) for _ in commands]
        except (exceptions.RedisError, OSError, ValueError) as error:
            self.close()
            raise self._error(error) from error

    def close(self) -> None:
        """Disconnect."""
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.disconnect()

    def _create(self) -> Connection:
        url = urlsplit(self._address.place)
        create: Callable[..., Connection] = _TlsConnection if is_encrypted(self._address) else Connection
        connection = create(
            host=url.hostname,
            port=url.port or DEFAULT_PORT,
            db=int(url.path.strip("/") or 0),
            username=unquote(url.username or "") or None,
            password=unquote(url.password or "") or None,
            socket_timeout=self._timeout_s,
            socket_connect_timeout=self._timeout_s,
            protocol=2,
        )
        if isinstance(connection, _TlsConnection):
            connection.context = client_context(self._address.options)
        return connection

    def _error(self, error: Exception) -> Error:
        server, text = self._address.shown, str(error)
        if isinstance(error, exceptions.AuthenticationError):
            return Denied(f"cannot log in to {server}: {text}", hint="check the user name and the password")
        if isinstance(error, exceptions.NoPermissionError):
            return Denied(f"cannot use {server}: {text}", hint="check the account's ACL")
        if isinstance(error, exceptions.OutOfMemoryError):
            hint = "raise its `maxmemory`, or limit the stream with `maxlen`"
            return Unavailable(f"cannot write to {server}: Redis is out of memory", hint=hint)
        if isinstance(error, exceptions.TimeoutError):
            return Unavailable(f"cannot reach {server}: no response within {self._timeout_s:g}s")
        if "WRONGTYPE" in text:
            return WrongType(f"cannot use {server}: the key holds another type of value", hint="choose another key")
        if isinstance(cause := error.__context__ or error, OSError):
            return unreachable(server, cause, self._address.options)
        return Unavailable(f"cannot use {server}: {text[:300]}")


def _response(connection: Connection) -> Any:
    try:
        return connection.read_response()
    except exceptions.ResponseError as error:
        if str(error) == "no such key":
            return None
        raise


def pairs(flat: Sequence[Any]) -> list[tuple[Any, Any]]:
    """The names and values of a RESP2 map, which alternate."""
    return list(zip(flat[::2], flat[1::2], strict=True))
