"""Readings: what the kernel says about the machine at one moment.

Numbers that only grow, such as processor time, are kept as they are: `core/health/` compares two readings. What cannot
be read is in `Machine.unreadable`, with the reason. Who reads: `host/machine/`.
"""

from __future__ import annotations

import msgspec


class Processors(msgspec.Struct, frozen=True):
    """Processor time. `count`: how many this platform may use, which a container may limit to a part of one."""

    busy_s: float
    count: float
    load: float = 0.0  # programs that run or wait, on average over the last minute
    limited: bool = False  # by a control group
    of_machine: int = 0  # all processors: `load` is that of the whole machine, also in a container


class Memory(msgspec.Struct, frozen=True):
    """`available_bytes`: what programs can get without swapping."""

    size_bytes: int
    available_bytes: int
    limited: bool = False  # by a control group


class Pressure(msgspec.Struct, frozen=True):
    """For how long programs had to wait for a resource: some of them, and all at once."""

    some_s: float
    full_s: float


class LimitedResource(msgspec.Struct, frozen=True):
    """Something of which there is a limited number: open files, processes. `owner`: whose limit it is."""

    used: int
    limit: int
    owner: str = "the machine"


class FileSystem(msgspec.Struct, frozen=True):
    """A mounted file system. `size_bytes` is what users can fill: without the part that is reserved for root."""

    path: str  # where it is mounted
    size_bytes: int = 0
    free_bytes: int = 0
    files: int = 0  # 0: it does not count them
    free_files: int = 0
    read_only: bool = False
    needed: bool = False  # Headworks itself writes there
    silent_s: float = 0.0  # it has not answered for so long; then nothing else is known
    operations: int = 0  # of its device, since the machine's start; 0: unknown
    operations_s: float = 0.0  # how long these took together
    error: str = ""
    written_bytes: int = 0  # to its device, since the machine's start


class NetworkInterface(msgspec.Struct, frozen=True):
    """A network interface. The counters have grown since it exists."""

    name: str
    up: bool
    packets: int = 0  # with those that were lost
    errors: int = 0
    dropped: int = 0
    received_bytes: int = 0
    sent_bytes: int = 0
    kind: str = ""  # `bridge`, `veth` …; empty for hardware


class Machine(msgspec.Struct, frozen=True):
    """One reading. `at_s` is on a clock that never jumps."""

    at_s: float
    processors: Processors | None = None
    memory: Memory | None = None
    pressure: dict[str, Pressure] = {}  # by resource: cpu, memory, io
    files: tuple[LimitedResource, ...] = ()
    processes: tuple[LimitedResource, ...] = ()
    file_systems: tuple[FileSystem, ...] = ()
    links: tuple[NetworkInterface, ...] | None = None
    unreadable: dict[str, str] = {}  # by the field above: why
