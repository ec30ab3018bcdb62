"""Kept runs, whose output and reports a user has exempted from retention.

The file `kept/12.jsonl` in an instance's directory marks run #12 and holds its output as JSON lines, out of reach of
`logs: {keep}` and the disk limit. `system/unit_data/unit_reports.py` retains the reports of such runs.

Written by `system/api/monitoring/disk.py` and read by `reader.py`.
"""

import os
from pathlib import Path

import msgspec

from headworks.foundation import files
from headworks.host.output.files import directory_of
from headworks.host.output.lines import Line
from headworks.names import instance_of, run_number

FOLDER, ENDING = "kept", ".jsonl"


def kept_runs(directory: Path) -> frozenset[int]:
    """The numbers of an instance's kept runs."""
    try:
        names = os.listdir(f"{directory}/{FOLDER}")
    except FileNotFoundError, NotADirectoryError:
        return frozenset()
    return frozenset(int(name.removesuffix(ENDING)) for name in names if name.removesuffix(ENDING).isdecimal())


def keep(home: Path, run: str, lines: list[Line]) -> None:
    """Mark an ended run as kept, and save its output."""
    path = _path(directory_of(home, instance_of(run)), run)
    path.parent.mkdir(mode=0o700, exist_ok=True)
    files.replace(path, b"".join(msgspec.json.encode(line) + b"\n" for line in lines), durable=True)


def unmark(home: Path, run: str) -> bool:
    """Unmark a run. Returns whether it was kept."""
    path = _path(directory_of(home, instance_of(run)), run)
    was_kept = path.exists()
    files.remove_durably(path)
    return was_kept


def lines_of_kept(directory: Path, run: str) -> list[Line] | None:
    """The output of a kept run, or None for any other run."""
    try:
        data = _path(directory, run).read_bytes()
    except FileNotFoundError, NotADirectoryError:
        return None
    return [msgspec.json.decode(line, type=Line) for line in data.splitlines()]


def _path(directory: Path, run: str) -> Path:
    return directory / FOLDER / f"{run_number(run)}{ENDING}"
