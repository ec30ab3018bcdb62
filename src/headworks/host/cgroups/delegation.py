"""Finds or creates the subtree that holds the cgroups of a platform's runs.

The subtree cannot be part of the platform's own service: with controllers enabled there, systemd fails to restart a
killed boot process (219/CGROUP). It belongs to a second service, the holder, which only keeps an idle process in the
child group `keep`. Moving a process there requires write access to the common ancestor of both services.

    platform runs as                    holder
    a system service with `User=`       installed by `hw install-service`, in a slice shared with the platform
    root, or under a user's systemd     a transient service, started on first use
    root without systemd                none; a directory below the root cgroup

Results depend on the caller's cgroup and user, so they are meaningful only in the system process.
"""

import hashlib
import os
import re
import signal
import subprocess
import threading
from collections.abc import Iterable
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Literal

from msgspec import Struct

from headworks.errors import Refused
from headworks.foundation.procfs import CGROUP_MOUNT, CGROUP_V2_HINT, has_cgroup_v2
from headworks.host import systemd
from headworks.native.accounts import effective_uid
from headworks.native.files import file_system_status

CONTROLLERS = frozenset({"memory", "cpu", "pids"})
KEEP = "keep"
START_TIMEOUT_S = 60
# Without a main process, the service stays active for as long as its subtree contains any process.
HOLDER_SETTINGS = ("Type=forking", "GuessMainPID=no", "Delegate=yes", "OOMPolicy=continue", "TasksMax=infinity")
_SLICE = re.compile(r"/system\.slice/system-headworks_[0-9a-f]+\.slice(?=/)")
_setup = threading.Lock()


class Delegation(Struct, frozen=True):
    """How this process obtains a subtree."""

    kind: Literal["installed", "transient", "direct"]
    parent: Path
    controllers_file: Path  # lists the controllers that the subtree can use
    hint: str  # remedy for a missing controller


def choose_delegation(own_group: str, uid: int, *, has_systemd: bool) -> Delegation | None:
    """Choose the delegation for a process in `own_group`, or None if it may not create cgroups."""
    kernel_hint = "enable it in the kernel (on a Raspberry Pi, boot with cgroup_enable=memory) or for the container"
    if match := _SLICE.match(own_group):
        return Delegation("installed", CGROUP_MOUNT / match[0][1:], CGROUP_MOUNT / "cgroup.controllers", kernel_hint)
    if uid == 0 and has_systemd:
        return Delegation("transient", CGROUP_MOUNT / "system.slice", CGROUP_MOUNT / "cgroup.controllers", kernel_hint)
    if uid == 0:
        enabled = CGROUP_MOUNT / "cgroup.subtree_control"
        return Delegation("direct", CGROUP_MOUNT, enabled, f"enable it in {enabled}")
    if match := re.match(rf"/(.*/user@{uid}\.service)/", own_group):
        manager = CGROUP_MOUNT / match[1]
        hint = "add `Delegate=cpu memory pids` with `sudo systemctl edit user@.service`, then reboot"
        return Delegation("transient", manager / "app.slice", manager / "cgroup.controllers", hint)
    return None


@cache
def _own_group() -> str:
    return Path("/proc/self/cgroup").read_text().rpartition("0::")[2].strip()


@cache
def _own_delegation() -> Delegation | None:
    return (
        choose_delegation(_own_group(), effective_uid(), has_systemd=systemd.is_running()) if has_cgroup_v2() else None
    )


def require_cgroups(controllers: Iterable[str] = ()) -> Delegation:
    """Raise Refused, with the reason and the remedy, unless runs can get cgroups with these controllers."""
    if not has_cgroup_v2():
        raise Refused("this machine does not use cgroup v2", hint=CGROUP_V2_HINT)
    if file_system_status(CGROUP_MOUNT).f_flag & os.ST_RDONLY:
        raise Refused(f"{CGROUP_MOUNT} is read-only", hint="in a container, set limits on the container instead")
    if (delegation := _own_delegation()) is None:
        hint = "run `hw install-service` (with sudo for a system service), then `hw down`, and start that service"
        raise Refused(
            "the platform has no permission to create cgroups", hint=hint if systemd.is_running() else "run it as root"
        )
    if missing := set(controllers).difference(delegation.controllers_file.read_text().split()):
        raise Refused(f"the cgroup controller `{min(missing)}` is unavailable", hint=delegation.hint)
    return delegation


def holder_name(home: str | Path) -> str:
    """Return the name of the home's holder service."""
    return f"headworks-units-{_home_id(home)}.service"


def slice_name(home: str | Path) -> str:
    """Return the slice of an installed holder. In slice names, a dash separates levels."""
    return f"system-headworks_{_home_id(home)}.slice"


def runtime_name(home: str | Path) -> str:
    """Return the name of the runtime directory of the home's containers, which an installed holder provides."""
    return f"headworks-{_home_id(home)}"


