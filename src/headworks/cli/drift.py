"""Detects outdated configuration and code, and suggests the command that updates it.

* Configuration files that were edited but not applied. `hw up DIRECTORY` and `hw apply` record the files they read
  (`runtime/applied-files`); later commands compare them with the current files, which takes a millisecond. They are
  parsed only after a change, so that a new comment is not reported. The platform never rereads them.
* Services that started before a `${file:…}`, `${secret:…}` or `env_file:` changed. The old contents may be a password
  and are not kept, so only file metadata is compared. Most platforms have no such files, and then the system process is
  not queried.
* A system process or session that runs code from before an update. The system process replaces the broker automatically
  (`system/processes/own_process.py`).

`hw doctor` reports the same problems: `checks/units.py`, `checks/processes.py`.
"""

from __future__ import annotations

import hashlib
import json
import os
import shlex
import sys
import time
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import headworks
from headworks import disk_reserve, files
from headworks.cli.context import CliContext
from headworks.cli.machine_hints import folders_of, missing_folders, other_cases, patterns_of
from headworks.client import Answer, Client
from headworks.config.reading.applied_from import (
    AppliedFrom,
    FileState,
    applied_from,
    as_typed,
    shortest_path,
    state_of,
)
from headworks.errors import Error, Refused
from headworks.home import Layout, apps_folder
from headworks.host import installed_code
from headworks.host.processes import running_pid
from headworks.names import short

if TYPE_CHECKING:
    from headworks.config import Loaded
    from headworks.model.specs import UnitSpec

NAMED_MAX = 5
FILE_S_MAX = 1.0
STARTED_S = 10.0  # a younger process may not have recorded its code digest yet


def note_files(home: Path, loaded: Loaded) -> None:
    """Record the files that the applied configuration was read from. Does nothing in another user's home."""
    root, units = loaded.spec.root, loaded.spec.units.values()
    record = {
        "digest": loaded.spec.digest,
        "layers": [as_typed(layer) for layer in loaded.layers],
        "files": {as_typed(file): _mark(file) for file in (*loaded.files, *loaded.folders)},
        "folder": root,
        "led_to": os.path.realpath(root),
        "release": next((unit.release for unit in units), ""),
    }
    if recipe_files := loaded.provisioning.user_files():
        record["recipe_files"] = list(map(as_typed, recipe_files))
    if watched := folders_of(units):
        record |= {"folders": watched, "patterns": patterns_of(units)}
    if reads := files_read(home, units):
        record |= {"reads": reads, "states": _states(reads)}
    with suppress(OSError):
        disk_reserve.replace(home / Layout.APPLIED_FILES, json.dumps(record).encode(), durable=True, shared=True)


def note_states(home: Path) -> None:
    """Record the current metadata of the files that services have just reread."""
    if applied_from(home).reads:
        with suppress(OSError, ValueError, LookupError):
            record = json.loads((home / Layout.APPLIED_FILES).read_bytes())
            record["states"] = _states(record["reads"])
            files.replace(home / Layout.APPLIED_FILES, json.dumps(record).encode(), durable=True, shared=True)


def _states(paths: Iterable[str]) -> dict[str, FileState]:
    """The metadata of these files, omitting those on an unresponsive network drive."""
    from headworks.file_timeouts import each_in_time  # slow to import

    path_list = list(paths)
    states = each_in_time(state_of, path_list, FILE_S_MAX)
    return {path: state for path, state in zip(path_list, states, strict=True) if isinstance(state, FileState)}


def layers_of(home: Path, digest: str) -> list[str]:
    """The files that were specified when the configuration with this digest was applied; empty if unknown."""
    return list(_applied_with_digest(home, digest).layers)


def edited(home: Path, digest: str) -> str | None:
    """A warning if the files differ from the applied configuration, with the command that applies them."""
    applied = _applied_with_digest(home, digest)
    changed = [shortest_path(file) for file, mark in applied.files.items() if _mark(file) != mark]
    has_moved = applied.release_in(applied.folder) != applied.release  # the directory is a symlink
    if not (changed or has_moved) or _has_same_digest(home, applied):
        return None
    first, *more = map(shortest_path, applied.layers)
    if not os.path.exists(applied.layers[0]):
        return (
            f"{first} is missing, but its units keep running; restore the file, or run `hw up DIRECTORY` with its "
            "new location"
        )
    problem = f"{changed[0]} has unapplied changes" if changed else ""
    if has_moved:
        first = shortest_path(applied.folder)
        problem = f"{first} now resolves to a different directory"
    arguments = " ".join([shlex.quote(first), *(f"-f {shlex.quote(layer)}" for layer in more)])
    return f"{problem}; run `hw apply {arguments}` to update the platform"


def warn_of_edits(cli: CliContext, client: Client) -> None:
    """Warn on stderr about unapplied edits. An unreachable platform is left for the command itself to report."""
    with suppress(Error):
        answer: Answer = Client(client.home, read_s=2.0).call("GET", "/v1/platform")
        if text := edited(client.home, answer["digest"]):
            cli.message(text, "yellow")


def _applied_with_digest(home: Path, digest: str) -> AppliedFrom:
    noted = applied_from(home)
    return noted if noted.digest == digest else AppliedFrom()


def _has_same_digest(home: Path, applied: AppliedFrom) -> bool:
    from headworks.config import Checks, load

    try:
        return load(applied.layers, checks=Checks.here(str(home))).spec.digest == applied.digest
    except Error:
        return False


def _mark(file: str) -> str:
    """A hash of a file's contents or of a directory's listing."""
    try:
        if os.path.isdir(file):
            return hashlib.blake2b("\0".join(sorted(os.listdir(file))).encode("utf-8", "surrogateescape")).hexdigest()
        return hashlib.blake2b(Path(file).read_bytes(), digest_size=16).hexdigest()
    except OSError:
        return ""


