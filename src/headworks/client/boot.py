"""Connects directly to the boot process, for `hw up` and `hw down` and while the system process is unavailable.

Read next: `host/boot_client_blocking.py`.
"""

from __future__ import annotations

import os
import time
from pathlib import Path

from headworks.client.calls import connect
from headworks.errors import Unavailable
from headworks.foundation import polling
from headworks.home import Layout
from headworks.host.boot_client_blocking import BootConnection
from headworks.host.processes import is_running, running_pid, stat

POLL_S = 0.05


def connect_to_boot(home: Path, *, timeout_s: float = 10.0) -> BootConnection:
    """Connect to a home's boot process. Errors include a hint for the user."""
    try:
        connection = connect(str(home / Layout.BOOT_SOCKET), timeout_s)
    except Unavailable:
        from headworks.client.find_home import not_running

        if pid_of(home) is None:
            raise not_running(home) from None
        raise
    return BootConnection(home, connection, timeout_s)


def pid_of(home: Path, process: str = "boot") -> int | None:
    """The PID of the home's boot (or `system`) process from its PID file, or None if it is not running."""
    return running_pid(home / Layout.RUNTIME / process / "pid")


def wait_for_exit(pid: int, timeout_s: float) -> bool:
    """Wait for a process that is not our child to exit. Returns False if it is still running after `timeout_s`."""
    try:
        descriptor = os.pidfd_open(pid)
    except ProcessLookupError:
        return True
    except (OSError, AttributeError):  # no pidfd support
        return _poll_until_exit(pid, timeout_s)
    try:
        return polling.is_readable(descriptor, timeout_s)
    finally:
        os.close(descriptor)


def _poll_until_exit(pid: int, timeout_s: float) -> bool:
    """`wait_for_exit` by polling."""
    deadline, start = time.monotonic() + timeout_s, stat(pid).start_ticks
    while is_running(pid, start):
        if time.monotonic() > deadline:
            return False
        time.sleep(POLL_S)
    return True


def installed_boot() -> Path:
    """The directory of the installed hwboot package, found without importing it. Each home runs its own copy."""
    from importlib.util import find_spec

    spec = find_spec("hwboot")
    assert spec is not None and spec.origin is not None
    return Path(spec.origin).parent
