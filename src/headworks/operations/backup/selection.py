"""Selects the files of a home that a backup contains, and those that must be captured at the same instant.

Process state is excluded: sockets, pipes, PID files, locks and boot's run records. A restored platform starts as it
would after a power failure, with its data but none of its processes.
"""

import os
from collections.abc import Iterator
from pathlib import Path

from headworks.home import Layout
from headworks.native.files import is_artifact

PLATFORM_TOPS = (Layout.SECRETS, Layout.TOPICS, Layout.TOPIC_SETTINGS, Layout.RUNTIME)
USER_TOPS = (Layout.APPS, Layout.VOLUMES)  # saved by `user_files.py`
TOPS = (*PLATFORM_TOPS, *USER_TOPS)
STORE_FILES = tuple(f"{Layout.STORE_FILE}{end}" for end in ("", "-wal", "-shm"))
# Written by units, their collectors and operators. Nothing else depends on their content.
LOOSE = (Layout.SECRETS, Layout.UNITS, Layout.ARCHIVES, Layout.SESSION_ARCHIVES)
_PROCESS_FILES = frozenset(
    {
        Layout.BOOT_LOG, Layout.BOOT_PID, Layout.BOOT_LOCK, Layout.BOOT_SETTINGS, Layout.BOOT_STARTING,
        Layout.BOOT_RUNS, Layout.BOOT_OUTPUT, Layout.BOOT_NOTIFY, Layout.BOOT_SOCKET, os.path.dirname(Layout.BOOT_CODE),
        f"{Layout.BOOT_FOLDER}/process_1", Layout.SYSTEM_SOCKET, os.path.dirname(Layout.CHANNEL_SOCKET),
        f"{Layout.STORE_FOLDER}/store.lock", f"{Layout.TOPIC_SETTINGS}/lock", Layout.UNIT_PYTHON,
        Layout.STAGE_WORKERS, Layout.REDO_LOG,
        Layout.SESSIONS_FOLDER, Layout.PROXY_FOLDER, Layout.RESTORED_START, *STORE_FILES,
        Layout.BROKER_SOCKET, Layout.LINK_FOLDER, Layout.INSTALLATION, Layout.DISK_RESERVE, Layout.QUERY_CACHE,
        Layout.QUERY_SLOTS, Layout.OFFSITE, Layout.PENDING_CHANGES, Layout.SQL_FOLDER,
        *(
            f"{folder}/{name}"
            for folder in (Layout.SYSTEM_FOLDER, Layout.BROKER_FOLDER, Layout.CONSOLE_FOLDER)
            for name in ("pid", "lock", "stdio", "code")
        ),
    }
)  # fmt: skip
_REGENERATED = (Layout.RESTORED, Layout.VOLUME_RECORDS, Layout.PACKAGES, Layout.CONTAINERS, Layout.SERVICE_UPGRADES)
_RUN_FILES = frozenset({"lock", "pid", "stdio"})  # in an instance's directory


def is_saved(name: str) -> bool:
    """Whether a backup includes this path, which is relative to the home."""
    if name in _PROCESS_FILES or name in _REGENERATED:
        return False
    parts = name.split("/")
    return not (name.startswith(f"{Layout.UNITS}/") and len(parts) == 6 and parts[5] in _RUN_FILES)


def is_loose(name: str) -> bool:
    """Whether the file may be slightly newer than the instant."""
    return any(name == top or name.startswith(f"{top}/") for top in LOOSE)


def entries(home: Path, *, loose: bool) -> Iterator[tuple[str, os.DirEntry[str]]]:
    """The platform's own files and directories, parents first. Symlinks are followed."""
    pending = [""]
    while pending:
        directory = pending.pop()
        try:
            children = sorted(os.scandir(home / directory), key=_sort_key)
        except FileNotFoundError:  # deleted concurrently
            continue
        for entry in children:
            name = f"{directory}/{entry.name}" if directory else entry.name
            if (not directory and name not in PLATFORM_TOPS) or not is_saved(name) or is_artifact(entry.name):
                continue
            if entry.is_dir() and (loose or not is_loose(name)):
                pending.append(name)
            if is_loose(name) == loose:
                yield name, entry


def _sort_key(entry: os.DirEntry[str]) -> tuple[bool, bool, str]:
    """Order a journal as recovery point, indexes, records, so that nothing refers to records that were not copied."""
    return entry.name.endswith(".log"), entry.name != "recovery-point", entry.name
