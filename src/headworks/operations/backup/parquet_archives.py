"""Holds the files of an archive that a stage may replace during a backup. See `history/files/backup_listing.py`."""

import os
from dataclasses import replace
from functools import partial
from pathlib import Path

from headworks.history.files.backup_listing import ArchiveListing
from headworks.operations.backup.archive import CHUNK_BYTES
from headworks.operations.backup.instant import SavedFile, open_file


class ParquetArchives:
    """Directories are identified by their real paths, because a stage and a backup may reach them differently."""

    def __init__(self) -> None:
        self._listings: dict[str, ArchiveListing] = {}
        self._pinned: set[str] = set()
        self._files: dict[str, dict[str, SavedFile]] = {}  # by file name, then by directory

    def pin(self, directory: Path) -> None:
        """Let `settle` omit the commits after this call."""
        self._listing(directory).pin(os.listdir(directory))
        self._pinned.add(os.path.realpath(directory))

    def holds(self, real_path: str) -> bool:
        """Whether this is a pinned directory, or one of the files that its stages write."""
        directory, name = os.path.split(real_path)
        return real_path in self._pinned or (directory in self._pinned and self._listings[directory].is_written(name))

    def settle(self, directory: Path, names: list[str]) -> list[str]:
        """The names to save, given a first listing. It is returned unchanged if no stage writes to the directory."""
        return self._listing(directory).settle(names) if any(name.endswith(".lock") for name in names) else names

    def captured(self, path: Path, name: str) -> SavedFile | None:
        """The file under this name in the backup, if it must be saved as it was during the listing."""
        by_directory = self._files.get(path.name)
        file = by_directory.get(os.path.realpath(path.parent)) if by_directory else None
        return file and replace(file, name=name)

    def close(self) -> None:
        """Close the captured files."""
        for by_directory in self._files.values():
            for file in by_directory.values():
                file.close()

    def _listing(self, directory: Path) -> ArchiveListing:
        path = os.path.realpath(directory)
        if path not in self._listings:
            self._listings[path] = ArchiveListing(Path(path), partial(self._capture, path))
        return self._listings[path]

    def _capture(self, directory: str, name: str) -> bool:
        """Returns False if the file does not exist. Other errors are reported when it is saved."""
        by_directory = self._files.setdefault(name, {})
        try:
            if directory not in by_directory:
                by_directory[directory] = open_file(name, os.path.join(directory, name), CHUNK_BYTES)
        except OSError as error:
            return not isinstance(error, FileNotFoundError)
        return True