def files_read(home: Path, units: Iterable[UnitSpec]) -> dict[str, list[str]]:
    """Map each file that services read at startup to the full names of those services."""
    from headworks.config.cluster_connection import files_of
    from headworks.config.env_files import env_files_of
    from headworks.config.reading.variables import late_references

    readers: dict[str, list[str]] = {}
    for unit in units:
        texts = (*unit.env.values(), *unit.command, *unit.listen.values()) if unit.kind == "service" else ()
        texts += tuple(unit.stage.texts().values()) if unit.stage else ()
        refs = {ref for text in texts if "${" in text for ref in late_references(text)}
        for kind, name in sorted(refs):
            path = name if kind == "file" else str(home / Layout.SECRETS / name)
            readers.setdefault(path, []).append(unit.full_name)
        if unit.kind == "service":
            for path in files_of(home, unit.streams):
                readers.setdefault(path, []).append(unit.full_name)
            for path in sorted({file.path for env_files in env_files_of(unit, str(home)) for file in env_files}):
                readers.setdefault(path, []).append(unit.full_name)
    return readers


def warn_of_outdated(cli: CliContext, client: Client, restarted: Collection[str] = ()) -> None:
    """Warn on stderr about services that use the old contents of a file, except those being `restarted`."""
    for line in outdated(client, restarted):
        cli.message(line, "yellow")


def outdated(client: Client, restarted: Collection[str] = ()) -> list[str]:
    """A warning for each changed file, with the command that restarts its readers."""
    noted = applied_from(client.home)
    with suppress(Error):
        reads = dict(noted.reads)
        for path, readers in _read_by_apps(client).items():
            reads[path] = (*reads.get(path, ()), *readers)
        if reads:
            units = client.at_once().call("GET", "/v1/units")["units"]
            return list(sentences(noted._replace(reads=reads), units, restarted))
    return []


def _read_by_apps(client: Client) -> dict[str, list[str]]:
    """`files_read` for deployed apps, without the files of releases, which only a deployment changes."""
    releases = tuple(f"{path}/" for path in Path(apps_folder(str(client.home.absolute()))).glob("*/version"))
    if not releases:
        return {}
    import msgspec

    from headworks.model.specs import UnitSpec

    units = (client.at_once().config(everything=True)["spec"] or {}).get("units", {})
    deployed = (msgspec.convert(unit, UnitSpec) for unit in units.values() if unit.get("content"))
    reads = files_read(client.home, deployed)
    return {path: readers for path, readers in reads.items() if not path.startswith(("${", *releases))}


def sentences(noted: AppliedFrom, units: Iterable[Answer], restarted: Collection[str]) -> Iterator[str]:
    """The warnings of `outdated` for these entries of `hw.ps/1`."""
    from headworks.file_timeouts import each_in_time  # slow to import

    started: dict[str, float] = {}  # the earliest start among each unit's running instances
    for unit in units:
        name, at = f"{unit['app']}/{unit['name']}", float(unit["started_at"] or 0)
        if unit["pid"] and at and name not in restarted:
            started[name] = min(at, started.get(name, at))
    states = each_in_time(state_of, list(noted.reads), FILE_S_MAX)
    for (path, readers), state in zip(noted.reads.items(), states, strict=True):
        if isinstance(state, Error):
            return  # a network drive is unresponsive; do not wait for each of its files
        before = noted.states.get(path, FileState())
        old = [short(name) for name in readers if name in started and state.differs(before, started[name])]
        if old:
            named = ", ".join(old[:NAMED_MAX]) + (f" and {len(old) - NAMED_MAX} more" if len(old) > NAMED_MAX else "")
            runs = "runs" if len(old) == 1 else "run"
            shown = shortest_path(path)
            yield (
                f"{shown} has changed, but {named} still {runs} with the old contents; run `hw restart {' '.join(old)}`"
            )


def without_folder(home: Path, unit: str = "") -> list[str]:
    """A warning for each missing directory that applied units watch for files."""
    return list(missing_folders(applied_from(home).folders, unit))


def missed_files(home: Path, unit: str) -> list[str]:
    """A warning for each file trigger of a unit that misses a file only because of letter case."""
    patterns = applied_from(home).patterns.get(unit)
    return list(other_cases(patterns)) if patterns else []


def refuse_first_version(client: Client, action: str) -> None:
    """Raises Refused if the system process is the 0.1.0 preview, which ignores parameters such as `names`."""
    if "names" not in client.call("GET", "/v1/units", names=1, limit=1):
        hint = "run `hw self-update --installed`; units keep running"
        raise Refused(f"cannot {action}: the system process runs older code that does not support this", hint=hint)


def older_system(home: Path, pid: int | None) -> str:
    """A warning if the system process with this PID runs outdated code.

    Empty if it runs the installed code, or a version that `hw self-update` installed for this platform.
    """

    directory = home / Layout.SYSTEM_FOLDER
    if (
        pid is None
        or is_of_another_installation(home)
        or _is_young(directory / "pid")
        or installed_code.is_current(directory, installed_code.EVERYTHING, str(pid))
    ):
        return ""
    return "the system process runs older code than this `hw`: run `hw self-update --installed` (units keep running)"


def other_version(home: Path) -> str:
    """The notice that `hw up` from another installation leaves the version pinned by `hw self-update` in place."""
    from headworks.host.platform_versions import versions_of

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
    from headworks.host.platform_versions import environment, versions_of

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
        return abs(time.time() - file.stat().st_mtime) < STARTED_S
    except OSError:
        return True
