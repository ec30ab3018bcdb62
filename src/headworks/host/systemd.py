"""Unit directories and systemctl calls. Root uses the system manager, and other users their own.

Used by `platform_service.py`, `operations/machine/systemd_service.py` and `operations/machine/nginx_service.py`.
"""

import os
import subprocess
from pathlib import Path

from headworks.errors import Refused
from headworks.foundation import files
from headworks.native.accounts import effective_uid

SYSTEM_UNITS = Path("/etc/systemd/system")


def is_running() -> bool:
    """Whether the machine was booted with systemd."""
    return os.path.isdir("/run/systemd/system")


def units_directory() -> Path:
    """The system unit directory for root, otherwise the user's."""
    if effective_uid() == 0:
        return SYSTEM_UNITS
    return Path(os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config"), "systemd/user")


def lingers(user: str) -> bool:
    """Whether the user's services survive logout (`loginctl enable-linger`)."""
    return os.path.exists(f"/var/lib/systemd/linger/{user}")


def scope() -> list[str]:
    """The systemctl option that selects the manager of `units_directory`."""
    return [] if effective_uid() == 0 else ["--user"]


def missing_variable() -> dict[str, str]:
    """XDG_RUNTIME_DIR for `systemctl --user`, if it is unset or another user's, as after `su` or `sudo -u`."""
    uid, runtime_dir = effective_uid(), os.environ.get("XDG_RUNTIME_DIR", "")
    if uid == 0 or (os.path.isdir(runtime_dir) and os.stat(runtime_dir).st_uid == uid):
        return {}
    return {"XDG_RUNTIME_DIR": f"/run/user/{uid}"}


def by_hand(*words: str) -> str:
    """A systemctl command line for the user to type."""
    variables = [f"{name}={value}" for name, value in missing_variable().items()]
    return " ".join([*variables, "systemctl", *scope(), *words])


def systemctl(*words: str) -> str:
    """Run systemctl against the manager of `units_directory` and return its stdout. Raises Refused on failure."""
    environment = {**os.environ, **missing_variable()}
    argv = ["systemctl", *scope(), *words]
    result = subprocess.run(argv, env=environment, capture_output=True, text=True, check=False)
    if result.returncode:
        raise Refused(f"cannot run {' '.join(argv)}: {result.stderr.strip()}")
    return result.stdout


def set_enabled(unit: str, *, enabled: bool) -> None:
    """Enable or disable a unit durably: systemctl does not sync the links that it changes."""
    systemctl("enable" if enabled else "disable", unit)
    for directory in (*units_directory().glob("*.target.wants"), units_directory()):
        files.sync(directory)
