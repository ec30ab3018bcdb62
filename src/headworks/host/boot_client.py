"""The asyncio client for the boot process, used by the system process.

    boot = await BootClient.connect(home)
    reply = await boot.call("spawn", run="main/web.1#12", dir=…, argv=[…], env={…})
    async for event in boot.events(after=reply_seq): …
    await boot.close()

Requests may be concurrent. Events use a separate connection, so a slow event consumer does not delay replies. If boot
is down, every request raises `Unavailable`; reconnect, call `list`, and continue.

Read next: `boot_process` (installing and starting boot), `boot_client_blocking`, `boot_protocol`.
"""

import asyncio
import json
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from headworks import errors
from headworks.host.boot_protocol import FRAME_BYTES_MAX, encode, frame_request, open_connection, result_of, unreachable
from headworks.native.connections import CONNECT_BLOCKS

REPLY_BYTES_MAX = 64 << 20
SPECS_PER_FRAME_MAX = 50  # boot serves other clients between frames
RESPONSE_TIMEOUT_S = 60.0


async def _open(home: str | Path) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    if CONNECT_BLOCKS:
        connection = await asyncio.to_thread(open_connection, home, RESPONSE_TIMEOUT_S)
    else:
        connection = open_connection(home, RESPONSE_TIMEOUT_S)
    return await asyncio.open_connection(sock=connection, limit=REPLY_BYTES_MAX)


def _encode(value: Any) -> bytes:
    """Encode as JSON. Only the slower `json` module supports the rare arguments and paths that are not UTF-8."""
    try:
        return msgspec.json.encode(value)
    except UnicodeEncodeError:
        return json.dumps(value).encode()


def _decode(text: bytes) -> Any:
    """Decode JSON, falling back to `json` for strings that are not valid UTF-8."""
    try:
        return msgspec.json.decode(text)
    except msgspec.DecodeError:
        return json.loads(text)


class BootClient:
    """A connection to the boot process."""

    def __init__(self, home: str | Path, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._home = home
        self._reader, self._writer = reader, writer
        self._pending: dict[int, asyncio.Future[dict[str, Any]]] = {}
        self._request_id = 0
        self._listeners: set[asyncio.StreamWriter] = set()
        self._disconnect_error: errors.Unavailable | None = None
        self._task = asyncio.create_task(self._read(), name="boot client")

    @classmethod
    async def connect(cls, home: str | Path) -> BootClient:
        return cls(home, *await _open(home))

    async def call(self, op: str, **fields: Any) -> dict[str, Any]:
        """Send a request and return the fields of the reply, or raise the error that boot returned."""
        self._request_id += 1
        number = self._request_id
        frame = frame_request(_encode({"id": number, "op": op, **fields}))
        if self._disconnect_error:
            raise self._disconnect_error
        future = self._pending[number] = asyncio.get_running_loop().create_future()
        try:
            self._writer.write(frame)
            async with asyncio.timeout(RESPONSE_TIMEOUT_S):
                await self._writer.drain()
                reply = await future
        except OSError as problem:  # a TimeoutError has no message
            raise unreachable(self._home, str(problem) or f"no response within {RESPONSE_TIMEOUT_S:g} s") from None
        finally:
            self._pending.pop(number, None)
        return result_of(reply)

    async def spawn_many(self, specs: Sequence[Mapping[str, Any]]) -> list[dict[str, Any] | errors.Error]:
        """Start runs in batches. Returns a reply or an error for each spec, in order."""
        results: list[dict[str, Any] | errors.Error] = []
        batch: list[msgspec.Raw] = []
        size_bytes = 0
        for spec in [*map(_encode, specs), None]:
            spec_bytes = len(spec or b"") + 1
            full = len(batch) == SPECS_PER_FRAME_MAX or size_bytes + spec_bytes > FRAME_BYTES_MAX * 3 // 4
            if batch and (spec is None or full):
                reply = await self.call("spawn_many", specs=batch)
                for result in reply["results"]:
                    ok = result.pop("ok")
                    results.append(result if ok else errors.from_dict(result["error"]))
                batch, size_bytes = [], 0
            if spec is not None:
                batch.append(msgspec.Raw(spec))
                size_bytes += spec_bytes
        return results

    async def events(self, after: int = 0) -> AsyncIterator[dict[str, Any]]:
        """Yield the retained events with a sequence number above `after`, then new events indefinitely.

        Boot retains the latest event of each kind for each run, until the run is forgotten. Sequence numbers are
        monotonic, even across restarts of boot.
        """
        reader, writer = await _open(self._home)
        self._listeners.add(writer)
        try:
            writer.write(encode(0, "subscribe", {"after": after}))
            while (line := await reader.readline()).endswith(b"\n"):  # a killed boot may leave a partial line
                message = _decode(line)
                if "event" in message:
                    yield message
                else:
                    result_of(message)  # raises if boot rejected the subscription
            raise unreachable(self._home, "connection closed")
        except OSError as problem:
            raise unreachable(self._home, problem) from None
        finally:
            self._listeners.discard(writer)
            writer.close()

    async def close(self) -> None:
        """Close the connection. Runs are not affected."""
        self._task.cancel()
        for writer in (self._writer, *self._listeners):
            writer.transport.abort()  # `close` would block until a suspended boot reads the buffered data
        await asyncio.wait([self._task])  # unlike `await self._task`, this raises only if the caller is cancelled
        with suppress(OSError):
            await self._writer.wait_closed()

    async def _read(self) -> None:
        problem: object = "connection closed"
        try:
            while (line := await self._reader.readline()).endswith(b"\n"):
                message = _decode(line)
                future = self._pending.get(message.get("id") or 0)
                if future and not future.done():
                    future.set_result(message)
                elif message.get("id") is None and not message.get("ok", True):
                    problem = message["error"]["message"]
        except (OSError, ValueError) as error:
            problem = error
        finally:  # fail pending requests, also after `close`
            self._disconnect_error = unreachable(self._home, problem)
            for future in self._pending.values():
                if not future.done():
                    future.set_exception(self._disconnect_error)
                    future.exception()  # mark as retrieved: a caller whose send failed never awaits it
