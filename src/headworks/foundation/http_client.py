"""A minimal HTTP client for the platform's API on a Unix socket, used by the CLI, units and sessions.

Importing http.client alone would exceed the time budget of `hw ps`. Each request has its own connection, so there is no
state to manage. A response ends at its Content-Length, its last chunk or EOF.

Callers have their own retry policies: `client/calls.py`, `unit/calls.py`, `session/system_api.py`. Clients that manage
their own connections (other nodes, etcd, probes) also use this module to encode and parse headers and chunks.
"""

from __future__ import annotations

import socket
import sys
import time
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from io import BufferedIOBase, BytesIO, IOBase
from typing import TYPE_CHECKING, Any, TypeVar

from headworks.errors import Corrupt, Unavailable

if TYPE_CHECKING:
    from asyncio import StreamReader

ORIGIN_HEADER = "headworks-origin"  # see `client/change_origin.py`
REQUEST_KEY_HEADER = "Idempotency-Key"  # see `system/api/events/repetitions.py`
SEEN_AT_HEADER = "Headworks-Seen-At"  # see `system/changes/conflicts.py`
RESPONSE_BYTES_MAX = 1 << 30
HEAD_BYTES_MAX = LINE_BYTES_MAX = 1 << 16
PART_BYTES = 1 << 18
POLL_INTERVAL_S = 0.25  # idle time before the client checks on the platform; doubles after each check
Done = TypeVar("Done")
Fields = dict[bytes, bytes]  # header fields by lowercase name


def with_query(path: str, query: Mapping[str, Any]) -> str:
    """Append a query string, omitting parameters that are None."""
    from urllib.parse import urlencode  # units that only report never need it, and it is slow to import

    parameters = {name: value for name, value in query.items() if value is not None}
    return f"{path}?{urlencode(parameters, doseq=True, errors='surrogateescape')}" if parameters else path


def request(
    method: str, target: str, body: bytes = b"", token: str = "", headers: Mapping[str, str] | None = None
) -> bytes:
    """Encode a request. Units and sessions authenticate with `token`. Empty `headers` are omitted."""
    authorization = {"Authorization": f"Bearer {token}"} if token else {}
    fields = {"Host": "headworks", "Connection": "close", "Content-Length": len(body), **authorization}
    fields.update({name: value for name, value in (headers or {}).items() if value})
    return request_head(method, target, fields) + body


def header_problem(name: str, value: str) -> str:
    """Explain why a user-supplied header cannot be sent; empty if it can. The value may be secret, so it is omitted."""
    if not name or not name.isascii() or not all(char.isalnum() or char in "!#$%&'*+-.^_`|~" for char in name):
        return f"{name!r} is not a valid header name"
    if not value.strip().replace("\t", " ").isprintable():
        return f"the header {name} contains a line break or another control character"
    return ""


def request_head(method: str, target: str, fields: Mapping[str, object]) -> bytes:
    """Encode the request line and headers."""
    lines = "".join([f"{name}: {value}\r\n" for name, value in fields.items()])
    return f"{method} {target} HTTP/1.1\r\n{lines}\r\n".encode()


def exchange(
    connection: socket.socket, message: bytes, timeout_s: float, is_away: Callable[[], bool] = lambda: False
) -> tuple[int, bytes]:
    """Send a request and return the status and body of the response.

    Raises TimeoutError after `timeout_s` without progress, and another OSError if the connection breaks. `is_away` is
    polled until the response begins. While it returns True, the timeout is suspended. It may raise to abort.
    """
    received = bytearray()
    with suppress(ConnectionError):  # the platform may reject a large body before reading all of it
        unsent = memoryview(message)
        while unsent:
            unsent = unsent[_call_with_timeout(partial(connection.send, unsent), connection, timeout_s, is_away) :]
    try:
        received += _call_with_timeout(partial(connection.recv, PART_BYTES), connection, timeout_s, is_away)
        connection.settimeout(timeout_s)
        while chunk := connection.recv(PART_BYTES):
            received += chunk
            if len(received) > RESPONSE_BYTES_MAX:
                raise Corrupt("cannot read the response: it exceeds 1 GiB")
    except ConnectionError:  # a reset may follow an early rejection, so keep the data received
        if not received:
            raise
    return parse_response(bytes(received))


def _call_with_timeout(
    operation: Callable[[], Done], connection: socket.socket, timeout_s: float, is_unavailable: Callable[[], bool]
) -> Done:
    """Retry a socket operation until the peer is ready or the timeout expires."""
    interval_s, deadline, unavailable = POLL_INTERVAL_S, time.monotonic() + timeout_s, False
    while True:
        connection.settimeout(max(0.001, min(interval_s, deadline - time.monotonic())))
        try:
            return operation()
        except socket.timeout:
            was_unavailable, unavailable = unavailable, is_unavailable()
            if unavailable or was_unavailable:  # it may have only just recovered
                deadline = time.monotonic() + timeout_s
            elif time.monotonic() >= deadline:
                raise
            interval_s *= 2


