"""Snapshots of the machine's resource usage, as reported by the kernel and read by `host/machine/`.

Counters such as CPU time stay cumulative, and `core/health/` compares two readings. Anything that cannot be read is
listed in `Machine.unreadable` with the reason.
"""

import msgspec


class Processors(msgspec.Struct, frozen=True):
    """CPU time. `count` is the number of CPUs available to the platform, which may be fractional in a container."""

    busy_s: float
    count: float
    load: float = 0.0  # the one-minute load average
    limited: bool = False  # by a cgroup
    of_machine: int = 0  # all CPUs, because `load` covers the whole machine even in a container


class Memory(msgspec.Struct, frozen=True):
    """`available_bytes` can be allocated without swapping."""

    size_bytes: int
    available_bytes: int
    limited: bool = False  # by a cgroup


class Pressure(msgspec.Struct, frozen=True):
    """Pressure stall times: how long some tasks, or all at once, have waited for a resource."""

    some_s: float
    full_s: float


class LimitedResource(msgspec.Struct, frozen=True):
    """A countable resource such as open files or processes. `owner` is the scope of the limit."""

    used: int
    limit: int
    owner: str = "the machine"


class FileSystem(msgspec.Struct, frozen=True):
    """A mounted file system. `size_bytes` excludes the space reserved for root."""

    path: str  # the mount point
    size_bytes: int = 0
    free_bytes: int = 0
    files: int = 0  # inodes; 0 if the file system does not count them
    free_files: int = 0
    read_only: bool = False
    needed: bool = False  # Headworks itself writes there
    silent_s: float = 0.0  # how long it has been unresponsive; if set, nothing else is known
    operations: int = 0  # on its device since boot; 0: unknown
    operations_s: float = 0.0  # their total duration
    error: str = ""
    written_bytes: int = 0  # to its device since boot


class NetworkInterface(msgspec.Struct, frozen=True):
    """A network interface, with counters since its creation."""

    name: str
    up: bool
    packets: int = 0  # including lost ones
    errors: int = 0
    dropped: int = 0
    received_bytes: int = 0
    sent_bytes: int = 0
    kind: str = ""  # `bridge`, `veth` …; empty for hardware


class Machine(msgspec.Struct, frozen=True):
    """One reading. `at_s` is monotonic."""

    at_s: float
    processors: Processors | None = None
    memory: Memory | None = None
    pressure: dict[str, Pressure] = {}  # by resource: cpu, memory, io
    files: tuple[LimitedResource, ...] = ()
    processes: tuple[LimitedResource, ...] = ()
    file_systems: tuple[FileSystem, ...] = ()
    links: tuple[NetworkInterface, ...] | None = None
    unreadable: dict[str, str] = {}  # the reason, by field name
