"""Deletes entries of the query cache (`historian/queries/cache.py`), which is safe at any time."""

from contextlib import suppress
from pathlib import Path

from headworks.foundation import files
from headworks.foundation.disk_space import disk_space
from headworks.foundation.timeline import timeline_of
from headworks.home import Layout

UNUSED_S = 86_400.0  # also limits how long the cache keeps copies of deleted records


def release_query_cache(home: Path) -> None:
    """Empty the cache if the disk is filling, before the broker has to trim topics."""
    with suppress(OSError):
        if not disk_space(home / Layout.QUERY_CACHE).has_room_for_cache(0):
            for path in _entries(home):
                files.remove(path)


def expire_query_cache(home: Path) -> None:
    """Delete the entries that no query has used for `UNUSED_S`."""
    with suppress(FileNotFoundError):
        paths, now = _entries(home), timeline_of(home).now()
        for path in paths:
            if now.age_s(path.stat().st_mtime) > UNUSED_S:
                files.remove(path)


def _entries(home: Path) -> list[Path]:
    """The summaries of buckets (`history/series/summaries.py`) are in subdirectories."""
    return [directory / name for directory, _, names in (home / Layout.QUERY_CACHE).walk() for name in names]
