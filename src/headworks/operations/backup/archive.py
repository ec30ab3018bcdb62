"""Appends entries to a backup archive and collects their checksums. Read next: `writing.py`, for the format."""

import hashlib
import io
import json
import os
import stat
import tarfile
import time
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from typing import IO, Any

from headworks.errors import Error
from headworks.home import Layout
from headworks.native.accounts import effective_gid, effective_uid
from headworks.native.files import read_at
from headworks.operations.backup.instant import SavedFile, open_file
from headworks.operations.backup.progress import Progress
from headworks.operations.backup.report import Report

DESCRIPTION, CHECKSUMS = "headworks-backup.json", "headworks-checksums"
FINAL_DESCRIPTION = f"{Layout.RESTORED}/description.json"  # if base copies precede the instant
REFERENCES = f"{Layout.RESTORED}/references.json"  # only in off-site backups
CHUNK_BYTES = 1 << 20
NO_OUTPUT = "the dump command wrote nothing to stdout"

Entry = tuple[str, os.stat_result]  # the name is relative to the home
Dump = Callable[[IO[bytes]], str]  # writes to the file, and returns the reason for a failure


class Archive:
    """A tar stream. `scratch` is a private directory for dumps and database copies, on the disk of the backup.

    The methods below `finish` let `operations/offsite/cut_archive.py` store large content elsewhere.
    """

    keeps_bases = False  # later backups can reuse its base copies
    saves_directory = False  # it holds the whole directory of platform.yaml

    def __init__(self, tar: tarfile.TarFile, scratch: Path, progress: Progress | None = None) -> None:
        self._tar, self.scratch, self.progress = tar, scratch, progress or Progress()
        self.unreadable: dict[str, str] = {}  # files that were padded with zeros, with the error
        self._checksums: list[str] = []
        self._directories = {""}

    def describe(self, description: dict[str, Any]) -> None:
        """Add the description, which must be the first entry. A second one supersedes it."""
        name = FINAL_DESCRIPTION if self._checksums else DESCRIPTION
        self.add_directory(os.path.dirname(name), mode=0o700)
        self.add_bytes(name, json.dumps(description, indent=1).encode())

    def add_directory(self, name: str, status: os.stat_result | None = None, mode: int = 0o711) -> None:
        """Add a directory unless it is already present. `mode` applies without a `status`."""
        if name not in self._directories:
            self._directories.add(name)
            self._add(_header(name, tarfile.DIRTYPE, status, mode), None)
            self._record(name, "")

    def add_link(self, name: str, status: os.stat_result, target: str) -> None:
        """Add a symbolic link."""
        header = _header(name, tarfile.SYMTYPE, status)
        header.linkname = target
        self._add(header, None)
        self._record(name, target)

    def add_bytes(self, name: str, content: bytes, owner: os.stat_result | None = None) -> None:
        """Add a generated file."""
        header = _header(name, tarfile.REGTYPE, None)
        if owner is not None:
            header.uid, header.gid = owner.st_uid, owner.st_gid
        header.size = len(content)
        self._add(header, io.BytesIO(content))
        self._record(name, hashlib.sha256(content).hexdigest())

    def add_file(self, file: SavedFile, *, may_shrink: bool = False) -> None:
        """Add an open file. With `may_shrink`, a truncated file is padded with zeros and the caller must report it."""
        header = _header(file.name, tarfile.REGTYPE, file.stat)
        header.size = file.size
        if file.name.startswith(f"{Layout.APPS}/") and file.stat.st_mtime_ns >= 0:  # file triggers compare it exactly
            header.pax_headers = {"mtime": "{}.{:09}".format(*divmod(file.stat.st_mtime_ns, 10**9))}
        reader = _Reader(file, may_shrink, self.progress)
        self._add(header, reader)
        if reader.error:
            self.unreadable[file.name] = reader.error
        self._record(file.name, reader.digest.hexdigest())

    def add_copy(self, name: str, copy: Path, original: os.stat_result | None = None) -> None:
        """Add a scratch file with the metadata of its original, and delete it."""
        with closing(open_file(name, str(copy))) as file:
            file.stat = original or file.stat
            Archive.add_file(self, file)
        copy.unlink()

    def finish(self) -> None:
        """Add the checksums, which must be the last entry."""
        self.add_bytes(CHECKSUMS, "".join(self._checksums).encode())

    def refer(self, name: str, status: os.stat_result) -> bool:
        """Whether a user file is stored without being opened."""
        return False

    def store_references(self, report: Report) -> None:
        """Store the content that is outside the archive. Called once all files have been added."""

    def add_platform_directory(self, root: Path, entries: list[Entry]) -> dict[str, str]:
        """Store these entries of the directory of platform.yaml. Returns the error for each one that was unreadable."""
        return {}

    def add_dump(self, name: str, dump: Dump) -> str:
        """Add the output of a dump command. Returns the reason for a failure, or an empty string."""
        path = self.scratch / "dump"
        path.touch(mode=0o600)
        with path.open("wb") as output:
            problem = dump(output) or ("" if path.stat().st_size else NO_OUTPUT)
        if not problem:
            self.add_copy(name, path)
        path.unlink(missing_ok=True)
        return problem

    def add_fallback(self, name: str, dump: Dump) -> float | str:
        """Add the dump that accompanies a base copy. Returns its time, or the reason for a failure."""
        started_at = time.time()
        return self.add_dump(name, dump) or started_at

    def reuse_base(self, directory: str, is_usable: Callable[[str], bool]) -> str:
        """Use an earlier base copy of a directory, if `is_usable` accepts its state. Returns that state."""
        return ""

    def add_base(self, directory: str, home: Path, entries: list[Entry], end: Callable[[], str]) -> str:
        """Copy files that are being modified, parents first. Returns the state of the copy, which `end` provides."""
        for name, status in entries:
            if stat.S_ISDIR(status.st_mode):
                self.add_directory(name, status)
                continue
            with suppress(FileNotFoundError), closing(open_file(name, str(home / name))) as file:
                self.add_file(file, may_shrink=True)
        return end()

    def _add(self, header: tarfile.TarInfo, content: Any) -> None:
        self.add_directory(os.path.dirname(header.name))
        self._tar.addfile(header, content)
        self._tar.members.clear()  # type: ignore[attr-defined]  # tarfile would keep every header in memory

    def _record(self, name: str, checksum: str) -> None:
        self._checksums.append(json.dumps([name, checksum]) + "\n")


