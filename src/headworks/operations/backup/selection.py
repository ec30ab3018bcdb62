"""Which files of a home a backup has, and which of them must be of the same instant.

Left out is what belongs to living processes: sockets, pipes, pids, locks, and boot's records of runs. A platform that
is restored from a backup finds what it would find after a power failure: its data, and none of its processes.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

from headworks.home import Layout

PLATFORM_TOPS = (Layout.SECRETS, Layout.TOPICS, Layout.TOPIC_SETTINGS, Layout.RUNTIME)
USER_TOPS = (Layout.APPS, Layout.VOLUMES)  # saved by `user_files.py`
TOPS = (*PLATFORM_TOPS, *USER_TOPS)
STORE_FILES = tuple(f"{Layout.STORE_FILE}{end}" for end in ("", "-wal", "-shm"))
# These are written by units, their collectors and people, and nothing else counts on what they say.
LOOSE = (Layout.SECRETS, Layout.UNITS, Layout.ARCHIVES, Layout.SESSION_ARCHIVES)
_OF_PROCESSES = frozenset(
    {
        Layout.BOOT_LOG, Layout.BOOT_PID, Layout.BOOT_LOCK, Layout.BOOT_SETTINGS, Layout.BOOT_STARTING,
        Layout.BOOT_RUNS, Layout.BOOT_OUTPUT, Layout.BOOT_NOTIFY, Layout.BOOT_SOCKET, os.path.dirname(Layout.BOOT_CODE),
        f"{Layout.BOOT_FOLDER}/process_1", Layout.SYSTEM_SOCKET, os.path.dirname(Layout.CHANNEL_SOCKET),
        f"{Layout.STORE_FOLDER}/store.lock", f"{Layout.TOPIC_SETTINGS}/lock", Layout.UNIT_PYTHON,
        Layout.STAGE_WORKERS, Layout.REDO_LOG,
        Layout.SESSIONS_FOLDER, Layout.PROXY_FOLDER, Layout.RESTORED_START, *STORE_FILES,
        Layout.BROKER_SOCKET, Layout.LINK_FOLDER, Layout.INSTALLATION, Layout.DISK_RESERVE, Layout.QUERY_CACHE,
        Layout.OFFSITE,
        *(
            f"{folder}/{name}"
            for folder in (Layout.SYSTEM_FOLDER, Layout.BROKER_FOLDER, Layout.CONSOLE_FOLDER)
            for name in ("pid", "lock", "stdio", "code")
        ),
    }
)  # fmt: skip
_REGENERATED = (Layout.RESTORED, Layout.VOLUME_RECORDS, Layout.PACKAGES, Layout.CONTAINERS, Layout.SERVICE_UPGRADES)
_OF_RUNS = frozenset({"lock", "pid", "stdio"})  # in the folder of an instance


def is_saved(name: str) -> bool:
    """Whether a backup has this file or folder, named from the home."""
    if name in _OF_PROCESSES or name in _REGENERATED:
        return False
    parts = name.split("/")
    return not (name.startswith(f"{Layout.UNITS}/") and len(parts) == 6 and parts[5] in _OF_RUNS)


def is_loose(name: str) -> bool:
    """Whether the file may be some moments newer than the rest."""
    return any(name == top or name.startswith(f"{top}/") for top in LOOSE)


def entries(home: Path, *, loose: bool) -> Iterator[tuple[str, os.DirEntry[str]]]:
    """The platform's own files and directories, parents first. Symlinks are followed."""
    folders = [""]
    while folders:
        folder = folders.pop()
        try:
            found = sorted(os.scandir(home / folder), key=_turn)
        except FileNotFoundError:  # removed meanwhile
            continue
        for entry in found:
            name = f"{folder}/{entry.name}" if folder else entry.name
            if (not folder and name not in PLATFORM_TOPS) or not is_saved(name):
                continue
            if entry.is_dir() and (loose or not is_loose(name)):
                folders.append(name)
            if is_loose(name) == loose:
                yield name, entry


def _turn(entry: os.DirEntry[str]) -> tuple[bool, bool, str]:
    """In a journal first the recovery point, then indexes, then records: none tells of later records."""
    return entry.name.endswith(".log"), entry.name != "recovery-point", entry.name
