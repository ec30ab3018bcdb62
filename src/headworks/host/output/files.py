"""The files that hold the output of runs.

    <home>/runtime/units/<app>/<unit>/<instance or 0>/
        stdio/12.19b2c0ffee0.out     what run #12 wrote to stdout; `.err` is stderr
        stdio/….p00000001.out        its next part, outside Linux (`portable_boot/output_pipe.py`)
        stdio/stdout, stdio/stderr   links to the files of the newest run, on Linux
        log/                         the journal: every line of every run, in the segment format

Each run has its own files, so every byte can be attributed to a run, and a raw file can be removed once its run has
ended and its lines are in the journal. The middle part of the name is the creation time, which keeps names unique if
the store is lost and run numbers restart. `drain.py` reads these files.
"""

import os
import shutil
import time
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

from headworks.errors import Refused, Unavailable
from headworks.foundation.files import link
from headworks.home import Layout
from headworks.names import instance_of, is_instance, run_number, split_app, split_instance
from headworks.native import IS_LINUX
from headworks.native.files import open_descriptor, set_owner

STDOUT, STDERR = "stdout", "stderr"
SUFFIXES = {".out": STDOUT, ".err": STDERR}


class Stdio(NamedTuple):
    """The paths for boot's `spawn`; stdout and stderr are the same file when merged."""

    stdin: Path
    stdout: Path
    stderr: Path


class RawFile(NamedTuple):
    """One file that a run writes into."""

    path: Path
    number: int  # of the run
    stream: str
    name: str  # the last part of the path


@lru_cache(maxsize=20_000)
def directory_of(home: Path, instance: str) -> Path:
    """The directory of an instance: `main/web/1` for `main/web.1`, and `main/report/0` for `main/report`."""
    app, unit = split_app(instance)
    name, index = split_instance(unit)
    index = index or "0"
    if not app or not name or ".." in (app, name) or "/" in name or os.sep in instance.replace("/", ""):
        raise Refused(f"cannot use {instance!r} as an instance name", hint="use the form main/web.1")
    return home.joinpath(Layout.UNITS, app, name, index)


def instances(home: Path) -> list[str]:
    """All instances that have a directory, including those of removed units. May raise PermissionError."""
    top = f"{home}/{Layout.UNITS}"
    try:
        apps = os.listdir(top)
    except FileNotFoundError:
        return []
    units = [(app, unit) for app in apps for unit in _names_in(f"{top}/{app}")]
    paths = [(app, unit, index) for app, unit in units for index in _names_in(f"{top}/{app}/{unit}")]
    return [_name(*parts) for parts in sorted(paths) if parts[2].isdigit()]


def has_directory(home: Path, instance: str) -> bool:
    """Whether `instances` would include this name. Checks only that one directory."""
    try:
        directory = directory_of(home, instance)
    except Refused:
        return False
    return instance_in(directory) == instance and os.path.isdir(directory)


def was_unit(home: Path | str, unit: str) -> bool:
    """Whether a unit of this name ever ran here: `main/db`, or `db` in any app."""
    app, _, name = unit.rpartition("/")
    candidates = [f"{candidate}/{name}" for candidate in ([app] if app else _names_in(f"{home}/{Layout.UNITS}"))]
    return any(
        is_instance(candidate) and os.path.isdir(f"{home}/{Layout.UNITS}/{candidate}") for candidate in candidates
    )


def instance_in(directory: Path) -> str:
    """The name of the instance that a directory belongs to."""
    return _name(*directory.parts[-3:])


def _name(app: str, unit: str, index: str) -> str:
    return f"{app}/{unit}" if index == "0" else f"{app}/{unit}.{index}"


def _names_in(directory: str) -> list[str]:
    """List a directory. Empty if it is missing, not a directory, or unreadable."""
    try:
        return os.listdir(directory)
    except FileNotFoundError, NotADirectoryError, PermissionError:
        return []