@cache
def _home_id(home: str | Path) -> str:
    return hashlib.blake2b(os.fsencode(os.path.realpath(home)), digest_size=4).hexdigest()


@cache
def subtree_of(home: str) -> Path | None:
    """Return the path of the home's subtree, which need not exist yet, or None without cgroup support."""
    delegation = _own_delegation()
    return None if delegation is None else delegation.parent / holder_name(home)


def ensure_subtree(home: str, controllers: Iterable[str] = ()) -> Path:
    """Set up the subtree and return its path, or raise Refused. The first call may wait for systemd."""
    delegation = require_cgroups(controllers)
    subtree = delegation.parent / holder_name(home)
    with _setup:
        if not (subtree / KEEP).is_dir():
            if delegation.kind == "installed":
                raise Refused(f"{subtree.name} is not running", hint=f"run `sudo systemctl start {subtree.name}`")
            if delegation.kind == "transient":
                _start_holder(subtree)
            else:
                (subtree / KEEP).mkdir(parents=True)
        control = subtree / "cgroup.subtree_control"
        if disabled := CONTROLLERS.difference(control.read_text().split()):
            available = disabled.intersection((subtree / "cgroup.controllers").read_text().split())
            control.write_text(" ".join(f"+{name}" for name in available))
    return subtree


def is_setting_up_subtree() -> bool:
    """Whether a thread is in `ensure_subtree`, which waits up to `START_TIMEOUT_S` for systemd."""
    return _setup.locked()


def release_subtree(home: str) -> None:
    """Remove a subtree that was created on demand. Call this at shutdown, after the last run has exited."""
    delegation, subtree = _own_delegation(), subtree_of(home)
    if delegation is None or subtree is None or delegation.kind == "installed":
        return
    with suppress(OSError):  # it was never created, or is still in use
        for pid in map(int, (subtree / KEEP / "cgroup.procs").read_text().split()):
            if pid:  # 0 stands for a process in another PID namespace
                os.kill(pid, signal.SIGKILL)
        if delegation.kind == "direct":
            remove_group(subtree)


def remove_group(group: Path) -> None:
    """Remove a cgroup and its descendants if it exists. Raises OSError if it contains processes."""
    for directory, _, _ in os.walk(group, topdown=False):
        with suppress(FileNotFoundError):
            os.rmdir(directory)


def holder_unit_file(home: Path, user: str) -> str:
    """Return the unit file of the holder for a system service that runs as `user`."""
    shared = CGROUP_MOUNT / "system.slice" / slice_name(home)
    lines = (
        "# Written by `hw install-service`. Stopping this service terminates all units that have cgroup limits.",
        "[Unit]",
        "Description=Headworks unit cgroups",
        f"ConditionPathExists={CGROUP_MOUNT}/cgroup.controllers",
        "",
        "[Service]",
        *HOLDER_SETTINGS,
        f"User={user}",
        f"Slice={shared.name}",
        f"RuntimeDirectory={runtime_name(home)}",
        "RuntimeDirectoryMode=0700",
        f"ExecStartPre=+/bin/chown {user} {shared}/cgroup.procs",
        f"ExecStart=/bin/sh -ec '{_holder_script(shared / holder_name(home))}'",
        "Restart=always",
    )
    return "".join(f"{line}\n" for line in lines)


def _holder_script(subtree: Path) -> str:
    """A cgroup that enables controllers for its children must not contain processes itself."""
    return f"mkdir -p {subtree}/{KEEP}; echo 0 > {subtree}/{KEEP}/cgroup.procs; sleep infinity &"


def _start_holder(subtree: Path) -> None:
    settings = [*HOLDER_SETTINGS, "Description=Headworks unit cgroups", "RefuseManualStop=yes"]  # as by needrestart
    if (service := _own_group().rpartition("/")[2]).endswith(".service"):
        settings.append(f"Before={service}")  # at shutdown, the platform stops its units first
    command = ["systemd-run", *systemd.scope(), "--quiet", "--collect", f"--unit={subtree.name}"]
    command += [f"--slice={subtree.parent.name}", *(f"--property={setting}" for setting in settings)]
    command += ["/bin/sh", "-ec", _holder_script(subtree)]
    environment = {**os.environ, **systemd.missing_variable()}
    try:
        subprocess.run(command, env=environment, capture_output=True, text=True, check=True, timeout=START_TIMEOUT_S)
    except (subprocess.CalledProcessError, subprocess.TimeoutExpired) as error:
        reason = error.stderr.strip() if isinstance(error, subprocess.CalledProcessError) else "timed out"
        hint = f"see `{systemd.by_hand('status', subtree.name)}`"
        raise Refused(f"systemd did not start {subtree.name}: {reason}", hint=hint) from None
