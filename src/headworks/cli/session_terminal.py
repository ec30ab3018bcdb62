"""The front end of `hw session`: reads lines from the prompt, the arguments or stdin, and prints their output.

Read next: `session_connection.py`, `session_prompt.py`.
"""

import asyncio
import os
import signal
import sys
import threading
from collections.abc import AsyncIterator, Sequence
from typing import Any

from headworks.cli.context import CliContext
from headworks.cli.session_connection import SessionConnection
from headworks.errors import Refused, Unavailable
from headworks.exit_codes import Exit
lazy from headworks.cli.session_prompt import prompt

STDIN_LINE_CHARS_MAX = 64 * 1024


def run(cli: CliContext, lines: Sequence[str], for_s: float | None) -> int:
    """Run `hw session`: prompt on a terminal, otherwise execute `lines` or stdin line by line."""
    code = asyncio.run(_run(cli, lines, for_s))
    sys.stdout.flush()
    sys.stderr.flush()
    return code


async def _run(cli: CliContext, lines: Sequence[str], for_s: float | None) -> int:
    connection = SessionConnection(
        cli.client(), lambda message: _print(cli, message), lambda text: cli.message(text, "dim")
    )
    await connection.open()
    loop = asyncio.get_running_loop()
    loop.add_signal_handler(signal.SIGTERM, connection.ended.cancel)
    try:
        if not lines and for_s is None and sys.stdin.isatty() and sys.stdout.isatty():
            return await prompt(cli, connection)
        loop.add_signal_handler(signal.SIGINT, connection.ended.cancel)
        code = await _batch(connection, lines, for_s)
        if connection.ended.cancelled():
            return Exit.INTERRUPTED
        if connection.ended.done():
            raise Unavailable(f"cannot continue: the session has ended ({connection.ended.result()})")
        return code
    finally:
        await connection.end()


async def _batch(connection: SessionConnection, lines: Sequence[str], for_s: float | None) -> int:
    """Execute all lines, and return the exit status of the first that failed."""
    codes = [0]
    source = _iterate_lines(lines) if lines or for_s is not None else _stdin_lines(connection.ended)
    async for text in source:
        if text.strip() in ("exit", "quit"):
            break
        if text.strip() and not text.lstrip().startswith("#"):
            result = asyncio.ensure_future(connection.do(text))
            await asyncio.wait({result, _any(connection.ended)}, return_when=asyncio.FIRST_COMPLETED)
            codes.append(result.result() if result.done() else Exit.UNREACHABLE)
        if connection.ended.done():
            break
    if for_s is not None:
        await asyncio.wait([connection.ended], timeout=for_s)
    return next((code for code in codes if code), 0)


def _any(future: asyncio.Future[Any]) -> asyncio.Future[Any]:
    return future


async def _iterate_lines(lines: Sequence[str]) -> AsyncIterator[str]:
    for text in lines:
        yield text


async def _stdin_lines(ended: asyncio.Future[str]) -> AsyncIterator[str]:
    """The lines of stdin. A daemon thread reads them, because a read may block forever."""
    loop, queue = asyncio.get_running_loop(), asyncio.Queue[str]()
    consumed = threading.Semaphore(0)

    def read() -> None:
        while text := sys.stdin.readline(STDIN_LINE_CHARS_MAX + 1):
            loop.call_soon_threadsafe(queue.put_nowait, text)
            consumed.acquire()  # backpressure: stdin may be endless
        loop.call_soon_threadsafe(queue.put_nowait, "")

    threading.Thread(target=read, daemon=True).start()
    while True:
        next_line = asyncio.ensure_future(queue.get())
        await asyncio.wait([next_line, ended], return_when=asyncio.FIRST_COMPLETED)
        if not next_line.done() or not (text := next_line.result()):
            next_line.cancel()
            return
        if len(text) > STDIN_LINE_CHARS_MAX:
            message = f"cannot read stdin: a line is longer than {STDIN_LINE_CHARS_MAX} characters"
            raise Refused(message, hint="write one command per line")
        yield text
        consumed.release()


def _print(cli: CliContext, message: dict[str, Any]) -> None:
    """Print the output of a request. On a terminal, output from timers and triggers is labelled with its origin."""
    if message["by"] != "front" and os.isatty(sys.stdout.fileno()):
        display = cli.display()
        sys.stdout.write(display.paint(f"{message['by']}: {message['do']}", "dim") + "\n")
    stream = sys.stdout if "out" in message else sys.stderr
    stream.write(message.get("out") or message.get("err") or "")
    stream.flush()
