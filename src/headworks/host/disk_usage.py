"""Disk usage: how many bytes of the disk the parts of a home occupy.

What counts is what files occupy, not how long they are: parts of output files are given back while they are written.
A file with several names counts once. The disk reserve does not count.

Who calls this: `system/cleanup/disk_cleaner.py`.
"""

from __future__ import annotations

import os
import stat
from collections import Counter
from pathlib import Path

from headworks.home import Layout

BLOCK_BYTES = 512  # of `st_blocks`, whatever the file system uses
# So many steps of a path name a part; for all others the first two.
_STEPS = (
    (f"{Layout.UNITS}/", 5),  # runtime/units/APP/UNIT/NUMBER
    (f"{Layout.ARCHIVES}/", 4),
    (f"{Layout.APPS}/", 4),  # modules/APP/version/RELEASE
    (f"{Layout.TOPICS}/", 1),
    (f"{Layout.TOPIC_SETTINGS}/", 1),
)


def part_of(path: str) -> str:
    """The part of a home that a folder belongs to: `modules/shop/version/1.4` for all below it."""
    steps = next((steps for top, steps in _STEPS if path.startswith(top)), 2)
    return "/".join(path.split("/", steps)[:steps])


def used_bytes(home: Path) -> dict[str, int]:
    """What each part of a home occupies. Folders that are links lead to other disks: what is there counts, too."""
    found: Counter[str] = Counter()
    seen = set[tuple[int, int]]()
    folders = [""]
    while folders:
        folder = folders.pop()
        part = part_of(folder) if folder else ""
        try:
            entries = os.scandir(home / folder)
        except OSError:  # removed meanwhile, or closed to this user
            continue
        with entries:
            for entry in entries:
                name = f"{folder}/{entry.name}" if folder else entry.name
                try:
                    about = entry.stat(follow_symlinks=name.count("/") < 2)
                except OSError:
                    continue
                if name == Layout.DISK_RESERVE:
                    continue
                if stat.S_ISDIR(about.st_mode):
                    folders.append(name)
                elif about.st_nlink > 1:
                    if (about.st_dev, about.st_ino) in seen:
                        continue
                    seen.add((about.st_dev, about.st_ino))
                found[part or name] += about.st_blocks * BLOCK_BYTES
    return dict(found)
