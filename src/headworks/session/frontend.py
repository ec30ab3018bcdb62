"""The socket protocol between a session and its terminal, and detection of a closed terminal.

Each line is one JSON object. From the front end:

    {"token", "folder", "columns", "colour"}   the first line: authentication and terminal settings
    {"do", "id"}                               a typed line; the ID is an idempotency key
    {"cancel": true}                           Ctrl-C
    {"names": true}                            requests completion candidates
    {"end": true}                              ends the session

To the front end:

    {"of", "by", "do", "out" or "err"}         a request's output
    {"of", "by", "over": code, "result"}       a request has finished
    {"names": […], "words": […], "plans": n}   the response to `names`
    {"bye": reason}                            a clean exit; a close without it is a crash and allows a restart

The front end counts as gone when its process exits, or when it disconnects and does not promptly reconnect.
"""

import asyncio
import hmac
import json
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from headworks.errors import Error
from headworks.host.process_exit import wait_for_exit
from headworks.native.connections import listen
from headworks.session.command import CommandContext
from headworks.session.state import SessionRequest

LINE_BYTES_MAX = 1 << 20
RECONNECT_TIMEOUT_S = 1.0  # time allowed for reconnecting
CONNECT_TIMEOUT_S = 60.0  # time allowed for the first connection
CLOSE_TIMEOUT_S = 0.2
UNREAD_BYTES_MAX = 8 << 20  # further output is dropped while this much is unread

Message = dict[str, Any]


class Frontend:
    """The session's end of the socket."""

    def __init__(self, context: CommandContext, token: str) -> None:
        self.ended: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self.submit: Callable[[str, str], SessionRequest]
        self.cancel: Callable[[], None]
        self.names: Callable[[], Awaitable[Message]]
        self._context, self._token = context, token
        self._writer: asyncio.StreamWriter | None = None
        self._client_tasks: set[asyncio.Task[Any]] = set()
        self._end_timer = asyncio.get_running_loop().call_later(
            CONNECT_TIMEOUT_S, self.announce_end, "no client connected"
        )
        self._watch_task: asyncio.Task[None] | None = None

    def watch(self, pid: int, start_ticks: int) -> None:
        """End the session when this process exits."""
        self._watch_task = asyncio.create_task(wait_for_exit(pid, start_ticks))
        self._watch_task.add_done_callback(lambda _: self.announce_end("the terminal was closed"))

    def announce_end(self, reason: str) -> None:
        """Request the end of the session. The first reason wins."""
        if not self.ended.done():
            self.ended.set_result(reason)

    async def listen(self, path: Path) -> asyncio.Server:
        """Accept connections from the front end."""
        return await asyncio.start_unix_server(self._serve, sock=listen(str(path)), limit=LINE_BYTES_MAX)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if task := asyncio.current_task():
            self._client_tasks.add(task)
            task.add_done_callback(self._client_tasks.discard)
        try:
            hello = json.loads(await reader.readline() or b"{}")
            if not hmac.compare_digest(str(hello.get("token")), self._token):
                writer.write(b'{"bye": "cannot let you in: this is the session of another terminal"}\n')
                return
            self._accept_client(hello, writer)
            while line := await reader.readline():
                await self._handle_message(json.loads(line))
        except ValueError, OSError, AttributeError:
            pass  # malformed message or lost connection
        finally:
            if self._writer is writer:
                self._writer = None
                self._end_timer = asyncio.get_running_loop().call_later(
                    RECONNECT_TIMEOUT_S, self.announce_end, "the terminal disconnected"
                )
            writer.close()

    def _accept_client(self, hello: Message, writer: asyncio.StreamWriter) -> None:
        self._end_timer.cancel()
        if self._writer is not None:
            self._writer.close()
        self._writer = writer
        self._context.folder = str(hello.get("folder") or "/")
        self._context.columns, self._context.colour = int(hello.get("columns") or 0), bool(hello.get("colour"))
        self.send({"hello": True})

    async def _handle_message(self, message: Message) -> None:
        if "do" in message:
            id = str(message["id"])
            try:
                request = self.submit(id, str(message["do"]))
            except Error as error:
                self.send({"of": id, "by": "front", "over": error.exit_code, "result": str(error)})
            else:
                if request.is_over:  # resent after a reconnection or crash
                    self.send_result(request)
        elif "cancel" in message:
            self.cancel()
        elif "names" in message:
            self.send(await self.names())
        elif "end" in message:
            self.announce_end("")

    def send(self, message: Message) -> None:
        """Send a message to the front end, if one is connected."""
        if self._writer is not None and self._writer.transport.get_write_buffer_size() < UNREAD_BYTES_MAX:
            self._writer.write(json.dumps(message).encode() + b"\n")

    def send_output(self, request: SessionRequest, stream: str, text: str) -> None:
        """Forward a request's output."""
        self.send({"of": request.id, "by": request.by, "do": request.do, stream: text})

    def send_result(self, request: SessionRequest) -> None:
        """Report that a request has finished."""
        code = request.code if request.code is not None else 1
        self.send({"of": request.id, "by": request.by, "over": code, "result": request.result})

    async def close(self, reason: str) -> None:
        """Send `bye`, close the connection, and wait briefly for its handlers to finish."""
        self.send({"bye": reason})
        if (writer := self._writer) is not None:
            with suppress(TimeoutError, OSError):
                async with asyncio.timeout(CLOSE_TIMEOUT_S):
                    await writer.drain()
            writer.close()
        if self._client_tasks:
            await asyncio.wait(self._client_tasks, timeout=CLOSE_TIMEOUT_S)
