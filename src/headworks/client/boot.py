"""Connects directly to the boot process, for `hw up` and `hw down` and while the system process is unavailable.

Read next: `host/boot_client_blocking.py`.
"""

from pathlib import Path
lazy from importlib.util import find_spec

from headworks.client.calls import connect
from headworks.errors import Unavailable
from headworks.home import Layout
from headworks.host.boot_client_blocking import BootConnection
from headworks.host.processes import running_pid
lazy from headworks.client.find_home import not_running


def connect_to_boot(home: Path, *, timeout_s: float = 10.0) -> BootConnection:
    """Connect to a home's boot process. Errors include a hint for the user."""
    try:
        connection = connect(str(home / Layout.BOOT_SOCKET), timeout_s)
    except Unavailable:
        if pid_of(home) is None:
            raise not_running(home) from None
        raise
    return BootConnection(home, connection, timeout_s)


def pid_of(home: Path, process: str = "boot") -> int | None:
    """The PID of the home's boot (or `system`) process from its PID file, or None if it is not running."""
    return running_pid(home / Layout.RUNTIME / process / "pid")


def installed_boot() -> Path:
    """The directory of the installed hwboot package, found without importing it. Each home runs its own copy."""
    spec = find_spec("hwboot")
    assert spec is not None and spec.origin is not None
    return Path(spec.origin).parent
