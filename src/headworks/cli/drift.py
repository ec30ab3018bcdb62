"""What runs with old files or old code, and the command that brings it up to date.

* Configuration files that were edited and not applied. `hw up DIRECTORY` and `hw apply` note which files they read
  (`runtime/applied-files`); later commands compare these with the files as they are, which takes a millisecond. Only
  changed files are parsed, so a new comment does not count. The platform itself never reads the files again.
* Services that started before a `${file:…}`, `${secret:…}` or `env_file:` was changed. The old text is not kept, since
  it may be a password: only what the file system tells counts. Most platforms have no such files; then the system
  process is not asked.
* A system process or session that runs the code from before an update. The system process replaces the broker by itself
  (`system/processes/own_process.py`).

`hw doctor` says the same: `checks/units.py`, `checks/processes.py`.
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
STARTED_S = 10.0  # a process that is younger may not have noted its code yet


def note_files(home: Path, loaded: Loaded) -> None:
    """Keep which files the applied configuration was read from. A home of another user stays as it is."""
    folder, units = loaded.spec.root, loaded.spec.units.values()
    about = {
        "digest": loaded.spec.digest,
        "layers": [as_typed(layer) for layer in loaded.layers],
        "files": {as_typed(file): _mark(file) for file in (*loaded.files, *loaded.folders)},
        "folder": folder,
        "led_to": os.path.realpath(folder),
        "release": next((unit.release for unit in units), ""),
    }
    if recipe_files := loaded.provisioning.user_files():
        about["recipe_files"] = list(map(as_typed, recipe_files))
    if folders := folders_of(units):
        about |= {"folders": folders, "patterns": patterns_of(units)}
    if reads := files_read(home, units):
        about |= {"reads": reads, "states": _states(reads)}
    with suppress(OSError):
        disk_reserve.replace(home / Layout.APPLIED_FILES, json.dumps(about).encode(), durable=True, shared=True)


def note_states(home: Path) -> None:
    """Keep how the files look that services have just read again."""
    if applied_from(home).reads:
        with suppress(OSError, ValueError, LookupError):
            about = json.loads((home / Layout.APPLIED_FILES).read_bytes())
            about["states"] = _states(about["reads"])
            files.replace(home / Layout.APPLIED_FILES, json.dumps(about).encode(), durable=True, shared=True)


def _states(paths: Iterable[str]) -> dict[str, FileState]:
    """Those of a network drive that is away are left out."""
    from headworks.file_timeouts import each_in_time  # slow to import

    known = list(paths)
    found = each_in_time(state_of, known, FILE_S_MAX)
    return {path: state for path, state in zip(known, found, strict=True) if isinstance(state, FileState)}


def layers_of(home: Path, digest: str) -> list[str]:
    """The files that were named when the configuration with this digest was applied; none when that is not known."""
    return list(_noted(home, digest).layers)


def edited(home: Path, digest: str) -> str | None:
    """A sentence when the files no longer say what runs, with the command that applies them; else None."""
    noted = _noted(home, digest)
    changed = [shortest_path(file) for file, mark in noted.files.items() if _mark(file) != mark]
    has_moved = noted.release_in(noted.folder) != noted.release  # the folder is a link
    if not (changed or has_moved) or _says_the_same(home, noted):
        return None
    first, *more = map(shortest_path, noted.layers)
    if not os.path.exists(noted.layers[0]):
        return (
            f"{first} is missing, but its units keep running; restore the file, or run `hw up DIRECTORY` with its "
            "new location"
        )
    what = f"{changed[0]} has unapplied changes" if changed else ""
    if has_moved:
        first = shortest_path(noted.folder)
        what = f"{first} now resolves to a different directory"
    named = " ".join([shlex.quote(first), *(f"-f {shlex.quote(layer)}" for layer in more)])
    return f"{what}; run `hw apply {named}` to update the platform"


def warn_of_edits(cli: CliContext, client: Client) -> None:
    """Say so on stderr. If the platform cannot be asked, the command itself says that."""
    with suppress(Error):
        answer: Answer = Client(client.home, read_s=2.0).call("GET", "/v1/platform")
        if text := edited(client.home, answer["digest"]):
            cli.message(text, "yellow")


def _noted(home: Path, digest: str) -> AppliedFrom:
    noted = applied_from(home)
    return noted if noted.digest == digest else AppliedFrom()


def _says_the_same(home: Path, noted: AppliedFrom) -> bool:
    from headworks.config import Checks, load

    try:
        return load(noted.layers, checks=Checks.here(str(home))).spec.digest == noted.digest
    except Error:
        return False


def _mark(file: str) -> str:
    """What changes with a file, or with the names in a folder."""
    try:
        if os.path.isdir(file):
            return hashlib.blake2b("\0".join(sorted(os.listdir(file))).encode("utf-8", "surrogateescape")).hexdigest()
        return hashlib.blake2b(Path(file).read_bytes(), digest_size=16).hexdigest()
    except OSError:
        return ""


def files_read(home: Path, units: Iterable[UnitSpec]) -> dict[str, list[str]]:
    """The files that services read when they start, each with the full names of these services."""
    from headworks.config.cluster_connection import files_of
    from headworks.config.env_files import env_files_of
    from headworks.config.reading.variables import late_references

    found: dict[str, list[str]] = {}
    for unit in units:
        texts = (*unit.env.values(), *unit.command, *unit.listen.values()) if unit.kind == "service" else ()
        texts += tuple(unit.stage.texts().values()) if unit.stage else ()
        refs = {ref for text in texts if "${" in text for ref in late_references(text)}
        for kind, name in sorted(refs):
            path = name if kind == "file" else str(home / Layout.SECRETS / name)
            found.setdefault(path, []).append(unit.full_name)
        if unit.kind == "service":
            for path in files_of(home, unit.streams):
                found.setdefault(path, []).append(unit.full_name)
            for path in sorted({file.path for each in env_files_of(unit, str(home)) for file in each}):
                found.setdefault(path, []).append(unit.full_name)
    return found


def warn_of_outdated(cli: CliContext, client: Client, restarted: Collection[str] = ()) -> None:
    """Say on stderr which services run with an old text. Those that are just being `restarted` do not."""
    for line in outdated(client, restarted):
        cli.message(line, "yellow")


def outdated(client: Client, restarted: Collection[str] = ()) -> list[str]:
    """A sentence for each changed file, with the command that brings the new text in."""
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
    """What `outdated` says of these entries of `hw.ps/1`."""
    from headworks.file_timeouts import each_in_time  # slow to import

    started: dict[str, float] = {}  # of each unit the run that started first
    for unit in units:
        name, at = f"{unit['app']}/{unit['name']}", float(unit["started_at"] or 0)
        if unit["pid"] and at and name not in restarted:
            started[name] = min(at, started.get(name, at))
    states = each_in_time(state_of, list(noted.reads), FILE_S_MAX)
    for (path, readers), state in zip(noted.reads.items(), states, strict=True):
        if isinstance(state, Error):
            return  # a network drive is away: this command does not wait for each of its files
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
    """A sentence for each missing folder in which applied units wait for files."""
    return list(missing_folders(applied_from(home).folders, unit))


def missed_files(home: Path, unit: str) -> list[str]:
    """A sentence for each file trigger of a unit that misses a file because of its capitals."""
    patterns = applied_from(home).patterns.get(unit)
    return list(other_cases(patterns)) if patterns else []


def refuse_first_version(client: Client, action: str) -> None:
    """Raises Refused if the system process is the 0.1.0 preview, which ignores parameters such as `names`."""
    if "names" not in client.call("GET", "/v1/units", names=1, limit=1):
        hint = "run `hw self-update --installed`; units keep running"
        raise Refused(f"cannot {action}: the system process runs older code that does not support this", hint=hint)


def older_system(home: Path, pid: int | None) -> str:
    """What to tell about the system process with this pid; empty when it runs the installed code, or that of a version
    that `hw upgrade` has installed for this platform.
    """

    folder = home / Layout.SYSTEM_FOLDER
    if (
        pid is None
        or is_of_another_installation(home)
        or _is_young(folder / "pid")
        or installed_code.is_current(folder, installed_code.EVERYTHING, str(pid))
    ):
        return ""
    return "the system process runs older code than this `hw`: run `hw self-update --installed` (units keep running)"


def other_version(home: Path) -> str:
    """What `hw up` of another installation says: it does not change the version that `hw upgrade` has chosen."""
    from headworks.host.platform_versions import versions_of

    found = versions_of(home)
    own = found.get(found.current) if found is not None else None
    if own is None or not is_of_another_installation(home):
        return ""
    if installed_code.recorded(home / Layout.SYSTEM_FOLDER)[0] == installed_code.digest(installed_code.EVERYTHING):
        return ""
    what = f"the platform is pinned to Headworks {own.name} by `hw self-update`"
    return f"{what}; this `hw` is version {headworks.__version__}"


def is_of_another_installation(home: Path) -> bool:
    """Whether `hw upgrade` has chosen a version that is not the one of this command."""
    from headworks.host.platform_versions import environment, versions_of

    found = versions_of(home)
    own = found.get(found.current) if found is not None else None
    return own is not None and environment(home, own).resolve() != Path(sys.prefix).resolve()


def older_sessions(home: Path) -> Iterator[str]:
    """The ids of living sessions that run older code than the command, or than the platform's own version."""
    is_other, system = is_of_another_installation(home), home / Layout.SYSTEM_FOLDER
    now = installed_code.recorded(system)[0] if is_other else installed_code.digest(installed_code.EVERYTHING)
    for file in sorted((home / Layout.SESSIONS_FOLDER).glob("*/pid")):
        if running_pid(file) is not None and not _is_young(file) and installed_code.recorded(file.parent)[0] != now:
            yield file.parent.name


def _is_young(file: Path) -> bool:
    try:
        return abs(time.time() - file.stat().st_mtime) < STARTED_S
    except OSError:
        return True