def parse_response(received: bytes) -> tuple[int, bytes]:
    """Parse a complete response into status and body."""
    file = BytesIO(received)
    status, fields = read_head(file)
    if is_chunked(fields):
        return status, b"".join(read_chunks(file))
    body = file.read()
    length = fields.get(b"content-length", b"%d" % len(body))
    if not length.isdigit() or len(length) > 18 or len(body) < int(length):
        raise _truncation_error()
    return status, body[: int(length)]


def parse_status(line: bytes) -> int | None:
    """The code in a status line, or None if the line is not HTTP."""
    words = line.split(None, 2)
    return int(words[1]) if len(words) > 1 and words[0].startswith(b"HTTP/") and words[1].isdigit() else None


def is_interim(status: int) -> bool:
    """Whether a final response follows this one, as after `103 Early Hints` (RFC 9110, 15.2)."""
    return 100 <= status < 200 and status != 101


def read_head(file: IOBase) -> tuple[int, Fields]:
    """Read the status and headers of the final response."""
    while True:
        status, fields = _next_head(file)
        if not is_interim(status):
            return status, fields


def _next_head(file: IOBase) -> tuple[int, Fields]:
    lines, remaining_bytes = [], HEAD_BYTES_MAX
    while (line := file.readline(remaining_bytes)) not in (b"\r\n", b""):
        lines.append(line)
        remaining_bytes -= len(line)
    if not line or not lines or (status := parse_status(lines[0])) is None:
        raise _truncation_error()
    if len({line.partition(b":")[2].strip() for line in lines if line.lower().startswith(b"content-length:")}) > 1:
        raise Unavailable("cannot read the response: conflicting content lengths", hint="try again")
    return status, _parse_fields(lines[1:])


def _parse_fields(lines: list[bytes]) -> Fields:
    fields = (line.partition(b":") for line in lines)
    return {name.lower(): value.strip() for name, _, value in fields}


async def receive_head(reader: StreamReader) -> tuple[int, Fields]:
    """`read_head` for asyncio. Raises EOFError if the connection closes prematurely."""
    while True:
        status, fields = _next_head(BytesIO(await reader.readuntil(b"\r\n\r\n")))
        if not is_interim(status):
            return status, fields


async def receive_fields(reader: StreamReader) -> Fields:
    """Read header fields up to an empty line or EOF. Raises ValueError if they are too long."""
    lines, remaining_bytes = [], HEAD_BYTES_MAX
    while (line := await reader.readline()).strip():
        lines.append(line)
        if (remaining_bytes := remaining_bytes - len(line)) < 0:
            raise ValueError("the header fields are too long")
    return _parse_fields(lines)


def is_chunked(fields: Fields) -> bool:
    """Whether the body is sent in chunks."""
    return fields.get(b"transfer-encoding", b"").lower() == b"chunked"


def has_two_lengths(fields: Fields) -> bool:
    """Whether the body's length is ambiguous, which would allow request smuggling."""
    return b"content-length" in fields and b"transfer-encoding" in fields


def read_chunks(file: BufferedIOBase) -> Iterator[bytes]:
    """Yield a chunked body as it arrives. The trailer is not read."""
    while True:
        line = file.readline(LINE_BYTES_MAX)
        if not line.endswith(b"\n"):
            raise _truncation_error()
        try:
            size_bytes = _chunk_size(line)
        except ValueError:
            raise _truncation_error() from None
        if not size_bytes:
            return
        chunk = file.read(size_bytes)
        if len(chunk) < size_bytes:
            raise _truncation_error()
        file.readline(LINE_BYTES_MAX)
        yield chunk


async def receive_chunks(reader: StreamReader, part_bytes_max: int = RESPONSE_BYTES_MAX) -> AsyncIterator[bytes]:
    """`read_chunks` for asyncio. Also consumes the trailer, so the connection can be reused.

    Raises EOFError or ValueError if the body is truncated.
    """
    while size_bytes := _chunk_size(await reader.readline()):
        for offset in range(0, size_bytes, part_bytes_max):
            yield await reader.readexactly(min(part_bytes_max, size_bytes - offset))
        await reader.readexactly(2)
    await receive_fields(reader)  # the trailer


def _chunk_size(line: bytes) -> int:
    if not 0 <= (size_bytes := int(line.partition(b";")[0], 16)) <= sys.maxsize:
        raise ValueError("invalid chunk size")
    return size_bytes


def _truncation_error() -> Unavailable:
    return Unavailable("cannot read the response: the connection closed prematurely", hint="try again")
