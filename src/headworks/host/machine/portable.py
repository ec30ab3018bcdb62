"""The readings and the inventory of Windows and macOS, which have no /proc."""

from collections.abc import Callable
from contextlib import suppress
from typing import Any, NoReturn

from headworks.errors import Unavailable
from headworks.foundation.procfs import Mount
from headworks.model.cluster.inventory import InventoryDisk, InventoryInterface
from headworks.model.health.machine_readings import Memory, NetworkInterface, Processors
from headworks.native import SYSTEM_NAME, machine_usage
from headworks.native.files import file_system_status
from headworks.native.machine import cpu_count, memory_bytes


def readers() -> dict[str, Callable[[], Any]]:
    """A function for each field of `Machine`, except the file systems."""
    return {
        "processors": lambda: Processors(machine_usage.busy_s(), cpu_count(), machine_usage.load_average()),
        "memory": lambda: Memory(memory_bytes(), machine_usage.available_bytes()),
        "pressure": _not_measured,
        "files": _not_measured,
        "processes": _not_measured,
        "links": _links,
    }


def _not_measured() -> NoReturn:
    raise Unavailable(f"not measured on {SYSTEM_NAME}")


def _links() -> tuple[NetworkInterface, ...]:
    return tuple(
        NetworkInterface(
            link.name, link.is_up, link.packets, link.errors, link.dropped, link.received_bytes, link.sent_bytes
        )
        for link in machine_usage.adapters()
    )


def mount_finder() -> Callable[[str], Mount]:
    """A function that returns the current mount of a resolved path."""
    mounted = machine_usage.volumes()

    def find(path: str) -> Mount:
        volume = machine_usage.volume_of(path, mounted)
        return Mount(volume.path, volume.kind, volume.device, "", "/", volume.options, volume.options)

    return find


def disks() -> list[InventoryDisk]:
    """The volumes on local devices."""
    listed = []
    for volume in machine_usage.volumes():
        if volume.device.startswith("/dev/") or volume.options & {"fixed", "removable"}:
            with suppress(OSError):  # a drive without a medium
                status = file_system_status(volume.path)
                size_bytes = status.f_blocks * status.f_frsize
                listed.append(InventoryDisk(volume.device, "part", size_bytes, "", volume.kind, volume.path))
    return listed


def interfaces() -> list[InventoryInterface]:
    """The network interfaces with their IPv4 addresses."""
    return [
        InventoryInterface(link.name, "up" if link.is_up else "down", link.mac, link.mtu, link.addresses)
        for link in machine_usage.adapters()
    ]
