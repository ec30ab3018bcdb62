"""`hw self-update --installed`: restarts the system process, so that it loads the currently installed code.

A platform stays with the installation that started it, because its units may use the packages there. It switches to
this command's installation only if that one is gone, or if this is a bundle's: that is an update with a trial.

Called by `cli/commands/self_update.py`.
"""

import os
import sys
from pathlib import Path

import headworks
from headworks import extras
from headworks.client import Answer, Client, find_home
from headworks.client.boot import connect_to_boot
from headworks.client.responses import Platform
from headworks.errors import Error, Refused
from headworks.foundation.installer import install_command
from headworks.home import Layout
from headworks.host import boot_process
from headworks.model.home_format import FORMAT
from headworks.operations import platform_start
from headworks.operations.drift import is_of_another_installation
from headworks.operations.extra_packages import applied_extras, require_extras
from headworks.operations.listener import Reporter
from headworks.operations.self_update.installation import is_installed_version
from headworks.operations.self_update.update_path import check_update_path
from headworks.operations.self_update.upgrade import home_format, plan_of
from headworks.operations.self_update.upgrade_notes import own_notes
from headworks.operations.system_process import change_system

VERSION_TIMEOUT_S = 10.0


def unused_bundle(home: Path) -> str:
    """The directory of this command's version, if a bundle installed it and the platform runs another."""
    if not is_installed_version(Path(sys.prefix)) or not (home / Layout.BOOT_SETTINGS).exists():
        return ""
    return sys.prefix if is_of_another_installation(home) or other_installation(home) else ""


def use_installed(report: Reporter, home: Path) -> Answer:
    """Restart the system process and return its status. On success, the next boot process gets the new code too."""
    _check_unpinned(home)
    with connect_to_boot(home) as boot:
        before = boot.call("hello")["system"]["pid"]
    other = other_installation(home)
    require_extras(report, home, applied_extras(home), other or sys.executable)
    if not other:
        check_update_path(home)
        if notes := own_notes(home):
            report(notes, "yellow")
        boot_process.start_system_with(home, platform_start.system_argv(home))
    status = change_system(home, "restart")
    if status["state"] != "up" or status["pid"] == before:
        hint = "units keep running; run `hw doctor` for details, or install the previous version and rerun this command"
        raise Error("cannot start the system process of the installed Headworks", hint=hint)
    if other:
        change = f"to switch to this installation, run `{find_home.command(home)} up -d` and rerun this command"
        report(f"the platform still uses the installation that started it, {other}; {change}", "yellow")
    else:
        boot_process.renew_code(home)  # after a reboot, the copy in the home is what runs
    return status


def plan_installed(report: Reporter, home: Path) -> Answer:
    """Report the changes that `use_installed` would bring, and return `hw.upgrade/1`."""
    _check_unpinned(home)
    running = Client(home, read_s=VERSION_TIMEOUT_S).fetch(Platform, "GET", "/v1/platform")["version"]
    if other := other_installation(home):
        raise Refused(f"cannot plan the update: the platform uses another installation, {other}", hint="use its `hw`")
    check_update_path(home)
    if notes := own_notes(home):
        report(notes, "yellow")
    if missing := sorted(extra for extra in applied_extras(home) if not extras.is_available(extra)):
        report(f"the configuration needs extras; run `{install_command(','.join(missing))}`", "yellow")
    return plan_of(home, running, headworks.__version__, max(home_format(home), FORMAT))


def _check_unpinned(home: Path) -> None:
    if is_of_another_installation(home):
        message = (
            "cannot use the installed Headworks: `hw self-update` has pinned this platform to another installation"
        )
        raise Refused(message, hint="run `hw self-update FILE` instead")


def other_installation(home: Path) -> str:
    """The interpreter of the system process, if it exists and belongs to another environment than this command."""
    if (home / Layout.PLATFORM_VERSIONS).exists():  # the launcher starts this installation
        return ""
    python = boot_process.system_argv(home)[0]
    is_own = Path(python).parent.resolve() == Path(sys.executable).parent.resolve()
    return "" if is_own or not os.access(python, os.X_OK) else python
