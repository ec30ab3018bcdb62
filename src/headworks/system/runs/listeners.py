"""Manages the listening sockets that units inherit. Boot holds them, so a port stays open during a restart.

This process keeps a duplicate of each and hands it to a new boot process, so a listener and its pending connections are
lost only if both die at once.

A unit whose address changes temporarily has two sockets, because instances that have not been replaced still serve the
old one. Boot holds the second under a separate name, so the change can be reverted, and a socket file exists as long as
it is served.

Unused sockets are closed after a run exits (`ended`), and when their unit is removed, moves to another node or no
longer declares them (`close_unwanted`).
"""

import asyncio
import hashlib
import os
import socket
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from headworks.errors import Conflict, Error
from headworks.home import Layout
from headworks.host.boot_client import BootClient
from headworks.host.boot_client_blocking import return_listener, take_listener
from headworks.host.port_owners import holder_of, holders
from headworks.model.specs import UnitSpec
from headworks.names import instance_of, unit_of
from headworks.system.boot.messages import PLATFORM_PREFIX

GIVEN_UP_S, GIVEN_UP_TRIES = 0.05, 60


class Listeners:
    """Duplicates of boot's sockets, by their names in boot."""

    def __init__(self, home: str) -> None:
        self._home = home
        self._held: dict[str, socket.socket] = {}
        self._addresses: dict[str, str] = {}  # as configured, or as boot reports them
        self._sockets_by_run: dict[str, tuple[str, ...]] = {}  # by run: the sockets that it has or is about to inherit
        self._lock = asyncio.Lock()

    async def boot_seen(self, boot: BootClient, alive: set[str]) -> None:
        """After connecting, send boot the sockets that it lacks, and duplicate those that this process lacks."""
        for name in list(self._held):
            if held := self._held.get(name):  # a start still using the old connection may have closed it
                with suppress(Error, OSError), held.dup() as duplicate:
                    await asyncio.to_thread(return_listener, self._home, name, duplicate)
        with suppress(Error):
            for name, address in (await boot.call("list"))["listeners"].items():
                if name not in self._held and not name.startswith(PLATFORM_PREFIX):
                    self._held[name] = await asyncio.to_thread(take_listener, self._home, name)
                    self._addresses[name] = address

    async def listen(self, boot: BootClient, run: str, addresses: Mapping[str, str]) -> dict[str, str]:
        """Have boot listen on the addresses that a run inherits, and return boot's names for the sockets.

        Raises Conflict if another process listens on one of them.
        """
        boot_names: dict[str, str] = {}
        async with self._lock:
            for earlier_run in [key for key in self._sockets_by_run if instance_of(key) == instance_of(run)]:
                del self._sockets_by_run[earlier_run]
            for name, address in addresses.items():
                matches = (key for key in self._names(name) if _same(self._addresses[key], address))
                boot_names[name] = next(matches, "") or await self._listen(boot, name, address)
                self._sockets_by_run[run] = tuple(boot_names.values())
        return boot_names

    def _names(self, name: str) -> list[str]:
        """Return boot's names for a configured socket."""
        unit, _, short = name.rpartition("/")
        return [
            boot_name
            for boot_name in self._held
            if boot_name == name or (boot_name.startswith(f"{unit}/") and boot_name.endswith(f"/{short}"))
        ]

    async def _listen(self, boot: BootClient, name: str, address: str) -> str:
        for boot_name in await self._unused(name):
            await self._close(boot, boot_name)
        digest = hashlib.blake2b(address.encode(), digest_size=4).hexdigest()
        unit, _, short = name.rpartition("/")
        boot_name = (
            f"{unit}/{digest}/{short}" if name in self._held else name
        )  # programs see only the part after the last `/`
        reply = await self._bind(boot, boot_name, address)
        if not _same(str(reply.get("address")), address):  # boot had bound the name to another address
            await boot.call("unlisten", name=boot_name)
            await boot.call("listen", name=boot_name, address=address)
        self._held[boot_name] = await asyncio.to_thread(take_listener, self._home, boot_name)
        self._addresses[boot_name] = address
        return boot_name

    async def ended(self, boot: BootClient, runs: Iterable[str]) -> None:
        """Close old addresses that only these runs still served. A stopped unit keeps its port."""
        for run in runs:
            self._sockets_by_run.pop(run, None)
        units = {unit_of(run) for run in runs} if self._held else ()
        sockets = {
            (unit, boot_name.rpartition("/")[2])
            for unit in units
            for boot_name in self._held
            if boot_name.startswith(f"{unit}/")
        }
        for name in map("/".join, sockets):
            if len(self._names(name)) > 1:
                async with self._lock:
                    unused = await self._unused(name)
                    for boot_name in unused if len(unused) < len(self._names(name)) else ():
                        await self._close(boot, boot_name)

    def unwanted(self, units: Mapping[str, UnitSpec]) -> set[str]:
        """Return the sockets that are still held although no unit on this node declares them."""
        names = set()
        for boot_name in self._held:
            name, short = "/".join(boot_name.split("/")[:2]), boot_name.rpartition("/")[2]
            unit = units.get(name)
            if unit is None or short not in unit.listen or unit.here == ():
                names.add(f"{name}/{short}")
        return names

    async def close_unwanted(self, boot: BootClient, units: Mapping[str, UnitSpec]) -> None:
        """Close the unwanted sockets that no run uses. Otherwise clients would hang, and the port would stay taken."""
        if self.unwanted(units):
            async with self._lock:
                for name in self.unwanted(units):
                    for boot_name in await self._unused(name):
                        await self._close(boot, boot_name)

    async def _bind(self, boot: BootClient, name: str, address: str) -> Mapping[str, Any]:
        """Have boot bind an address, retrying while our own nginx holds the port.

        nginx forwards a port to another node until it notices that the service has moved here
        (`system/cluster/ports/published_ports.py`).
        """
        port = address.rpartition(":")[2]
        tries = GIVEN_UP_TRIES if Path(self._home, Layout.NGINX_FOLDER, "pid").exists() else 0
        while True:
            try:
                return await boot.call("listen", name=name, address=address)
            except Conflict as error:
                holder = await asyncio.to_thread(holder_of, int(port)) if port.isdecimal() else ""
                if not tries or (holder and "(nginx)" not in holder):
                    if holder:
                        text = f"{error.message} by {holder}"
                        raise Conflict(text, hint="stop that process, or choose another address") from error
                    raise
                tries -= 1
                await asyncio.sleep(GIVEN_UP_S)

    async def _unused(self, name: str) -> list[str]:
        """Return the sockets that no run has or is about to inherit."""
        in_use = {boot_name for names in self._sockets_by_run.values() for boot_name in names}
        candidates = [boot_name for boot_name in self._names(name) if boot_name not in in_use]
        boot = Path(self._home, Layout.BOOT_PID).read_text().split()[0]
        keepers = {os.getpid(), int(boot)}
        inodes = {boot_name: os.fstat(self._held[boot_name].fileno()).st_ino for boot_name in candidates}
        used = await asyncio.to_thread(holders, set(inodes.values()), keepers)
        return [boot_name for boot_name, inode in inodes.items() if inode not in used]

    async def _close(self, boot: BootClient, boot_name: str) -> None:
        self._held.pop(boot_name).close()
        del self._addresses[boot_name]
        await boot.call("unlisten", name=boot_name)


def _same(bound: str, requested: str) -> bool:
    return bound == requested or (requested.endswith(":0") and bound.rpartition(":")[0] == requested.rpartition(":")[0])
