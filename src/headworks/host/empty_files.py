"""Finds installed Python files that lost their content in a power cut.

Some files are empty by design, so sizes are compared with each package's RECORD. Used by
`operations/doctor/installation.py`, and by `hw self-update`, which must not reuse a damaged package.
"""

import csv
from collections.abc import Iterator
from pathlib import Path

from headworks.foundation import files


def is_empty(path: Path) -> bool:
    """Whether the path is a regular file without content."""
    try:
        return path.stat().st_size == 0 and path.is_file()
    except OSError:
        return False


def was_emptied(path: Path, record_row: list[str]) -> bool:
    """Whether a file is empty although its row in a RECORD (name, hash, size) has a size."""
    return record_row[2:] not in ([], [""], ["0"]) and is_empty(path)


def emptied_package_files(site_packages: Path) -> Iterator[Path]:
    """The damaged files of all packages in a directory."""
    for record in sorted(site_packages.glob("*.dist-info/RECORD")):
        if is_empty(record):
            yield record
        for row in csv.reader(files.lines_of(record)):
            if row and was_emptied(site_packages / row[0], row):
                yield site_packages / row[0]
