"""Starts the resident process of `hw query` and `hw report` (`cli/resident/`) when one of them connects."""

import asyncio
import socket
import sys
from contextlib import suppress
from pathlib import Path

from headworks.client.query_socket import PATTERN, query_socket
from headworks.foundation import files
from headworks.home import Layout
from headworks.native import connections


async def serve_queries(home: Path) -> None:
    """Run until cancelled. Needs Linux. After a failure, the commands run by themselves."""
    try:
        for path in (home / Layout.CONSOLE_FOLDER).glob(PATTERN):
            files.remove(path)
        with connections.listen(str(query_socket(home))) as listener:
            while True:
                await _await_caller(listener)
                command = sys.executable, "-P", "-m", "headworks.cli.resident", str(home)
                process = await asyncio.create_subprocess_exec(*command, stdin=listener.fileno())
                await process.wait()
                _turn_away(listener)
    except OSError as error:
        print(f"cannot serve queries: {error}", file=sys.stderr, flush=True)


async def _await_caller(listener: socket.socket) -> None:
    loop, is_readable = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(listener, is_readable.set)
    try:
        await is_readable.wait()
    finally:
        loop.remove_reader(listener)


def _turn_away(listener: socket.socket) -> None:
    """Close the pending connections, which would start a broken process again and again."""
    listener.setblocking(False)
    with suppress(BlockingIOError):
        while True:
            listener.accept()[0].close()
