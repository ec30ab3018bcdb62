"""A reverse proxy that serves the console under a path prefix and authenticates its users.

Like nginx with the settings of docs/operations/console.md, it strips the prefix, forwards WebSockets, and passes
the user in a header. It does not buffer, and serves one request per connection.
"""

import asyncio
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress

from support.waiting import TIMEOUT_S


async def _pass_on(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, copy: bytearray) -> None:
    with suppress(OSError):
        while data := await reader.read(65536):
            copy += data
            writer.write(data)
            await writer.drain()
    with suppress(OSError, RuntimeError):
        writer.close()


def _rewritten(head: bytes, path: str, headers: Mapping[str, str]) -> bytes | None:
    """The head of the request for the console; None when it is for another path."""
    first, *lines = head.decode("latin-1").rstrip("\r\n").split("\r\n")
    method, target, version = first.split(" ")
    if not target.startswith(path):
        return None
    names = {name.lower() for name in headers}
    kept = [line for line in lines if line.partition(":")[0].lower() not in names]
    if not any(line.lower().startswith("upgrade:") for line in kept):
        kept = [line for line in kept if not line.lower().startswith("connection:")] + ["Connection: close"]
    added = [f"{name}: {value}" for name, value in headers.items() if value]
    return "\r\n".join([f"{method} /{target[len(path) :]} {version}", *kept, *added, "", ""]).encode("latin-1")


@contextmanager
def reverse_proxy(port: int, to: str, path: str, headers: Mapping[str, str]) -> Iterator[list[bytearray]]:
    """Proxy `to` (HOST:PORT) at http://127.0.0.1:PORT/PATH. `headers` are set, or removed if empty.

    Yields all responses, because a browser discards them when it leaves their page.
    """
    answers: list[bytearray] = []
    host, _, other = to.rpartition(":")
    loop = asyncio.new_event_loop()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError, asyncio.IncompleteReadError):
            head = _rewritten(await reader.readuntil(b"\r\n\r\n"), path, headers)
            if head is None:
                writer.write(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
                writer.close()
                return
            back, forth = await asyncio.open_connection(host, int(other))
            forth.write(head)
            answers.append(answer := bytearray())
            await asyncio.gather(_pass_on(reader, forth, bytearray()), _pass_on(back, writer, answer))
        writer.close()  # even while the console is not listening

    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    try:
        server = asyncio.run_coroutine_threadsafe(asyncio.start_server(serve, "127.0.0.1", port), loop).result(
            TIMEOUT_S
        )
        yield answers
        loop.call_soon_threadsafe(server.close)
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
