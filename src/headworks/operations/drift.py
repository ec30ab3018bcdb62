"""Detects outdated configuration and code, and suggests the command that updates it.

* Configuration files that were edited but not applied. `hw up DIRECTORY` and `hw apply` record the files they read
  (`runtime/applied-files`); later commands compare them with the current files, which takes a millisecond. They are
  parsed only after a change, so that a new comment is not reported. The platform never rereads them.
* Services that started before a `${file:…}`, `${secret:…}` or `env_file:` changed. The old contents may be a password
  and are not kept, so only file metadata is compared. Most platforms have no such files, and then the system process is
  not queried.
* A system process or session that runs code from before an update. The system process replaces the broker automatically
  (`system/processes/own_process.py`).

`hw doctor` reports the same problems: `doctor/units.py`, `doctor/processes.py`.
"""

import sys
import time
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from pathlib import Path

lazy import msgspec

import headworks
from headworks.client import Client
from headworks.client.responses import Platform, Units, UnitShape
from headworks.config.reading.applied_from import (
    AppliedFrom,
    FileState,
    applied_from,
    shortest_path,
    state_of,
)
from headworks.errors import Error
from headworks.foundation.sizes import first_few
from headworks.home import Layout, apps_directory
from headworks.host import installed_code
from headworks.host.processes import running_pid
from headworks.names import short
from headworks.operations.applied_files import FILE_S_MAX, edited, files_read
from headworks.operations.listener import Reporter
from headworks.operations.machine_hints import missing_directories, other_cases
lazy from headworks.foundation.file_timeouts import map_with_timeout
lazy from headworks.host.platform_versions import environment, versions_of
lazy from headworks.model.specs import UnitSpec

NAMES_SHOWN_MAX = 5
STARTUP_GRACE_S = 10.0  # a younger process may not have recorded its code digest yet


def warn_of_edits(report: Reporter, client: Client) -> None:
    """Warn about unapplied edits. An unreachable platform is left for the command itself to report."""
    with suppress(Error):
        response: Platform = Client(client.home, read_s=2.0).fetch(Platform, "GET", "/v1/platform")
        if text := edited(client.home, response["digest"]):
            report(text, "yellow")


def warn_of_outdated(report: Reporter, client: Client, restarted: Collection[str] = ()) -> None:
    """Warn about services that use the old contents of a file, except those being `restarted`."""
    for line in outdated(client, restarted):
        report(line, "yellow")


def outdated(client: Client, restarted: Collection[str] = ()) -> list[str]:
    """A warning for each changed file, with the command that restarts its readers."""
    applied = applied_from(client.home)
    with suppress(Error):
        reads = dict(applied.reads)
        for path, readers in _read_by_apps(client).items():
            reads[path] = (*reads.get(path, ()), *readers)
        if reads:
            units = client.at_once().fetch(Units, "GET", "/v1/units")["units"]
            return list(sentences(applied._replace(reads=reads), units, restarted))
    return []


def _read_by_apps(client: Client) -> dict[str, list[str]]:
    """`files_read` for deployed apps, without the files of releases, which only a deployment changes."""
    releases = tuple(f"{path}/" for path in Path(apps_directory(str(client.home.absolute()))).glob("*/version"))
    if not releases:
        return {}
    units = (client.at_once().config(everything=True)["spec"] or {}).get("units", {})
    deployed = (msgspec.convert(unit, UnitSpec) for unit in units.values() if unit.get("content"))
    reads = files_read(client.home, deployed)
    return {path: readers for path, readers in reads.items() if not path.startswith(("${", *releases))}


