"""Candidate apps: archives at the top of the apps directory, waiting for a user to start them.

An archive in an app's `deploy` directory is deployed automatically (`dropped_archives.py`). One at the top level
belongs to no app yet. `hw app ls` lists it under the name in its `app.yaml`, and `hw app start` deploys it.

Used by `api/deployment/apps.py`.
"""

from collections.abc import Iterator
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

from headworks.errors import Error
from headworks.home import apps_directory
from headworks.host.releases.archives import open_archive
from headworks.host.releases.entries import CheckedEntries
from headworks.host.releases.folders import ARCHIVE_ENDINGS
from headworks.host.releases.sources import APP_FILES
lazy from headworks.config.reading.yaml_nodes import TEXT_BYTES_MAX, top_scalar

SEARCHED_BYTES_MAX = 64 << 20  # of the unpacked archive
ENTRIES_MAX = 20_000


class CandidateApp(NamedTuple):
    """A waiting archive. `app` is the name in its `app.yaml`; `trouble` explains why it could not be read."""

    path: str
    app: str
    trouble: str = ""


def candidates(home: str) -> Iterator[CandidateApp]:
    """Yield the candidates, sorted by file name."""
    for path in sorted(Path(apps_directory(home)).glob("[!.]*")):
        if path.name.endswith(ARCHIVE_ENDINGS) and path.is_file():
            stat = path.stat()
            yield _candidate(str(path), stat.st_size, stat.st_ctime_ns)


@lru_cache(maxsize=1000)
def _candidate(path: str, size_bytes: int, changed_ns: int) -> CandidateApp:
    """Read an archive's app name. `size_bytes` and `changed_ns` invalidate the cache when the file changes."""
    checked = CheckedEntries(Path(path).name, size_bytes)
    checked.bytes_max = min(checked.bytes_max, SEARCHED_BYTES_MAX)
    try:
        with open_archive(path, checked) as archive:
            for number, entry in enumerate(archive.entries()):
                parts = entry.name.removeprefix("./").split("/")
                if parts[-1] in APP_FILES and len(parts) <= 2 and entry.size_bytes <= TEXT_BYTES_MAX:
                    text = b"".join(archive.chunks(entry))
                    if name := top_scalar(text, "app"):
                        return CandidateApp(path, name)
                if number >= ENTRIES_MAX:
                    break
    except (Error, OSError) as error:
        return CandidateApp(path, "", error.message if isinstance(error, Error) else str(error))
    return CandidateApp(path, "", f"{Path(path).name} has no app.yaml with `app: NAME`")
