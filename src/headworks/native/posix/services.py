"""launchd jobs. Root installs a daemon, which starts at boot; other users install an agent, which starts at login."""

import os
import plistlib
import subprocess
import sys
from pathlib import Path

assert sys.platform != "win32"

from headworks.native import SERVICE_VARIABLE
from headworks.native.posix.accounts import account_of
from headworks.native.posix.files import sync_all
from headworks.native.service_definition import ServiceDefinition

NEEDS_PASSWORD = False
DAEMONS = Path("/Library/LaunchDaemons")
EXIT_TIMEOUT_S = 90


def _path(name: str) -> Path:
    """An installed daemon applies to every user, although only root can change or start it."""
    daemon = DAEMONS / f"{name}.plist"
    if daemon.exists() or not os.geteuid():
        return daemon
    return Path.home() / "Library/LaunchAgents" / daemon.name


def user_of(directory: Path) -> str:
    """The account of a service: the owner of this directory."""
    return account_of(directory.stat().st_uid).pw_name


def describe(service: ServiceDefinition) -> str:
    """The definition that `install` writes."""
    job = {
        "Label": service.name,
        "ProgramArguments": service.argv,
        "EnvironmentVariables": {SERVICE_VARIABLE: "1"},
        "RunAtLoad": True,
        "KeepAlive": {"SuccessfulExit": False},
        "AbandonProcessGroup": True,
        "ExitTimeOut": EXIT_TIMEOUT_S,
        "ProcessType": "Interactive",  # other types are throttled
        "StandardErrorPath": str(service.log),
    }
    if not os.geteuid():
        job["UserName"] = service.user
    return plistlib.dumps(job).decode()


def install(service: ServiceDefinition, password: str) -> str:
    """Install or update a service without starting it, and return a sentence for the user. Raises OSError."""
    path = _path(service.name)
    path.parent.mkdir(parents=True, exist_ok=True)
    with open(path, "wb") as file:
        os.fchmod(file.fileno(), 0o644)  # launchd ignores a file that others can write
        file.write(describe(service).encode())
        file.flush()
        sync_all(file.fileno())
    if os.geteuid():
        return f"wrote {path}; the platform starts when you log in (use sudo to start it at boot)"
    return f"wrote {path}; the platform starts at boot, or with: {start_command(service.name)}"


def is_installed(name: str) -> bool:
    """Whether this user can find the service."""
    return _path(name).exists()


def requires_protected_code(name: str) -> bool:
    """The permissions of a launchd job's code are not checked."""
    return False


def start(name: str) -> bool:
    """Start the service, and return whether that was possible."""
    if os.geteuid() and _path(name).parent == DAEMONS:
        return False
    domain = f"gui/{os.geteuid()}" if os.geteuid() else "system"
    return _launchctl("bootstrap", domain, str(_path(name))) or _launchctl("kickstart", f"{domain}/{name}")


def start_command(name: str) -> str:
    """The command that starts the service, if the platform's user cannot; otherwise empty."""
    if _path(name).parent != DAEMONS:
        return ""
    is_loaded = _launchctl("print", f"system/{name}")
    return f"sudo launchctl kickstart system/{name}" if is_loaded else f"sudo launchctl bootstrap system {_path(name)}"


def remove(name: str) -> None:
    """Uninstall the service without stopping it. Raises OSError."""
    _path(name).unlink()


def _launchctl(*arguments: str) -> bool:
    try:
        return subprocess.run(["launchctl", *arguments], capture_output=True, check=False).returncode == 0
    except OSError:
        return False
