"""Measures the disk usage of each part of a home.

Usage is allocated blocks, not file size, because parts of output files are deallocated while they are written. Hard
links count once, and the disk reserve is excluded.

Used by `system/cleanup/disk_cleaner.py`.
"""

import os
import stat
from collections import Counter
from pathlib import Path

from headworks.home import Layout
from headworks.native.machine import allocated_bytes

# The number of leading path components that identify a part. The default is two.
_STEPS = (
    (f"{Layout.UNITS}/", 5),  # runtime/units/APP/UNIT/NUMBER
    (f"{Layout.ARCHIVES}/", 4),
    (f"{Layout.APPS}/", 4),  # modules/APP/version/RELEASE
    (f"{Layout.TOPICS}/", 1),
    (f"{Layout.TOPIC_SETTINGS}/", 1),
)


def part_of(path: str) -> str:
    """The part of the home that contains a directory, such as `modules/shop/version/1.4`."""
    depth = next((depth for prefix, depth in _STEPS if path.startswith(prefix)), 2)
    return "/".join(path.split("/", depth)[:depth])


def used_bytes(home: Path) -> dict[str, int]:
    """Bytes used by each part of a home. Follows symlinks in the top two levels, which may lead to other disks."""
    usage: Counter[str] = Counter()
    seen = set[tuple[int, int]]()
    pending = [""]
    while pending:
        directory = pending.pop()
        part = part_of(directory) if directory else ""
        try:
            entries = os.scandir(home / directory)
        except OSError:  # removed concurrently, or not readable
            continue
        with entries:
            for entry in entries:
                name = f"{directory}/{entry.name}" if directory else entry.name
                try:
                    status = entry.stat(follow_symlinks=name.count("/") < 2)
                except OSError:
                    continue
                if name == Layout.DISK_RESERVE:
                    continue
                if stat.S_ISDIR(status.st_mode):
                    pending.append(name)
                elif status.st_nlink > 1:
                    if (status.st_dev, status.st_ino) in seen:
                        continue
                    seen.add((status.st_dev, status.st_ino))
                usage[part or name] += allocated_bytes(status)
    return dict(usage)
