"""The versions of Headworks that a platform can run with, since its first `hw self-update`.

The home's `modules/headworks` contains:

    versions.json      all versions, and their states
    launcher.py        the copy of `host/launcher.py` that starts the current one
    version/0.2.0      a version's virtual environment
    logs/install.log   the output of the last installation

The version from before the first upgrade stays where it was installed: `python` is its absolute path. Without
`versions.json` boot starts the installation whose `hw up` started the platform.

Updates preserve unknown fields. Used by `operations/self_update/`,
`system/startup/version_trial.py`, `system/api/deployment/apps.py`.
"""

import os
import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Literal

import msgspec

from headworks.errors import Conflict, Unavailable
from headworks.foundation import files
from headworks.home import Layout
from headworks.host import launcher, processes
from headworks.host.boot_process import interpreter, start_system_with

HEALTHY_FOR_S = 60.0
KEPT = 2  # known good versions to keep besides the current one
SHOWN_MAX = 50  # in the history
BROKEN = "its environment is broken"  # prefix of a stored `reason`
REINSTALL = "reinstall that version with `hw self-update FILE`"

State = Literal["trial", "good", "rejected", "removed"]


class Version(msgspec.Struct, frozen=True):
    """A version of Headworks. `python` is relative to `modules/headworks`.

    `starts`, `started_at` and `log_from` track its trial. `proved_at` is when it last passed a trial, and `ended_at`
    when it was replaced.
    """

    number: int
    name: str
    python: str
    state: State
    source: str = ""
    by: str = ""
    at: float = 0.0
    healthy_for_s: float = HEALTHY_FOR_S
    starts: int = 0
    started_at: float = 0.0
    log_from: int = 0
    proved_at: float = 0.0
    ended_at: float | None = None
    reason: str = ""

    @property
    def is_installed_here(self) -> bool:
        """Whether `hw self-update` created its environment."""
        return not self.python.startswith("/")

    @property
    def is_removed(self) -> bool:
        """Whether its environment was deleted. A bundle's installer leaves a link to its current version."""
        if self.is_installed_here:
            return self.state == "removed"
        directory = os.path.dirname(os.path.dirname(self.python))
        is_replaced = os.path.islink(directory) and os.readlink(directory) == "../current"
        return is_replaced or not os.path.lexists(self.python)


class Versions(msgspec.Struct, frozen=True):
    """All versions, newest last. `units` is the directory of the units' `python`, if it is not ours."""

    current: int
    versions: tuple[Version, ...]
    units: str = ""

    def get(self, number: int) -> Version | None:
        """The version with this number."""
        return next((version for version in self.versions if version.number == number), None)

    @property
    def rejected(self) -> Version | None:
        """The newest version, if it failed and was rolled back."""
        newest = self.versions[-1]
        return newest if newest.state == "rejected" and newest.number != self.current else None


def versions_of(home: str | Path) -> Versions | None:
    """Load the record. None if `hw self-update` was never used here, or the record is missing or corrupt."""
    try:
        return msgspec.convert(launcher.read(str(Path(home) / Layout.PLATFORM_VERSIONS)), Versions)
    except OSError, msgspec.ValidationError, ValueError, LookupError, TypeError:
        return None


def launcher_argv(home: str | Path) -> list[str]:
    """The launcher's command line, or an empty list if the home has no managed versions."""
    directory = Path(home).absolute() / Layout.PLATFORM_VERSIONS
    python = interpreter(home) or shutil.which("python3")
    if python is None or versions_of(home) is None or not (directory / "launcher.py").exists():
        return []
    return [python, "-I", "-S", "-X", "utf8", str(directory / "launcher.py"), str(Path(home).absolute())]


def running_version(home: str | Path, pid: int | None) -> Version | None:
    """The version of the system process `pid`, or None if the launcher did not start it."""
    number = 0 if pid is None else int(processes.environment(pid).get(launcher.VARIABLE.encode(), 0))
    versions = versions_of(home) if number else None
    return versions.get(number) if versions is not None else None


@contextmanager
def changed(home: str | Path) -> Iterator[dict[str, Any]]:
    """Lock and yield the record, and write it back if the block modifies it and does not raise."""
    directory = str(Path(home) / Layout.PLATFORM_VERSIONS)
    with launcher.locked(directory):
        record = launcher.read(directory)
        before = msgspec.json.encode(record)
        yield record
        if msgspec.json.encode(record) != before:
            launcher.write(directory, record)


def create(home: Path, first: Version, units: str) -> None:
    """Create the record with the running version, unless it exists."""
    directory = home / Layout.PLATFORM_VERSIONS
    with launcher.locked(str(directory)):
        if versions_of(home) is None:
            record = msgspec.to_builtins(Versions(first.number, (first,), units))
            record["versions"][0]["told"] = first.state  # suppresses the state change event
            launcher.write(str(directory), record)


def install_launcher(home: Path) -> None:
    """Copy this version's launcher into the home, unless it is already there. Raises OSError."""
    copy = home / Layout.PLATFORM_VERSIONS / "launcher.py"
    code = Path(launcher.__file__).read_bytes()
    if not copy.exists() or copy.read_bytes() != code:
        files.replace(copy, code, durable=True, shared=True)


