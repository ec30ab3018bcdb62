"""Connects to boot directly: for `hw up` and `hw down`, and while the system process is away.

Read next: `host/boot_client_blocking.py`.
"""

from __future__ import annotations

import os
import time
from pathlib import Path

from headworks import polling
from headworks.client.calls import connect
from headworks.errors import Unavailable
from headworks.home import Layout
from headworks.host.boot_client_blocking import BootConnection
from headworks.host.processes import is_running, running_pid, stat

LOOK_S = 0.05


def connect_to_boot(home: Path, *, timeout_s: float = 10.0) -> BootConnection:
    """A connection to the boot of a home, with errors that say what a person can do."""
    try:
        connection = connect(str(home / Layout.BOOT_SOCKET), timeout_s)
    except Unavailable:
        from headworks.client.find_home import not_running

        if pid_of(home) is None:
            raise not_running(home) from None
        raise
    return BootConnection(home, connection, timeout_s)


def pid_of(home: Path, process: str = "boot") -> int | None:
    """The pid of the home's living boot (or `system`), from its pid file; None when there is none."""
    return running_pid(home / Layout.RUNTIME / process / "pid")


def wait_gone(pid: int, timeout_s: float) -> bool:
    """Wait until a process (not our child) has ended; False when it still lives after `timeout_s`."""
    try:
        descriptor = os.pidfd_open(pid)
    except ProcessLookupError:
        return True
    except (OSError, AttributeError):  # a machine without process descriptors
        return _wait_unseen(pid, timeout_s)
    try:
        return polling.is_readable(descriptor, timeout_s)
    finally:
        os.close(descriptor)


def _wait_unseen(pid: int, timeout_s: float) -> bool:
    """`wait_gone` by polling."""
    until, start = time.monotonic() + timeout_s, stat(pid).start_ticks
    while is_running(pid, start):
        if time.monotonic() > until:
            return False
        time.sleep(LOOK_S)
    return True


def installed_boot() -> Path:
    """The folder of the installed package hwboot, found without importing it: each home runs a copy of its own."""
    from importlib.util import find_spec

    found = find_spec("hwboot")
    assert found is not None and found.origin is not None
    return Path(found.origin).parent