class _Reader:
    """Reads a file up to its recorded size and hashes the content."""

    def __init__(self, file: SavedFile, may_shrink: bool, progress: Progress) -> None:
        self._file, self._may_shrink, self._offset = file, may_shrink, 0
        self._progress = progress
        self.digest, self.error = hashlib.sha256(), ""

    def read(self, count: int) -> bytes:
        """The next `count` bytes."""
        file = self._file
        count = min(count, file.size - self._offset)
        if file.data is not None:
            data = file.data[self._offset : self._offset + count]
        else:
            try:
                data = bytes(count) if self.error else read_at(file.descriptor, count, self._offset)
            except OSError as error:
                data, self.error = bytes(count), error.strerror or str(error)
        if count and not data and not self._may_shrink:
            raise Error(
                f"cannot back up {file.name}: it was truncated while being read",
                hint="no backup was created, and existing backups are unchanged; try again",
            )
        data = data or bytes(count)
        self._offset += len(data)
        self.digest.update(data)
        self._progress.advance(len(data))
        return data if len(data) == count else data + self.read(count - len(data))


def _header(name: str, kind: bytes, status: os.stat_result | None, mode: int = 0o600) -> tarfile.TarInfo:
    header = tarfile.TarInfo(name)
    header.type = kind
    if status is None:
        header.mode, header.mtime, header.uid, header.gid = mode, time.time(), effective_uid(), effective_gid()
    else:
        header.mode, header.mtime = stat.S_IMODE(status.st_mode) & 0o777, status.st_mtime
        header.uid, header.gid = status.st_uid, status.st_gid
    return header
