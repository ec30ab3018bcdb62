"""Holds the files of an archive that a stage may replace during a backup. See `history/files/backup_listing.py`."""

from pathlib import Path

from headworks.history.files.backup_listing import consistent_names
from headworks.operations.backup.archive import CHUNK_BYTES
from headworks.operations.backup.instant import SavedFile, open_file


class ParquetArchives:
    """`captured` has the files that must be saved as they were during the listing, by their name in the home."""

    def __init__(self, home: Path) -> None:
        self._home = home
        self.captured: dict[str, SavedFile] = {}

    def settle(self, directory: str, names: list[str]) -> list[str]:
        """The names to save, given a first listing. It is returned unchanged if no stage writes to the directory."""
        return consistent_names(self._home / directory, names, lambda name: self._capture(f"{directory}/{name}"))

    def close(self) -> None:
        """Close the captured files."""
        for file in self.captured.values():
            file.close()

    def _capture(self, name: str) -> bool:
        """Returns False if the file does not exist. Other errors are reported when it is saved."""
        try:
            self.captured[name] = open_file(name, str(self._home / name), CHUNK_BYTES)
        except OSError as error:
            return not isinstance(error, FileNotFoundError)
        return True
