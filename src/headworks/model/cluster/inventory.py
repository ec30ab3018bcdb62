"""The hardware, operating system and capabilities of a node, as shown by `hw node show`."""

from msgspec import Struct


class Capability(Struct, frozen=True):
    """Whether a node supports a feature that units may require, and otherwise the reason and the remedy."""

    available: bool
    reason: str = ""
    hint: str = ""


class InventoryDisk(Struct, frozen=True):
    """A block device. `type` is that of lsblk, such as `disk`, `part` or `lvm`."""

    name: str
    type: str
    size_bytes: int
    model: str
    filesystem: str
    mountpoint: str


class InventoryInterface(Struct, frozen=True):
    """A network interface, with its addresses in CIDR notation."""

    name: str
    state: str
    mac: str
    mtu: int
    addresses: list[str]


class Inventory(Struct, frozen=True):
    """One node. `cpus` counts those that the platform may use; `warnings` explains missing parts."""

    name: str
    hostname: str
    version: str
    os: str
    kernel: str
    architecture: str
    cpus: int
    cpu_model: str
    memory_bytes: int
    disks: list[InventoryDisk]
    interfaces: list[InventoryInterface]
    capabilities: dict[str, Capability]
    warnings: list[str]
