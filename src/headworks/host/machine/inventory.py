"""Collects this machine's inventory with lscpu, lsblk and ip. A failing tool leaves its part empty, with a warning."""

import json
import os
import platform
import re
import socket
import subprocess
from collections.abc import Callable

import headworks
from headworks.model.cluster.inventory import Capability, Inventory, InventoryDisk, InventoryInterface
from headworks.native import IS_LINUX
from headworks.native.machine import cpu_count, memory_bytes

if not IS_LINUX:
    from headworks.host.machine import portable

TIMEOUT_S = 8
DEVICES_MAX = 500


def read_inventory(node: str, capabilities: dict[str, Capability]) -> Inventory:
    """Describe this machine. Outside a cluster, `node` is empty and the hostname stands in for it."""
    uname, warnings = platform.uname(), list[str]()

    def collect[T](subject: str, read: Callable[[], list[T]]) -> list[T]:
        try:
            items = read()
        except (OSError, subprocess.SubprocessError, ValueError, KeyError) as error:
            warnings.append(f"cannot read the {subject}: {error}")
            return []
        if len(items) > DEVICES_MAX:
            warnings.append(f"showing {DEVICES_MAX} of {len(items)} {subject}")
        return items[:DEVICES_MAX]

    return Inventory(
        name=node or socket.gethostname(),
        hostname=socket.gethostname(),
        version=headworks.__version__,
        os="".join(collect("OS release", _os_release)),
        kernel=uname.release,
        architecture=uname.machine,
        cpus=cpu_count(),
        cpu_model=", ".join(collect("CPU model", _cpu_models)),
        memory_bytes=memory_bytes(),
        disks=collect("disks", _disks if IS_LINUX else portable.disks),
        interfaces=collect("network interfaces", _interfaces if IS_LINUX else portable.interfaces),
        capabilities=capabilities,
        warnings=warnings,
    )


def _os_release() -> list[str]:
    return [platform.freedesktop_os_release()["PRETTY_NAME"] if IS_LINUX else platform.platform(terse=True)]


def _cpu_models() -> list[str]:
    return re.findall(r"(?m)^ *Model name: +(.+)", _output("lscpu")) if IS_LINUX else [platform.processor()]


def _disks() -> list[InventoryDisk]:
    output = _output("lsblk", "--json", "--list", "--bytes", "--output=NAME,TYPE,SIZE,MODEL,FSTYPE,MOUNTPOINT")
    disks = (
        InventoryDisk(
            device["name"],
            device["type"],
            int(device["size"] or 0),
            *((device[column] or "").strip() for column in ("model", "fstype", "mountpoint")),
        )
        for device in (json.loads(output)["blockdevices"] if output else ())
    )
    return [disk for disk in dict.fromkeys(disks) if disk.size_bytes]  # lsblk repeats an array for each member


def _interfaces() -> list[InventoryInterface]:
    return [
        InventoryInterface(
            link["ifname"],
            link["operstate"].lower(),
            link.get("address", ""),
            link["mtu"],
            [f"{address['local']}/{address['prefixlen']}" for address in link.get("addr_info", ())],
        )
        for link in json.loads(_output("ip", "-json", "address"))
        if "LOOPBACK" not in link["flags"]
    ]


def _output(*command: str) -> str:
    environment = {"PATH": f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin", "LC_ALL": "C.UTF-8"}
    result = subprocess.run(command, env=environment, capture_output=True, check=True, timeout=TIMEOUT_S)
    return result.stdout.decode(errors="replace")
