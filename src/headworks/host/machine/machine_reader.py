"""Samples the machine's metrics. Unreadable ones are omitted, with the reason.

A sample takes about a millisecond, or a few seconds if a file system hangs, so it runs in a thread. Called by
`headworks/system/health/monitor.py` and evaluated in `headworks/core/health/`.
"""

import time
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from headworks.errors import Error
from headworks.host.machine.storage import FileSystems
from headworks.model.health.machine_readings import Machine
from headworks.native import IS_LINUX

if IS_LINUX:
    from headworks.host.machine import compute, network
else:
    from headworks.host.machine import portable


def _readers(pids: Sequence[tuple[str, int]]) -> dict[str, Callable[[], Any]]:
    if not IS_LINUX:
        return portable.readers()
    return {
        "processors": compute.available_cpus,
        "memory": compute.memory,
        "pressure": compute.pressure,
        "files": lambda: compute.files(pids),
        "processes": compute.processes,
        "links": network.links,
    }


class MachineReader:
    """Takes repeated samples, keeping track of hung file systems between them."""

    def __init__(self, own_folders: Sequence[str]) -> None:
        self._own_directories = own_folders
        self._file_systems = FileSystems()

    def read(self, folders: Iterable[str], pids: Sequence[tuple[str, int]]) -> Machine:
        """Take a sample. `folders` are the configured directories, and `pids` the platform's own processes."""
        readers = _readers(pids)
        readers["file_systems"] = lambda: self._file_systems.read(self._own_directories, folders)
        metrics: dict[str, Any] = {}
        unreadable: dict[str, str] = {}
        for name, reader in readers.items():
            try:
                metrics[name] = reader()
            except Error as error:
                unreadable[name] = error.message
            except (OSError, ValueError, LookupError) as error:  # a kernel, container or sandbox without this file
                unreadable[name] = f"cannot read kernel statistics ({getattr(error, 'strerror', None) or error})"
        return Machine(time.monotonic(), **metrics, unreadable=unreadable)
