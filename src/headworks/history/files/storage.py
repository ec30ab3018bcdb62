"""Lists, opens and deletes the finished files of a stage. Read next: `file_index.py`."""

import os
from contextlib import AbstractContextManager, suppress
from pathlib import Path
from typing import NamedTuple, Protocol

lazy import pyarrow.parquet as pq  # see `arrow_calls.py`

from headworks.connector_api.claims import Claim, Slot
from headworks.foundation import files
from headworks.foundation.file_locks import locked
from headworks.history.files.auxiliary_files import ARCHIVE_INDEX
from headworks.history.files.file_names import FileName, stage_names, tags_after
from headworks.history.files.rewrite import Rewrite


class StoredFile(NamedTuple):
    """`location` is the path, or the name of the object."""

    name: FileName
    location: str
    size_bytes: int
    modified_ns: int


class Storage(Protocol):
    """A directory or a bucket. Methods raise OSError or Unavailable."""

    prefix: str  # of the stage's file names, without a tag

    def reading(self) -> AbstractContextManager[object]:
        """Postpones merges and deletions, where that is possible."""

    def list_files(self) -> list[StoredFile]:
        """The files of all writers of the stage, sorted by name."""

    def footer(self, file: StoredFile) -> pq.FileMetaData:
        """Read only the metadata."""

    def content(self, file: StoredFile) -> Path | bytes:
        """The local file, or the downloaded object."""

    def writers(self) -> set[str]:
        """The tags that have a claim."""

    def claim(self, writer: str) -> Claim:
        """The claim of the writer with this tag."""

    def read_index(self) -> bytes:
        """Empty if there is none."""

    def write_index(self, data: bytes) -> None:
        """Does nothing if the storage is not writable."""

    def read_expiry(self) -> bytes:
        """The mark of `expiry_mark.py`; empty if there is none."""

    def write_expiry(self, data: bytes) -> None:
        """Replace the mark durably."""

    def read_states(self) -> bytes:
        """The file of `last_states.py`; empty if there is none."""

    def write_states(self, data: bytes) -> None:
        """Replace that file durably."""

    def delete(self, file: StoredFile) -> None:
        """The file may reappear after a power cut."""


class DirectoryStorage:
    """`Storage` for a directory. `stores_decimals` applies to new merged files; see `decimal_columns.py`."""

    def __init__(self, directory: Path, prefix: str, *, stores_decimals: bool = False) -> None:
        self.directory, self.prefix = directory, prefix
        self.stores_decimals = stores_decimals
        self._index = directory / f"{ARCHIVE_INDEX}{prefix}"
        self._expiry = directory / f".{prefix}.expired"
        self.states_path = directory / f".{prefix}.states"
        self.summaries_directory = directory / f"{ARCHIVE_INDEX}{prefix}+summaries"

    def reading(self) -> AbstractContextManager[object]:
        return locked(self.directory, shared=True)

    def list_files(self) -> list[StoredFile]:
        """See `Storage`. A copy of a bucket has `date=` directories."""
        added, superseded = Rewrite(self.directory, self.prefix).pending()
        root, names = str(self.directory), os.listdir(self.directory)
        for partition in [name for name in names if name.startswith("date=")]:
            with suppress(NotADirectoryError):
                names += [f"{partition}/{name}" for name in os.listdir(f"{root}/{partition}")]
        listed = []
        for name in stage_names(self.prefix, {*names, *added} - superseded):
            location = str(added.get(name.text) or f"{root}/{name.text}")
            status = os.stat(location)
            listed.append(StoredFile(name, location, status.st_size, status.st_mtime_ns))
        return listed

    def read_hidden(self, name: str) -> bytes:
        """Read an auxiliary file that a rewrite commits. Raises FileNotFoundError."""
        with suppress(FileNotFoundError):
            return (Rewrite(self.directory, self.prefix).committed / name).read_bytes()
        return (self.directory / name).read_bytes()

    def footer(self, file: StoredFile) -> pq.FileMetaData:
        return pq.read_metadata(file.location)

    def content(self, file: StoredFile) -> Path:
        return Path(file.location)

    def writers(self) -> set[str]:
        return tags_after(f".{self.prefix}", os.listdir(self.directory))

    def claim(self, writer: str) -> Claim:
        path = self.directory / f".{self.prefix}{writer}.claim"
        return Slot(path.name, path.read_text(errors="replace") if path.exists() else "", {}).claim

    def read_index(self) -> bytes:
        with suppress(OSError):
            return self._index.read_bytes()
        return b""

    def write_index(self, data: bytes) -> None:
        with suppress(OSError):
            files.replace(self._index, data, durable=False, shared=True)

    def read_expiry(self) -> bytes:
        with suppress(FileNotFoundError):
            return self._expiry.read_bytes()
        return b""

    def write_expiry(self, data: bytes) -> None:
        files.replace(self._expiry, data, durable=True, mode=0o666)

    def read_states(self) -> bytes:
        with suppress(FileNotFoundError):
            return self.read_hidden(self.states_path.name)
        return b""

    def write_states(self, data: bytes) -> None:
        files.replace(self.states_path, data, durable=True, mode=0o666, shared=True)

    def delete(self, file: StoredFile) -> None:
        os.unlink(file.location)