def raw_files(directory: Path) -> list[RawFile]:
    """The raw files of an instance, oldest run first."""
    stdio = f"{directory}/stdio"
    names = sorted(_raw_names(stdio))
    return [RawFile(Path(stdio, name), number, SUFFIXES[name[-4:]], name) for number, name in names]


def part_path(path: str, part: int) -> str:
    """The path of a part of a raw file. Part 0 is the file itself, and the names sort in order."""
    stem, suffix = os.path.splitext(path)
    return f"{stem}.p{part:08x}{suffix}" if part else path


def run_numbers(directory: Path) -> set[int]:
    """The numbers of the runs that have raw files."""
    return {number for number, _ in _raw_names(f"{directory}/stdio")}


def _raw_names(stdio: str) -> list[tuple[int, str]]:
    """The run number and name of each raw file."""
    try:
        names = os.listdir(stdio)
    except FileNotFoundError:
        return []
    matches = []
    for name in names:
        number, _, rest = name.partition(".")
        if rest[-4:] in SUFFIXES and number.isdigit():
            matches.append((int(number), name))
    return matches


def remove(directory: Path) -> None:
    """Remove an instance's directory, and its parents if they become empty."""
    shutil.rmtree(directory, ignore_errors=True)
    for parent in directory.parents[:2]:  # of the unit and the app
        with suppress(OSError):
            parent.rmdir()


def has_raw_bytes(directory: Path) -> bool:
    """Whether any raw file of an instance is non-empty."""
    try:
        with os.scandir(f"{directory}/stdio") as entries:  # on NTFS, their own sizes are stale
            return any(file.name[-4:] in SUFFIXES and os.stat(file).st_size for file in entries)
    except FileNotFoundError:  # no directory, or a file was just consumed; if so, the caller must check
        return os.path.isdir(f"{directory}/stdio")


def prepare(home: Path, run: str, *, merge: bool = False, owner: tuple[int, int] | None = None) -> Stdio:
    """Create the files for a run, unless they exist.

    They belong to `owner` (uid, gid), so that a program can open its own /dev/stderr.
    """
    instance = directory_of(home, instance_of(run))
    directory = f"{instance}/stdio"  # a string, since `Path` objects would cost as much as the system calls
    number = run_number(run)
    try:
        is_new = _make_directory(directory)
        paths = {} if is_new else _existing_files(directory, number)
        prefix = f"{directory}/{number}.{time.time_ns() // 1_000_000:x}"
        for suffix, stream in SUFFIXES.items():
            path = paths.setdefault(stream, prefix + suffix)
            if merge and stream == STDERR:
                path = paths[STDERR] = paths[STDOUT]
            fd = open_descriptor(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o640)
            try:
                if owner:
                    set_owner(fd, *owner)
            finally:
                os.close(fd)
            if IS_LINUX:
                link(f"{directory}/{stream}", os.path.basename(path))
    except OSError as error:
        raise Unavailable(
            f"cannot create the output files of {run}: {error.strerror}", hint="check for a full disk"
        ) from error
    return Stdio(Path(f"{directory}/stdin"), Path(paths[STDOUT]), Path(paths[STDERR]))


def _existing_files(directory: str, number: int) -> dict[str, str]:
    """The existing files of a run, by stream."""
    names = (name for name in os.listdir(directory) if name.startswith(f"{number}.") and name[-4:] in SUFFIXES)
    return {SUFFIXES[name[-4:]]: f"{directory}/{name}" for name in names}


def _make_directory(path: str) -> bool:
    """Create a directory and its parents. Returns whether it is new."""
    try:
        os.mkdir(path, 0o700)
    except FileExistsError:
        return False
    except FileNotFoundError:
        os.makedirs(os.path.dirname(path), exist_ok=True)
        return _make_directory(path)  # boot may have created it concurrently
    return True


def request_output(directory: Path) -> None:
    """Ask the system process to move an instance's output to its journal without delay, for the next few seconds."""
    with suppress(OSError):  # without permission, the lines arrive later
        os.utime(f"{directory}/stdio")
