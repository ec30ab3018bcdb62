"""CPU, memory, volumes and network adapters of Windows and macOS, from psutil.

Linux does not install psutil, and reports more detail through /proc and cgroups; see `host/machine/`.
"""

import ipaddress
import os
import socket
import sys
from collections.abc import Iterator
from pathlib import PurePath
from typing import NamedTuple

import psutil

__all__ = ["Adapter", "MountedVolume", "adapters", "available_bytes", "busy_s", "load_average", "volume_of", "volumes"]

MACOS_DATA_VOLUME = "/System/Volumes/Data"


class MountedVolume(NamedTuple):
    """A file system. Its path has forward slashes, as in `C:/`."""

    path: str
    kind: str = ""
    device: str = ""
    options: frozenset[str] = frozenset()


class Adapter(NamedTuple):
    """A network interface, with counters since boot."""

    name: str
    is_up: bool
    mac: str
    mtu: int
    addresses: list[str]
    packets: int
    errors: int
    dropped: int
    received_bytes: int
    sent_bytes: int


def busy_s() -> float:
    """The time that all CPUs together have been busy since boot."""
    times = psutil.cpu_times()
    return float(times.user + times.system + getattr(times, "nice", 0.0))


def load_average() -> float:
    """The load of the last minute. Windows has none, and reports 0."""
    if sys.platform == "win32":
        return 0.0
    else:
        return round(os.getloadavg()[0], 2)


def available_bytes() -> int:
    """The memory that can be allocated without swapping."""
    return int(psutil.virtual_memory().available)


def volumes() -> list[MountedVolume]:
    """The mounted file systems. On Windows, network drives are omitted, because listing them can hang."""
    return [
        MountedVolume(PurePath(row.mountpoint).as_posix(), row.fstype, row.device, frozenset(row.opts.split(",")))
        for row in psutil.disk_partitions(all=sys.platform != "win32")
    ]


def volume_of(path: str, mounted: list[MountedVolume]) -> MountedVolume:
    """The file system that holds a resolved, absolute path. Does not access the path."""
    by_path = {PurePath(volume.path): volume for volume in mounted}
    if data := by_path.get(PurePath(MACOS_DATA_VOLUME)):  # the root is read-only; /Users and others are firmlinks
        by_path[PurePath("/")] = data
    candidates = [PurePath(path), *PurePath(path).parents]
    return next(
        (by_path[parent] for parent in candidates if parent in by_path), MountedVolume(candidates[-1].as_posix())
    )


def adapters() -> Iterator[Adapter]:
    """The interfaces with an IPv4 address, except loopback. The system starts and stops the others by itself."""
    try:
        states = psutil.net_if_stats()
        counters = psutil.net_io_counters(pernic=True)
        assigned = psutil.net_if_addrs()
    except RuntimeError as error:  # how psutil reports a failed query on Windows
        raise OSError(str(error)) from error
    for name in sorted(states.keys() & counters.keys() & assigned.keys()):
        addresses = [
            ipaddress.IPv4Interface(f"{row.address}/{row.netmask or 32}")
            for row in assigned[name]
            if row.family == socket.AF_INET
        ]
        if all(address.ip.is_loopback for address in addresses):
            continue
        counts = counters[name]
        errors = counts.errin + counts.errout
        dropped = counts.dropin + counts.dropout
        yield Adapter(
            name,
            is_up=states[name].isup,
            mac=next((row.address for row in assigned[name] if row.family == psutil.AF_LINK), ""),
            mtu=states[name].mtu,
            addresses=list(map(str, addresses)),
            packets=counts.packets_recv + counts.packets_sent + errors + dropped,
            errors=errors,
            dropped=dropped,
            received_bytes=counts.bytes_recv,
            sent_bytes=counts.bytes_sent,
        )
