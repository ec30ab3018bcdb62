"""The terminal's connection to its session: sends input lines and receives their output.

The session is a separate process. If it crashes, the connection has it restarted and resends the pending requests.
Requests are deduplicated by ID, so nothing runs twice. For the protocol, see `headworks/session/frontend.py`.
"""

# ruff: noqa: TID251 (needs Linux)

import asyncio
import json
import os
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from headworks.cli.context import terminal_width, wants_colour
from headworks.client import Client
from headworks.client.calls import connect
from headworks.client.responses import Opened
from headworks.client.waiting import retry_unavailable
from headworks.config.reading.applied_from import current_directory
from headworks.errors import Error, Unavailable
from headworks.host.processes import stat

START_TIMEOUT_S = 60.0
RETRY_INTERVAL_S = 1.0
CLOSE_TIMEOUT_S = 3.0
NAMES_TIMEOUT_S = 5.0
MESSAGE_BYTES_MAX = 16 << 20

Message = dict[str, Any]


class SessionConnection:
    """One session, for the lifetime of this process. `on_message` is called with each output message."""

    def __init__(self, client: Client, on_message: Callable[[Message], None], report: Callable[[str], None]) -> None:
        self.id = ""
        self.ended: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self._client, self._on_message, self._report = client, on_message, report
        self._token, self._directory = "", current_directory()
        self._pending: dict[str, tuple[str, asyncio.Future[int]]] = {}  # by ID: input line and exit status
        self._request_id = 0
        self._names: asyncio.Future[Message] | None = None
        self._writer: asyncio.StreamWriter
        self._read_task: asyncio.Task[None]

    async def open(self) -> None:
        """Start a session and connect to it."""
        reader = await self._connect()
        self._read_task = asyncio.create_task(self._read(reader))

    async def _connect(self) -> asyncio.StreamReader:
        """Request the session until it accepts a connection. Just after a crash, we may be given the dying process."""
        deadline = time.monotonic() + START_TIMEOUT_S
        while True:
            opened = await asyncio.to_thread(self._request_session) if self.id else self._request_session()
            self.id, self._token = opened["id"], opened["token"]
            retry_at = time.monotonic() + RETRY_INTERVAL_S
            while time.monotonic() < retry_at:
                with suppress(Error, OSError):
                    return await self._handshake(opened["socket"])
                await asyncio.sleep(0.02)
            if retry_at > deadline:
                log = Path(opened["socket"]).with_name("log")
                raise Unavailable(f"cannot reach the session {self.id}: it is not responding", hint=f"see {log}")

    def _request_session(self) -> Opened:
        """Start a session, or restart ours. Harmless if it is already running."""
        body: Message = {"pid": os.getpid(), "start": stat(os.getpid()).start_ticks, "terminal": _terminal()}
        if self.id:
            body.update(id=self.id, token=self._token)
        return retry_unavailable(
            self._client, lambda: self._client.fetch(Opened, "POST", "/v1/sessions", body, timeout_s=START_TIMEOUT_S)
        )

    async def _handshake(self, path: str) -> asyncio.StreamReader:
        reader, writer = await asyncio.open_unix_connection(sock=connect(path, 5.0), limit=MESSAGE_BYTES_MAX)
        colour = wants_colour(sys.stdout)
        hello = {
            "token": self._token,
            "folder": self._directory,
            "columns": terminal_width(sys.stdout),
            "colour": colour,
        }
        writer.write(json.dumps(hello).encode() + b"\n")
        if not await reader.readline():  # it was shutting down
            writer.close()
            raise Unavailable("cannot reach the session: connection closed")
        self._writer = writer
        for id, (text, _) in self._pending.items():
            self._send({"do": text, "id": id})
        return reader

    def _send(self, message: Message) -> None:
        self._writer.write(json.dumps(message).encode() + b"\n")

    async def _read(self, reader: asyncio.StreamReader) -> None:
        """Receive messages until the session sends `bye`, and reconnect if it crashes."""
        reason = ""
        try:
            while not self.ended.done():
                try:
                    data = await reader.readline()
                except OSError:
                    data = b""
                if data:
                    self._receive(json.loads(data))
                    continue
                self._report(f"session {self.id} crashed and is restarting")
                reader = await self._connect()
                self._report("session restored with its timers and triggers")
        except Error as error:
            reason = str(error)
        finally:
            if not self.ended.done():
                self.ended.set_result(reason)
            for _, result in self._pending.values():
                if not result.done():
                    result.set_result(Unavailable.exit_code)

    def _receive(self, message: Message) -> None:
        if "bye" in message:
            self.ended.set_result(message["bye"])
        elif "over" in message:
            _, result = self._pending.pop(message["of"], ("", None))
            if result is not None and not result.done():
                result.set_result(message["over"])
        elif "names" in message:
            if self._names is not None and not self._names.done():
                self._names.set_result(message)
        elif "of" in message:
            self._on_message(message)

    async def do(self, text: str) -> int:
        """Execute a line and return its exit status."""
        self._request_id, text = self._request_id + 1, text.strip()
        id, result = f"{self.id}-{self._request_id}", asyncio.get_running_loop().create_future()
        self._pending[id] = (text, result)
        self._send({"do": text, "id": id})
        return int(await result)

    def cancel(self) -> None:
        """Cancel the latest request."""
        self._send({"cancel": True})

    async def names(self) -> Message:
        """The candidates for completion; empty if the session is busy."""
        self._names = asyncio.get_running_loop().create_future()
        self._send({"names": True})
        try:
            async with asyncio.timeout(NAMES_TIMEOUT_S):
                return await self._names
        except TimeoutError:
            return {"names": [], "words": []}

    async def end(self) -> None:
        """End the session, with its timers and triggers."""
        if not self.ended.done():
            self._send({"end": True})
            await asyncio.wait([self.ended], timeout=CLOSE_TIMEOUT_S)
        self._read_task.cancel()


def _terminal() -> str:
    for stream in (sys.stdin, sys.stdout, sys.stderr):
        with suppress(OSError, ValueError):
            return os.ttyname(stream.fileno())
    return ""
