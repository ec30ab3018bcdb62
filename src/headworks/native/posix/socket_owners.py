"""Searches the sockets of each process, because macOS shows its table of connections only to root."""

import sys
from contextlib import suppress
from typing import Any

lazy import psutil

assert sys.platform != "win32"

MAPPED = "::ffff:"  # Java connects to IPv4 addresses from IPv6 sockets
_client_pids: set[int] = set()  # searched first, since a client opens several connections


def owner_of(family: int, peer: tuple[str, int], local: tuple[str, int]) -> int | None:
    """The effective UID of the process that has the peer's socket."""
    pids = psutil.pids()
    _client_pids.intersection_update(pids)
    for pid in sorted(pids, key=lambda pid: (pid not in _client_pids, -pid)):
        with suppress(psutil.Error, OSError):
            process = psutil.Process(pid)
            if any(_connects(entry, peer, local) for entry in process.net_connections("tcp")):
                _client_pids.add(pid)
                return process.uids().effective
    return None


def _connects(entry: Any, source: tuple[str, int], destination: tuple[str, int]) -> bool:
    """Whether the entry is an established connection between these endpoints."""
    if entry.status != "ESTABLISHED":
        return False
    return _unmapped(entry.laddr) == _unmapped(source) and _unmapped(entry.raddr) == _unmapped(destination)


def _unmapped(endpoint: tuple[str, int]) -> tuple[str, int]:
    return endpoint[0].removeprefix(MAPPED), endpoint[1]
