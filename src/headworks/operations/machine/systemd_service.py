"""Installs the systemd service of a platform, for `hw install-service`.

The settings in the unit file:

* `Type=notify`: systemd waits until boot is serving, and boot extends the timeout during an orderly shutdown.
* `KillMode=process`: if boot dies, its children must survive so that the next boot process can adopt them.
* `Delegate=yes`: the platform manages its cgroup subtree.
* `Restart=always`, without a start limit, except after an orderly shutdown (`hw down`, exit status 0).
* `OOMPolicy=continue`: the platform handles an OOM kill of a child; the other units keep running.
* `TasksMax=infinity`: systemd's limit would apply to the processes and threads of all units combined.
* `User=`: root can install another user's platform as a system service that runs as that user.
* `Slice=`, with `User=`: shared with the service that holds the cgroups of runs (`host/cgroups/delegation.py`).
* `After=` with databases: at shutdown, units can write their last records before these stop. systemd ignores unknown
  names.
* `After=` with the front nginx: members of replicated services reach their peers until they have stopped.
* `After=time-sync.target` without `Wants=`: it waits for NTP only on machines that are set up to wait at boot.
* No sandboxing: all children would inherit it.
"""

import os
import re
from collections.abc import Iterator
from pathlib import Path
lazy import sys

from headworks.client.find_home import command, not_running, shown_name
from headworks.errors import NotFound, Refused
from headworks.foundation import files
from headworks.home import Layout
from headworks.host import needrestart, systemd
from headworks.host.accounts import acting_as, closed_code, login_name, user_of
from headworks.host.cgroups.delegation import holder_name, holder_unit_file, slice_name
from headworks.host.containers.support import prepare_user
from headworks.host.platform_versions import launcher_argv
from headworks.host.systemd import by_hand, missing_variable, systemctl, units_directory
from headworks.native.accounts import Account, effective_uid
from headworks.operations.listener import Reporter
from headworks.operations.platform_start import system_argv
lazy from headworks.host.boot_process import boot_argv, install_boot, preserved_environment, saved_env

# These start before the platform and stop after it.
DATABASES = ("postgresql", "pgbouncer", "mariadb", "mysql", "redis-server")
FRONT_NGINX = "nginx-headworks"  # the service of `hw install-nginx`
STOP_TIMEOUT_S = 90  # boot extends this while units are stopping
SYSTEM_UID_MAX = 999  # logind leaves the shared memory of these users alone


def unit_file_of(home: Path) -> str:
    """The unit file that `install` writes for this home."""
    user = _service_user(home)
    argv = boot_argv(home) if (home / Layout.BOOT_SETTINGS).exists() else _expected_argv(home)
    return unit_file(shown_name(home), argv, root=effective_uid() == 0, user=user.pw_name if user else "", home=home)


def _service_user(home: Path) -> Account | None:
    """The account for `User=`, if root installs another user's platform."""
    user = user_of(home, new=True) if effective_uid() == 0 else None
    if user is not None and (unreadable := closed_code(user)):
        hint = "install Headworks where all users can read it, such as /opt"
        raise Refused(f"cannot run {home} as {user.pw_name}: that user cannot read {unreadable}", hint=hint)
    return user


def _unit_path(home: Path) -> Path:
    return units_directory() / f"{unit_name(home.name)}.service"


def install(report: Reporter, home: Path) -> None:
    """Write and enable the service, without starting it."""
    if not home.exists():
        raise Refused(f"cannot install a service: no platform exists in {home}", hint=not_running(home).hint)
    path, user = _unit_path(home), _service_user(home)
    with acting_as(user):
        env = saved_env(home) or preserved_environment()
        install_boot(home, system_argv(home), env, keep_code=bool(launcher_argv(home)))
    _write(report, path, unit_file_of(home))
    if user is not None:
        _write(report, path.with_name(holder_name(home)), holder_unit_file(home, user.pw_name))
        if warning := prepare_user(home, user):
            report(warning, "yellow")
    _enable(report, home, path.name)
    if effective_uid() == 0:
        needrestart.write_exceptions()
        report(f"wrote {needrestart.EXCEPTIONS}; restart the service manually after library updates")
    if user is not None and (warning := linger_warning(user)):
        report(warning, "yellow")


def _write(report: Reporter, path: Path, text: str) -> None:
    if path.is_char_device():  # a link to /dev/null
        raise Refused(f"cannot install {path.name}: the unit is masked", hint=by_hand("unmask", path.name))
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        files.replace(path.resolve(), text.encode(), durable=True, mode=0o644)
    except OSError as error:
        raise Refused(f"cannot write {path}: {(error.strerror or 'it failed').lower()}") from error
    report(f"wrote {path}")