def sentences(applied: AppliedFrom, units: Iterable[UnitShape], restarted: Collection[str]) -> Iterator[str]:
    """The warnings of `outdated` for these entries of `hw.ps/1`."""
    started: dict[str, float] = {}  # the earliest start among each unit's running instances
    for unit in units:
        name, at = f"{unit['app']}/{unit['name']}", float(unit["started_at"] or 0)
        if unit["pid"] and at and name not in restarted:
            started[name] = min(at, started.get(name, at))
    states = map_with_timeout(state_of, list(applied.reads), FILE_S_MAX)
    for (path, readers), state in zip(applied.reads.items(), states, strict=True):
        if isinstance(state, Error):
            return  # a network drive is unresponsive; do not wait for each of its files
        before = applied.states.get(path, FileState())
        old = [short(name) for name in readers if name in started and state.differs(before, started[name])]
        if old:
            names = first_few(old, NAMES_SHOWN_MAX)
            runs = "runs" if len(old) == 1 else "run"
            shown = shortest_path(path)
            yield (
                f"{shown} has changed, but {names} still {runs} with the old contents; run `hw restart {' '.join(old)}`"
            )


def missing_directory_warnings(home: Path, unit: str = "") -> list[str]:
    """A warning for each missing directory that applied units watch for files."""
    return list(missing_directories(applied_from(home).folders, unit))


def missed_files(home: Path, unit: str) -> list[str]:
    """A warning for each file trigger of a unit that misses a file only because of letter case."""
    patterns = applied_from(home).patterns.get(unit)
    return list(other_cases(patterns)) if patterns else []


def older_system(home: Path, pid: int | None) -> str:
    """A warning if the system process with this PID runs outdated code.

    Empty if it runs the installed code, or a version that `hw self-update` installed for this platform.
    """

    if pid is None or is_of_another_installation(home) or not _runs_other_code(home / Layout.SYSTEM_FOLDER, pid):
        return ""
    return "the system process runs older code than this `hw`: run `hw self-update --installed` (units keep running)"


def _runs_other_code(directory: Path, pid: int) -> bool:
    """A process records its digest after it has started, which takes arbitrarily long on an overloaded machine.

    Without a record, it is outdated only if Headworks was installed after its start.
    """
    code, owner = installed_code.recorded(directory)
    if owner == str(pid):
        return code != installed_code.digest(installed_code.EVERYTHING)
    try:
        return (directory / "pid").stat().st_mtime < Path(headworks.__file__).stat().st_mtime
    except OSError:
        return False


def other_version(home: Path) -> str:
    """The notice that `hw up` from another installation leaves the version pinned by `hw self-update` in place."""
    versions = versions_of(home)
    pinned = versions.get(versions.current) if versions is not None else None
    if pinned is None or not is_of_another_installation(home):
        return ""
    if installed_code.recorded(home / Layout.SYSTEM_FOLDER)[0] == installed_code.digest(installed_code.EVERYTHING):
        return ""
    notice = f"the platform is pinned to Headworks {pinned.name} by `hw self-update`"
    return f"{notice}; this `hw` is version {headworks.__version__}"


def is_of_another_installation(home: Path) -> bool:
    """Whether `hw self-update` has pinned the platform to an installation other than this command's."""
    versions = versions_of(home)
    pinned = versions.get(versions.current) if versions is not None else None
    return pinned is not None and environment(home, pinned).resolve() != Path(sys.prefix).resolve()


def older_sessions(home: Path) -> Iterator[str]:
    """The IDs of running sessions whose code is older than this command or the platform's pinned version."""
    is_other, system = is_of_another_installation(home), home / Layout.SYSTEM_FOLDER
    expected = installed_code.recorded(system)[0] if is_other else installed_code.digest(installed_code.EVERYTHING)
    for file in sorted((home / Layout.SESSIONS_FOLDER).glob("*/pid")):
        if (
            running_pid(file) is not None
            and not _is_young(file)
            and installed_code.recorded(file.parent)[0] != expected
        ):
            yield file.parent.name


def _is_young(file: Path) -> bool:
    try:
        return abs(time.time() - file.stat().st_mtime) < STARTUP_GRACE_S
    except OSError:
        return True