def switch(home: Path, version: Version) -> None:
    """Make another version the current one; boot starts it at the next start of the system process."""
    now = time.time()
    install_launcher(home)
    with changed(home) as record:
        known = {entry["number"]: entry["name"] for entry in record["versions"]}
        if launcher.current(record)["state"] == "trial" or known.get(version.number, version.name) != version.name:
            hint = "check `hw versions`, then try again"
            raise Conflict("cannot change the version: another Headworks update started first", hint=hint)
        launcher.current(record)["ended_at"] = now
        others = [entry for entry in record["versions"] if entry["number"] != version.number]
        expired = [entry["number"] for entry in others if entry["state"] in {"rejected", "removed"}][:-SHOWN_MAX]
        kept = [entry for entry in others if entry["number"] not in expired]
        record["versions"] = sorted([*kept, msgspec.to_builtins(version)], key=lambda entry: entry["number"])
        record["current"] = version.number
    argv = launcher_argv(home)
    if not argv:
        raise Unavailable(
            "cannot change the version: no boot process is installed in the home directory",
            hint="install it with `hw up`",
        )
    start_system_with(home, argv)


def prove(home: str | Path, number: int) -> bool:
    """Mark a version as having passed its trial. Returns False unless it is current and on trial."""
    with changed(home) as record:
        version = launcher.current(record)
        if version["number"] != number or version["state"] != "trial":
            return False
        version["state"], version["proved_at"] = "good", time.time()
        return True


def defect(home: str | Path, version: Version) -> str:
    """The reason why a version cannot start; empty if none is known."""
    return launcher.defect(str(Path(home) / Layout.PLATFORM_VERSIONS), version.python)


def record_fallback(home: str | Path, running: int) -> None:
    """Reject the proved versions that the launcher skipped, once the version `running` has opened the home.

    The launcher leaves them current: if no older version can read the home, restoring their Python must revive them.
    """
    with changed(home) as record:
        while record["current"] != running and len(launcher.proved(record)) > 1:
            version = msgspec.convert(launcher.current(record), Version)
            if version.state != "good" or not (reason := defect(home, version)):
                return
            launcher.reject(record, f"{BROKEN} ({reason})", time.time())


def broken_version(home: str | Path) -> str:
    """A sentence if the last chosen version cannot start, until the next upgrade or rollback; otherwise empty."""
    versions = versions_of(home)
    if versions is None or (current := versions.get(versions.current)) is None:
        return ""
    if reason := defect(home, current):
        return f"Headworks {current.name} cannot start because {BROKEN} ({reason})"
    for version in reversed(versions.versions):
        if (
            current.state == "good"
            and version.reason.startswith(BROKEN)
            and (version.ended_at or 0) > current.proved_at
        ):
            return f"Headworks {version.name} was rolled back to {current.name} because {version.reason}"
    return ""


def needed(installed: Versions, started_at: list[float]) -> set[str]:
    """The names of the versions whose environments must be kept.

    `started_at` holds the start times of all live runs, which import modules from the environment they started with.
    """
    good = sorted(
        (version for version in installed.versions if version.state == "good"), key=lambda version: -version.proved_at
    )
    keep = {installed.current, *(version.number for version in good[: KEPT + 1])}
    keep |= {version.number for version in installed.versions if version.state == "trial"}
    for version in installed.versions:
        if any(version.at <= at <= (version.ended_at or time.time()) for at in started_at):
            keep.add(version.number)
    return {version.name for version in installed.versions if version.number in keep}


def environment(home: str | Path, version: Version) -> Path:
    """The directory of a version's virtual environment."""
    python = os.path.join(home, Layout.PLATFORM_VERSIONS, version.python)
    return Path(python).parent.parent


def history(installed: Versions) -> list[dict[str, Any]]:
    """The versions as releases of the app `headworks`, as `hw releases` shows them."""
    labels = {"trial": "upgrading", "good": "released", "rejected": "rolled back", "removed": "released"}
    return [
        {
            "number": entry.number, "name": entry.name, "digest": "", "source": entry.source, "by": entry.by,
            "at": entry.at,
            "state": "current" if entry.number == installed.current and entry.state == "good" else labels[entry.state],
            "reason": entry.reason or ("no longer installed" if entry.is_removed else ""),
            "ended_at": entry.ended_at, "in_use": entry.number == installed.current,
        }
        for entry in installed.versions
    ]  # fmt: skip


def note(installed: Versions | None) -> str:
    """A note on a trial in progress or a rollback, or an empty string."""
    current = installed.get(installed.current) if installed is not None else None
    if installed is None or current is None:
        return ""
    if current.state == "trial":
        return f"Headworks {current.name} is in its trial period and will be rolled back if it fails"
    if (rejected := installed.rejected) is not None:
        return f"Headworks {rejected.name} failed and was rolled back to {current.name}: {last_line(rejected.reason)}"
    return ""


def last_line(reason: str) -> str:
    """The last line of a failure reason, which in a traceback is the error itself."""
    return reason.rpartition("\n")[2]