def linger_warning(user: Account) -> str:
    """A warning if logging out would delete the shared memory of this user's units (RemoveIPC); otherwise empty."""
    if user.pw_uid <= SYSTEM_UID_MAX or systemd.lingers(user.pw_name):
        return ""
    return (
        f"when {user.pw_name} logs out, systemd deletes the shared memory and semaphores of running units; "
        f"to prevent that: sudo loginctl enable-linger {user.pw_name}"
    )


def _expected_argv(home: Path) -> list[str]:
    """The value that `boot_argv` will return once the home is installed."""
    interpreter = getattr(sys, "_base_executable", None) or sys.executable
    return [interpreter, "-I", "-S", "-X", "utf8", str(home / Layout.BOOT_CODE), str(home)]


def unit_name(platform: str) -> str:
    """`headworks-plant-7`, or `headworks` for the home of that name."""
    name = re.sub(r"[^A-Za-z0-9_.-]", "-", platform)
    return name if name == "headworks" else f"headworks-{name}"


def unit_file(platform: str, argv: list[str], *, root: bool, user: str = "", home: Path | None = None) -> str:
    """The text of the unit file. `user` is the account to run as, if it differs from the manager's. Pure."""
    program = " ".join(quote_argument(word) for word in argv)
    services = (f"{name}.service" for name in (*DATABASES, FRONT_NGINX))
    after = " ".join(["network-online.target", "time-set.target", "time-sync.target", *services])
    order = f"After={after}\nWants=network-online.target\n" if root else ""
    identity = f"User={user}\n" if user else ""
    if user and home is not None:
        order += f"After={holder_name(home)}\nWants={holder_name(home)}\n"
        identity += f"Slice={slice_name(home)}\n"
    return f"""\
# Written by `hw install-service`; calling it again writes it again.
[Unit]
Description=Headworks platform {platform.replace("%", "%%")}
{order}StartLimitIntervalSec=0

[Service]
Type=notify
NotifyAccess=main
{identity}ExecStart={program}
KillMode=process
Delegate=yes
Restart=always
RestartSec=100ms
RestartPreventExitStatus=0
OOMPolicy=continue
TasksMax=infinity
TimeoutStopSec={STOP_TIMEOUT_S}

[Install]
WantedBy={"multi-user.target" if root else "default.target"}
"""


def quote_argument(word: str) -> str:
    """Quote a command-line argument for systemd."""
    word = word.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%").replace("$", "$$")
    return f'"{word}"' if re.search(r"""[\s'"\\;]""", word) else word


def uninstall(report: Reporter, home: Path) -> None:
    """Uninstall the service. systemd can disable a unit only while its file exists."""
    path = _unit_path(home)
    if not path.exists():
        raise NotFound(
            f"cannot remove {path}: no such file", hint="select a platform with --home NAME; `hw ls` lists them"
        )
    has_systemd = systemd.is_running()
    if has_systemd:
        systemd.set_enabled(path.name, enabled=False)
    try:
        files.remove_durably(path.with_name(holder_name(home)))
        files.remove_durably(path)
    except OSError as error:
        raise Refused(f"cannot remove {path}: {(error.strerror or 'it failed').lower()}") from error
    if has_systemd:
        systemctl("daemon-reload")
    report(f"removed {path}; the platform no longer starts at boot")
    if effective_uid() == 0:
        needrestart.write_exceptions()


def _enable(report: Reporter, home: Path, unit: str) -> None:
    enable = by_hand("enable", "--now", unit)
    if not systemd.is_running():
        report(f"systemd is not running; once it is, run: {enable}")
        return
    try:
        systemctl("daemon-reload")
        systemd.set_enabled(unit, enabled=True)
    except Refused as error:
        hint = f"enable the service manually: {enable}"
        if (variable := missing_variable()) and not os.path.isdir(variable["XDG_RUNTIME_DIR"]):
            start = f"sudo loginctl enable-linger {login_name()}"
            hint = f"start this user's systemd manager with `{start}`, then rerun `hw install-service`"
        raise Refused(error.message, hint=hint) from None
    report(f"{unit} is enabled and starts at boot")
    for step in next_steps(home, unit):
        report(step)


def next_steps(home: Path, unit: str) -> Iterator[str]:
    """Suggested commands to run after the installation."""
    start = by_hand("start", unit)
    yield f"to move a running platform under systemd: {command(home)} down; {start}"
    if systemd.scope():
        by_root = f"sudo loginctl enable-linger {login_name()}"
        yield f"to keep the platform running after logout: loginctl enable-linger; if that is denied: {by_root}"
