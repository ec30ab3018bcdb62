"""Checks whether this machine can run rootless containers, and prepares a service user for them."""

import shutil
import subprocess
from collections.abc import Iterable
from pathlib import Path

from headworks.errors import Refused
from headworks.foundation import files
from headworks.foundation.procfs import has_cgroup_v2
from headworks.host.cgroups.delegation import require_cgroups, runtime_name
from headworks.host.containers.podman import TOOL_PATH, require_tools
from headworks.native.accounts import Account, account_of, effective_uid
from headworks.native.files import set_owner

SUBORDINATE_IDS = 65536
# Above the ranges that useradd and systemd-nspawn assign by default.
FIRST_SUBORDINATE_ID = 1_900_000_000
_ID_FILES = {Path("/etc/subuid"): "--add-subuids", Path("/etc/subgid"): "--add-subgids"}


def require_machine() -> None:
    """Raise Refused, with the reason and the remedy, unless this user can run containers on this machine."""
    if not has_cgroup_v2():
        raise Refused("this machine does not use cgroup v2", hint="boot with systemd.unified_cgroup_hierarchy=1")
    if effective_uid() == 0:
        hint = "run the platform as an unprivileged user, as `boot.sh --containers` sets it up"
        raise Refused("containers are rootless, but the platform runs as root", hint=hint)
    require_tools("podman", "skopeo", "crun", "newuidmap", "catatonit")
    try:
        user = account_of(effective_uid())
    except KeyError:
        raise Refused(f"UID {effective_uid()} has no user name", hint="add the user to /etc/passwd") from None
    for path, option in _ID_FILES.items():
        if missing_range(files.lines_of(path), user):
            hint = f"run `sudo hw install-service`, or `sudo usermod {option} FIRST-LAST {user.pw_name}`"
            raise Refused(f"user {user.pw_name} has no subordinate IDs in {path}", hint=hint)


def require_containers() -> None:
    """Like `require_machine`, but also require cgroups. Valid only in the system process."""
    require_machine()
    require_cgroups()


def missing_range(lines: Iterable[str], user: Account) -> str:
    """Return an unused range `FIRST-LAST` of a subordinate ID file, or "" if the user already has a range."""
    first = FIRST_SUBORDINATE_ID
    for owner, *numbers in (line.strip().split(":") for line in lines):
        if len(numbers) == 2 and all(map(str.isdecimal, numbers)):
            if owner in (user.pw_name, str(user.pw_uid)):
                return ""
            first = max(first, sum(map(int, numbers)))
    return f"{first}-{first + SUBORDINATE_IDS - 1}"


def prepare_user(home: Path, user: Account) -> str:
    """As root, give a service user subordinate IDs and a runtime directory. Returns a warning on failure."""
    if not has_cgroup_v2() or not shutil.which("podman", path=TOOL_PATH):
        return ""
    try:
        directory = Path("/run", runtime_name(home))  # after a reboot, the cgroup holder service creates it
        directory.mkdir(mode=0o700, exist_ok=True)
        set_owner(directory, user.pw_uid, user.pw_gid)
        for path, option in _ID_FILES.items():
            if ids := missing_range(files.lines_of(path), user):
                command = ["usermod", option, ids, user.pw_name]
                subprocess.run(command, env={"PATH": TOOL_PATH}, capture_output=True, text=True, check=True)
    except (OSError, subprocess.CalledProcessError) as error:
        return f"warning: cannot prepare {user.pw_name} for containers: {str(getattr(error, 'stderr', error)).strip()}"
    return ""
