"""python -m headworks.host.portable_boot <home> [down]: serve requests until shutdown, which `down` begins at once.

Read next: `requests`, `runs`, `output_pipe`.
"""

import os
import sys
import time
from contextlib import suppress
from pathlib import Path

from headworks.errors import Refused, Unavailable
from headworks.home import Layout
from headworks.host.boot_client_blocking import send_request
from headworks.host.portable_boot.requests import PortableOperations
from headworks.host.portable_boot.runs import PortableRuns
from headworks.host.processes import pid_file_content
from headworks.host.service_code import require_protected_code
from headworks.native import PROTECTED_VARIABLE, signals
from headworks.native.accounts import own_new_files
from headworks.native.files import open_descriptor
from headworks.native.limits import open_files_limits, set_open_files_limit
from headworks.native.locks import lock_file
from hwboot.loop import Loop, log
from hwboot.run_records import replace

LOCK_WAIT_S = 60.0
OPEN_FILES = 4096  # each run needs seven, and the default of macOS is 256


def main(home: str, *, down: bool) -> None:
    """Take over the home, unless another boot process serves it."""
    own_new_files()
    if PROTECTED_VARIABLE in os.environ:
        try:
            with suppress(OSError):  # the system process reports this as a condition
                require_protected_code(Path(home), "start")
        except Refused as error:
            log(f"{error.message}\n{error.hint}")
            return  # a failure would be retried every second
    lock = open_descriptor(f"{home}/{Layout.BOOT_LOCK}", os.O_RDWR | os.O_CREAT, 0o600)
    if not _acquire(lock, home):
        log(f"another boot process is already running for {home}; stop it first with `hw down`")
        return
    replace(f"{home}/{Layout.BOOT_PID}", pid_file_content(os.getpid()).decode())
    if open_files_limits()[0] < OPEN_FILES:
        with suppress(OSError, ValueError):  # the hard limit is lower
            set_open_files_limit(OPEN_FILES)
    runs = PortableRuns(home, Loop())
    runs.end_inherited_runs()
    operations = PortableOperations(runs, lock)
    signals.on_stop(lambda: runs.call_from_thread(operations.shutdown))
    signals.ignore_terminal()
    log(f"boot process {os.getpid()} started for {home}")
    if down:
        operations.shutdown()
    else:
        operations.begin()
    runs.loop.run()


def _acquire(lock: int, home: str) -> bool:
    """Wait for the lock while its holder is dying or shutting down."""
    deadline = time.monotonic() + LOCK_WAIT_S
    while time.monotonic() < deadline:
        with suppress(BlockingIOError):
            lock_file(lock, wait=False)
            return True
        with suppress(Unavailable):
            if not send_request(home, "hello", timeout_s=1.0)["closing"]:
                return False
        time.sleep(0.05)
    sys.exit("cannot start: an unresponsive boot process holds the lock")


if __name__ == "__main__":
    if len(sys.argv) < 2 or sys.argv[2:] not in ([], ["down"]):
        sys.exit("usage: python -m headworks.host.portable_boot <home> [down]")
    main(os.path.abspath(sys.argv[1]), down=len(sys.argv) > 2)
