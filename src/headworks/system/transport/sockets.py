"""The listening sockets on which users and units reach the system process.

They open before the first unit starts and survive restarts of the system process, because boot holds a duplicate of
each. A request that arrives during a restart waits in the listen queue for the next process. Outside Linux, boot holds
no sockets, so connections are refused during a restart and clients retry.

Boot indexes each socket by the inode number of its file, which the kernel cannot reuse while the duplicate is open. A
socket whose file was removed or replaced is therefore never adopted.

Created by `assemble.py` and served by `server.py`.
"""

import asyncio
import os
import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from headworks.errors import Error
from headworks.foundation import files
from headworks.host.boot_client import BootClient
from headworks.host.boot_client_blocking import return_listener, send_request, take_listener
from headworks.host.process_log import log
from headworks.native import IS_LINUX
from headworks.native.accounts import real_uid
from headworks.native.connections import listen
from headworks.system.boot.messages import API_SOCKET
from headworks.system.runs.spawn_request import Installation

BOOT_S = 5.0  # if boot does not respond in this time, assume that it holds no sockets
POLL_INTERVAL_S = 15.0


class ApiSocket(NamedTuple):
    """A listening socket and its file."""

    path: Path
    sock: socket.socket
    mode: int

    @property
    def name(self) -> str:
        """The name under which boot holds the socket."""
        return f"{API_SOCKET}{self.path.stat().st_ino}"


class ApiSockets:
    """All sockets of this system process."""

    def __init__(self, installation: Installation) -> None:
        self._home = installation.home
        held = self._held_by_boot() if IS_LINUX else set()
        self.open = [_open(self._home, Path(installation.socket), 0o600, held)]
        path = Path(installation.open_socket)  # for containers and, under root, for units with their own user
        path.parent.mkdir(mode=0o711, exist_ok=True)
        self.open.append(_open(self._home, path, 0o666 if real_uid() == 0 else 0o600, held))
        self._lost = held - {api_socket.name for api_socket in self.open}  # their files were removed or replaced

    def _held_by_boot(self) -> set[str]:
        """Return the names of the sockets that boot holds from an earlier system process."""
        with suppress(Error):
            return {
                name
                for name in send_request(self._home, "list", timeout_s=BOOT_S)["listeners"]
                if name.startswith(API_SOCKET)
            }
        return set()

    async def boot_seen(self, boot: BootClient, alive: set[str]) -> None:
        """Hand duplicates of the sockets to boot after connecting to it."""
        with suppress(Error, OSError):  # on failure, connections are refused during a restart
            if not IS_LINUX or not (await boot.call("hello")).get("cloexec"):
                return  # the portable boot, or an older one whose units would inherit them
            for api_socket in self.open:
                with api_socket.sock.dup() as duplicate:
                    await asyncio.to_thread(return_listener, self._home, api_socket.name, duplicate)
            while self._lost:
                await boot.call("unlisten", name=self._lost.pop())

    async def restore_files(
        self, serve: Callable[[socket.socket], Awaitable[None]], every_s: float = POLL_INTERVAL_S
    ) -> None:
        """Recreate a socket whenever its file is removed, for example by a temporary file cleaner.

        Boot receives the duplicate only on the next connection to it. Failing that, the next process opens a new
        socket.
        """
        while True:
            await asyncio.sleep(every_s)
            for index, (path, _, mode) in enumerate(self.open):
                if not os.path.lexists(path):
                    with suppress(OSError):  # for example, the home is gone; boot then stops the platform
                        self.open[index] = ApiSocket(path, listen(str(path), mode), mode)
                        await serve(self.open[index].sock)
                        log(f"{path} was removed; recreating it")

    def close(self) -> None:
        """Close the sockets. Their files remain for the next process, unless the platform is shutting down."""
        for api_socket in self.open:
            api_socket.sock.close()
        with suppress(Error):  # without boot, there is no next process
            if not send_request(self._home, "hello", timeout_s=BOOT_S)["closing"]:
                return
        for api_socket in self.open:
            files.remove(api_socket.path)


def _open(home: str, path: Path, mode: int, held: set[str]) -> ApiSocket:
    """Adopt the socket that boot holds for this file, or open a new one."""
    with suppress(Error, OSError):
        name = f"{API_SOCKET}{path.stat().st_ino}"
        if name in held:
            sock = take_listener(home, name)
            sock.setblocking(False)
            return ApiSocket(path, sock, mode)
    return ApiSocket(path, listen(str(path), mode), mode)
