"""Makes the data directories private to the home's user. The 0.1.0 preview left them open to the group and to others.

The home itself stays traversable, because units with a `user:` need their sockets.
"""

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from headworks.home import Layout
from headworks.native import IS_WINDOWS

OWNER_ONLY, TRAVERSE_ONLY, OTHERS = 0o700, 0o711, 0o077
DATA = (
    Layout.TOPICS,
    Layout.TOPIC_SETTINGS,
    os.path.dirname(Layout.STORE_CHANGES),
    Layout.SESSIONS_FOLDER,
    Layout.BROKER_FOLDER,
    Layout.STORE_FOLDER,
    Layout.BOOT_LOG,
)


def close_to_others(home: Path) -> None:
    """Revoke group and other permissions. Idempotent and cheap."""
    if IS_WINDOWS:  # the ACL of the home covers everything
        return
    for path in (*(home / name for name in DATA), *(home / Layout.BOOT_FOLDER / name for name in Layout.JOURNALS)):
        _close(path)
    units = home / Layout.UNITS
    with suppress(FileNotFoundError):
        if units.stat().st_mode & OTHERS != TRAVERSE_ONLY & OTHERS:
            for directory in _instance_directories(units):
                _close(directory)
            units.chmod(TRAVERSE_ONLY)  # last, because it marks all subdirectories as checked


def _instance_directories(units: Path) -> Iterator[Path]:
    for name in ("log", "stdio", "log.damaged.*"):
        yield from units.glob(f"*/*/*/{name}")


def _close(path: Path) -> None:
    with suppress(OSError):
        mode = path.stat().st_mode
        if mode & OTHERS:
            os.chmod(path, mode & OWNER_ONLY)
