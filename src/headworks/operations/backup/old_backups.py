"""Backup retention: `hw backup DIRECTORY --keep 7 --keep-for 30d` names the new file and removes older ones.

Only files with generated names are removed, and never one marked by `hw keep backup` (`FILE.keep`). A backup is kept if
either rule keeps it, and the new backup always is. Incomplete backups (`FILE.incomplete`) never displace complete ones,
and the newest complete backup is kept regardless of age. Ages and order follow the home's timeline, because the clock
may have been wrong when a name was chosen.
"""

import re
import time
from collections.abc import Iterator
from pathlib import Path
lazy import calendar

from headworks.foundation import files
from headworks.foundation.timeline import Moment

ENDING, MARK = ".tar.gz", ".keep"
_TIME = re.compile(r"\d{4}-\d\d-\d\dT\d{6}Z", re.ASCII)
_FORMAT = "%Y-%m-%dT%H%M%SZ"


def new_name(platform: str, now: float) -> str:
    """`plant-2026-05-01T023000Z.tar.gz`, so that names sort by time."""
    return f"{platform}-{time.strftime(_FORMAT, time.gmtime(now))}{ENDING}"


def mark_of(backup: Path) -> Path:
    """The marker file that protects a backup from removal."""
    return backup.with_name(f"{backup.name}{MARK}")


def mark_incomplete(backup: Path) -> None:
    """Mark a backup that is subject to retention. Call it before the backup appears under its name."""
    if _TIME.search(backup.name) and backup.name.endswith(f"Z{ENDING}"):
        with files.creating(_incomplete_marker(backup), overwrite=True):
            pass


def _incomplete_marker(backup: Path) -> Path:
    return backup.with_name(f"{backup.name}.incomplete")


def backups_in(directory: Path, platform: str) -> list[tuple[float, Path]]:
    """A platform's backups in a directory with the timestamps from their names, newest first."""
    backups = []
    for path in directory.glob(f"{platform}-*{ENDING}"):
        timestamp = path.name.removeprefix(f"{platform}-").removesuffix(ENDING)
        if _TIME.fullmatch(timestamp):
            backups.append((float(_seconds(timestamp)), path))
    return sorted(backups, reverse=True)


def _seconds(at: str) -> int:
    try:
        return calendar.timegm(time.strptime(at, _FORMAT))
    except ValueError:  # an impossible date, such as 31 June
        return 0


def remove_old(new: Path, platform: str, count: int | None, keep_s: float | None, now: Moment) -> Iterator[Path]:
    """Remove the backups next to `new` that neither the count nor the age rule keeps. Yields their paths."""
    if count is None and keep_s is None:
        return
    backups = sorted(backups_in(new.parent, platform), key=lambda backup: (backup[1] != new, now.age_s(backup[0])))
    complete = [path for _, path in backups if not _incomplete_marker(path).exists()][: count or 1]
    for rank, (at, path) in enumerate(backups):
        is_kept = rank < max(1, count or 0) or (keep_s is not None and now.age_s(at) <= keep_s)
        if not is_kept and path not in complete and not mark_of(path).exists():
            path.unlink(missing_ok=True)
            files.remove(_incomplete_marker(path))
            yield path
