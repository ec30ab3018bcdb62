"""A persistent HTTP/1.1 connection to one etcd member, carrying one request at a time.

It supports what etcd's gateway sends: bodies with a content length or chunked encoding. The connection is unusable
after any error, and `gateway.py` closes it.
"""

# ruff: noqa: TID251 (needs Linux)
import asyncio
import select
import ssl
from collections.abc import AsyncGenerator

from headworks.errors import Unavailable
from headworks.foundation.http_client import RESPONSE_BYTES_MAX, is_chunked, receive_chunks, receive_head, request_head
from headworks.store.errors import TooLarge
from headworks.store.etcd.address import EtcdMember

NEXT_ADDRESS_S = 0.25  # Happy Eyeballs delay before the host's next address is tried
BUFFER_BYTES = 1 << 20


class EtcdConnection:
    """Raises OSError or EOFError if the connection breaks, and ValueError if the peer does not speak HTTP."""

    def __init__(self, member: EtcdMember, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.member = member
        self._reader, self._writer = reader, writer
        self._length: int | None = None  # length of the next body; None if chunked

    @classmethod
    async def open(cls, member: EtcdMember, tls: ssl.SSLContext | None) -> EtcdConnection:
        streams = await asyncio.open_connection(
            member.host, member.port, ssl=tls, limit=BUFFER_BYTES, happy_eyeballs_delay=NEXT_ADDRESS_S
        )
        return cls(member, *streams)

    @property
    def is_usable(self) -> bool:
        """Whether the connection can be reused. Polls the kernel, which sees a close before the event loop does."""
        if self._reader.at_eof() or self._writer.is_closing():
            return False
        poll = select.poll()
        poll.register(self._writer.get_extra_info("socket"), select.POLLIN | select.POLLRDHUP)
        return not poll.poll(0)

    def close(self) -> None:
        self._writer.close()

    async def send(self, path: str, body: bytes, token: str) -> int:
        """Send a request and return the response status. Read the rest with `body` or `lines`."""
        login = {"Authorization": token} if token else {}
        head = request_head("POST", path, {"Host": self.member, **login, "Content-Length": len(body)})
        self._writer.write(head + body)
        await self._writer.drain()
        try:
            status, fields = await receive_head(self._reader)
        except Unavailable:
            raise ValueError("the response is not HTTP") from None
        self._length = None if is_chunked(fields) else int(fields.get(b"content-length", b""))
        return status

    async def body(self) -> bytes:
        if self._length is None:
            return b"".join([part async for part in receive_chunks(self._reader)])
        if self._length > RESPONSE_BYTES_MAX:
            raise ValueError("the response is too large")
        return await self._reader.readexactly(self._length)

    async def lines(self, line_bytes_max: int) -> AsyncGenerator[bytes]:
        """Yield the lines of a streaming response. Raises `TooLarge` if one exceeds `line_bytes_max`."""
        rest = bytearray()
        async for part in receive_chunks(self._reader, BUFFER_BYTES):
            *ends, begin = part.split(b"\n")
            for end in ends:
                yield bytes(rest + end)
                rest.clear()
            rest += begin
            if len(rest) > line_bytes_max:
                raise TooLarge(f"cannot read a message from etcd: it exceeds {line_bytes_max} bytes")
