"""Shows the upgrade notes when the `hw self-update` of 0.3.0 or earlier installs this version.

Before it switches, such a command runs this version only for the test start, whose output it discards unless the
start fails. Failing would break unattended updates. So the test start (`system/__main__.py`) runs this module, which
writes to the command's own stderr: `python -m headworks.operations.self_update.older_command SCRATCH_HOME PID`.
"""

import os
import stat
import sys
from contextlib import suppress
from pathlib import Path

from headworks.errors import Error
from headworks.foundation import files
from headworks.host import launcher
from headworks.host.boot_process import system_argv
from headworks.model.releases.releases import OF_PLATFORM
from headworks.native.files import O_NONBLOCK, open_descriptor
from headworks.operations.self_update.packages import inspect_python, installed
from headworks.operations.self_update.upgrade_notes import own_notes

NOTES_FILE = "upgrade-notes.txt"
REMAINING_OUTPUT_BYTES = 1024  # more than a successful update prints after the test start


def show_notes(scratch_home: Path, pid: int) -> None:
    """The notes are also saved, because a socket or another user's terminal cannot be reopened."""
    apps = scratch_home.parent.parent
    if notes := own_notes(scratch_home, _running_version(apps)):
        data = f"{notes}\n".encode()
        with suppress(OSError):
            _write_to_stderr(pid, data)
        files.replace(apps / OF_PLATFORM / NOTES_FILE, data, durable=False)


def _running_version(apps: Path) -> str:
    """Empty at the first update of a platform with an `apps_directory`, which does not lead to its home."""
    with suppress(OSError, ValueError):
        return str(launcher.current(launcher.read(str(apps / OF_PLATFORM)))["name"])
    with suppress(OSError, ValueError, LookupError, Error):
        return installed(inspect_python(system_argv(apps.parent)[0]).path)[OF_PLATFORM].version
    return ""


def _write_to_stderr(pid: int, data: bytes) -> None:
    descriptor = open_descriptor(f"/proc/{pid}/fd/2", os.O_WRONLY | os.O_APPEND | os.O_NOCTTY | O_NONBLOCK)
    with open(descriptor, "wb") as stderr:
        os.set_blocking(descriptor, True)
        if stat.S_ISREG(os.fstat(descriptor).st_mode):  # after `2>FILE`, the command continues at its own offset
            stderr.write(b" " * REMAINING_OUTPUT_BYTES + b"\n")
        stderr.write(data)


if __name__ == "__main__":
    show_notes(Path(sys.argv[1]), int(sys.argv[2]))
