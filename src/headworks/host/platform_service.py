"""The platform's systemd service. If `hw install-service` has created one, `hw up` also starts boot through systemd.

A boot process launched directly belongs to the login session, and systemd does not restart it if it is killed.

Root switches to the platform's user before touching its files, and that user cannot start system services. Root
therefore first spawns a privileged helper that can do only that (`keep_right_to_start`).

Used by `operations/platform_start.py`; `operations/doctor/processes.py` reports a platform that runs outside its
service.
"""

import os
import shlex
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from headworks.home import Layout
from headworks.host import systemd
from headworks.host.accounts import login_name

# Waits for a line on stdin. Stops the unit after a failed start, or systemd would retry forever.
START = 'read -r _ || exit 1; systemctl "$@" start "$0" || { systemctl "$@" stop "$0"; exit 1; }'

_of_root: dict[Path, subprocess.Popen[bytes]] = {}  # privileged helpers, by home


class Service(NamedTuple):
    """A systemd unit: a system service if `of_machine`, otherwise a user service."""

    unit: str
    of_machine: bool

    @property
    def ends_at_logout(self) -> bool:
        """User services stop at logout unless lingering is enabled."""
        return not self.of_machine and not systemd.lingers(login_name())


def service_of(home: Path) -> Service | None:
    """The service that starts this home's boot process, if any. Matched by path, since names are not unique."""
    if not systemd.is_running():
        return None
    for directory in dict.fromkeys((systemd.SYSTEM_UNITS, systemd.units_directory())):
        with suppress(OSError):
            for file in sorted(directory.glob("headworks*.service")):
                if _starts_home(file, home):
                    return Service(file.name, directory == systemd.SYSTEM_UNITS)
    return None


def _starts_home(file: Path, home: Path) -> bool:
    with suppress(OSError, ValueError):
        for line in file.read_text().splitlines():
            if line.startswith("ExecStart="):
                *_, code, service_home = shlex.split(line.replace("%%", "%").replace("$$", "$"))
                return code.endswith(Layout.BOOT_CODE) and home.samefile(service_home)
    return False


def keep_right_to_start(home: Path) -> None:
    """Spawn the helper before root drops privileges. It exits on `dismiss_starter` or when this process does."""
    if home not in _of_root and (service := service_of(home)):
        with suppress(OSError):
            _of_root[home] = _spawn_starter(service)


def dismiss_starter(home: Path) -> None:
    """Dismiss the helper, once boot is running or will not be started."""
    if child := _of_root.pop(home, None):
        child.communicate()


def start_service(home: Path) -> bool:
    """Start boot through systemd.

    Returns False if there is no service, permission is denied, or the start fails. Also if the service would stop at
    logout, which `ssh HOST hw up -d` must survive.
    """
    if (service := service_of(home)) is None or service.ends_at_logout:
        return False
    try:
        child = _of_root.pop(home, None) or _spawn_starter(service)
    except OSError:
        return False
    child.communicate(b"\n")
    return child.returncode == 0


def _spawn_starter(service: Service) -> subprocess.Popen[bytes]:
    options = ["--no-ask-password", *([] if service.of_machine else ["--user"])]
    return subprocess.Popen(
        ["/bin/sh", "-c", START, service.unit, *options],
        env={**os.environ, **systemd.missing_variable()},
        cwd="/",
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )


def outside(home: Path, service: Service) -> tuple[str, str]:
    """The warning for a platform that runs outside its service, and the commands that fix it."""
    hw = f"{'sudo ' if 'SUDO_USER' in os.environ else ''}hw --home {shlex.quote(str(home.absolute()))}"
    start = f"sudo systemctl start {service.unit}" if service.of_machine else systemd.by_hand("start", service.unit)
    linger = f"sudo loginctl enable-linger {login_name()}; " if service.ends_at_logout else ""
    text = f"the platform is running outside {service.unit}, so systemd will not restart it if it is killed"
    return text, f"{linger}{hw} down; {start}"
