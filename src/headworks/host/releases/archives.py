"""Lists and reads the entries of .tar.gz, .tgz, .tar and .zip archives.

The lengths in headers are untrusted. No header can cause a read of more than `READ_BYTES_MAX` at once, and an archive
is never decompressed beyond its limit, not even to seek to the next header.

Used by `sources.py`. `entries.py` validates the entries.
"""

import errno
import gzip
import os
import stat
import tarfile
import time
import zipfile
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from typing import IO, Any, Protocol, cast

from headworks.errors import Refused
from headworks.host.releases.entries import CheckedEntries, EntryKind, SourceEntry
from headworks.host.releases.folders import ARCHIVE_ENDINGS

READ_BYTES_MAX = 1024**2
CHUNK_BYTES = 256 * 1024
HEADERS_BYTES_MAX = 64 * 1024**2  # tar overhead allowed in addition to file content
LINK_BYTES_MAX = 4096
_GZIP, _ZIP = b"\x1f\x8b", b"PK"
_UTF8_NAME, _ENCRYPTED = 0x800, 0x1
_ZIP_METHODS = {zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED}
# Exceptions that Python's readers raise for corrupt archives, including undocumented ones.
_DAMAGE = (
    tarfile.TarError, zipfile.BadZipFile, gzip.BadGzipFile, zlib.error, EOFError, ValueError, OverflowError,
    RecursionError, NotImplementedError, RuntimeError, IndexError, KeyError, TypeError,
)  # fmt: skip


class _Reader(Protocol):
    def entries(self) -> Iterator[SourceEntry]: ...

    def chunks(self, entry: SourceEntry) -> Iterator[bytes]: ...


class OpenArchive:
    """An archive whose entries are listed once and then read in the same order. Raises Refused if it is corrupt."""

    def __init__(self, reader: _Reader, source: str) -> None:
        self._reader, self._source = reader, source

    def entries(self) -> Iterator[SourceEntry]:
        """All entries, in the order of the archive."""
        with _damage_as_refusal(self._source):
            yield from self._reader.entries()

    def chunks(self, entry: SourceEntry) -> Iterator[bytes]:
        """Yield a file's content, up to the size in its header."""
        with _damage_as_refusal(self._source):
            yield from self._reader.chunks(entry)


@contextmanager
def open_archive(path: str, checked: CheckedEntries) -> Iterator[OpenArchive]:
    """Open an archive, detecting its format from its content instead of its name."""
    with open(path, "rb") as file:
        start = file.read(len(_GZIP))
        file.seek(0)
        reader: _Reader
        with _damage_as_refusal(checked.source):
            if start == _ZIP:
                reader = _Zip(zipfile.ZipFile(file))
            else:
                unpacked = cast(IO[bytes], gzip.GzipFile(fileobj=file)) if start == _GZIP else file
                reader = _Tar(_Bounded(unpacked, checked))
        yield OpenArchive(reader, checked.source)


@contextmanager
def _damage_as_refusal(source: str) -> Iterator[None]:
    """Translate the errors of Python's readers."""
    try:
        yield
    except (*_DAMAGE, OSError) as error:
        if isinstance(error, OSError) and error.errno not in (None, errno.EINVAL):  # the disk, not the archive
            raise
        reason = str(error).strip().partition("\n")[0][:200] or type(error).__name__
        hint = f"provide a complete artifact ({', '.join(ARCHIVE_ENDINGS)}); nothing was unpacked"
        raise Refused(f"cannot use {source}: the file is corrupt or is not an archive ({reason})", hint=hint) from error


class _Bounded:
    """A tar stream that enforces the size limit of `checked` while it is decompressed."""

    def __init__(self, file: IO[bytes], checked: CheckedEntries) -> None:
        self._file, self._source = file, checked.source
        self._bytes_max = checked.bytes_max + HEADERS_BYTES_MAX
        self._buffered_bytes = 0

    def mark_released(self) -> None:
        """Mark the data read so far as released. Newer Pythons read a long header in pieces and keep them all."""
        self._buffered_bytes = 0

    def read(self, size: int = -1) -> bytes:
        self._buffered_bytes += size
        if size < 0 or self._buffered_bytes > READ_BYTES_MAX:
            raise tarfile.ReadError("invalid header length")
        self._check(self._file.tell() + size)
        return self._file.read(size)

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        if offset < 0 or whence != os.SEEK_SET:
            raise tarfile.ReadError("invalid header length")
        self._check(offset)
        return self._file.seek(offset)

    def tell(self) -> int:
        return self._file.tell()

    def _check(self, offset: int) -> None:
        if offset > self._bytes_max:
            problem = (
                f"the archive expands to more than {self._bytes_max >> 20} MiB, which exceeds the compression "
                "ratio limit"
            )
            raise Refused(f"cannot use {self._source}: {problem}", hint="nothing was unpacked")


class _Tar:
    """A tar file with GNU and POSIX extensions."""

    def __init__(self, file: _Bounded) -> None:
        self._file = file

    def entries(self) -> Iterator[SourceEntry]:
        file: Any = self._file
        tar = tarfile.TarFile(fileobj=file, encoding="utf-8", errors="surrogateescape")
        last = -1
        while (member := tar.next()) is not None:
            if member.offset <= last:  # a negative length would loop forever
                raise tarfile.ReadError("invalid header length")
            last = member.offset
            tar.members = []  # type: ignore[attr-defined]  # tarfile caches all members
            self._file.mark_released()
            yield _tar_entry(member)
        # tarfile treats a corrupt header as the end of the archive.
        self._file.seek(tar.offset)
        end = self._file.read(tarfile.BLOCKSIZE)
        if len(end) < tarfile.BLOCKSIZE or end.strip(b"\0"):
            raise tarfile.ReadError("unexpected end of archive")
        while self._file.read(CHUNK_BYTES):  # read on to verify the gzip checksum
            self._file.mark_released()

    def chunks(self, entry: SourceEntry) -> Iterator[bytes]:
        remaining = entry.size_bytes
        self._file.seek(entry.content)
        while remaining:
            data = self._file.read(min(remaining, CHUNK_BYTES))
            if not data:
                raise EOFError(f"{entry.name} is truncated")
            remaining -= len(data)
            self._file.mark_released()
            yield data


def _tar_entry(member: tarfile.TarInfo) -> SourceEntry:
    kind: EntryKind = "device"
    if member.isdir():
        kind = "folder"
    elif member.issym():
        kind = "link"
    elif member.islnk():
        kind = "hard link"
    elif member.issparse():
        raise tarfile.ReadError(f"{member.name} is a sparse file; create the archive without --sparse")
    elif member.isreg():
        kind = "file"
    size = member.size if kind == "file" else 0
    is_program = bool(member.mode & stat.S_IXUSR)
    return SourceEntry(
        member.name, kind, size, member.linkname, is_program, float(member.mtime), content=member.offset_data
    )


class _Zip:
    """A zip file as Unix and Windows write it."""

    def __init__(self, opened: zipfile.ZipFile) -> None:
        self._opened = opened

    def entries(self) -> Iterator[SourceEntry]:
        for info in self._opened.infolist():
            if info.flag_bits & _ENCRYPTED:
                raise zipfile.BadZipFile(f"{info.filename} is encrypted")
            if info.compress_type not in _ZIP_METHODS:
                raise zipfile.BadZipFile(f"{info.filename} is not compressed with `deflate`")
            if "\\" in info.orig_filename:
                raise zipfile.BadZipFile(f"{info.orig_filename} uses `\\` instead of `/` as the path separator")
            yield self._entry(info)

    def _entry(self, info: zipfile.ZipInfo) -> SourceEntry:
        mode = info.external_attr >> 16 if info.create_system == 3 else 0
        kind: EntryKind = "device"
        target = ""
        if info.orig_filename.endswith("/") or stat.S_ISDIR(mode):
            kind = "folder"
        elif stat.S_ISLNK(mode):
            kind = "link"
            if info.file_size > LINK_BYTES_MAX:
                raise zipfile.BadZipFile(f"{info.filename} is a symlink with an invalid length")
            target = os.fsdecode(self._opened.read(info))
        elif not stat.S_IFMT(mode) or stat.S_ISREG(mode):
            kind = "file"
        at = time.mktime((*info.date_time, 0, 0, -1))
        size = info.file_size if kind == "file" else 0
        return SourceEntry(_name(info), kind, size, target, bool(mode & stat.S_IXUSR), at, content=info)

    def chunks(self, entry: SourceEntry) -> Iterator[bytes]:
        size_bytes = 0
        with self._opened.open(entry.content) as file:
            while data := file.read(CHUNK_BYTES):
                size_bytes += len(data)
                yield data
        if size_bytes != entry.size_bytes:
            raise zipfile.BadZipFile(f"{entry.name} is truncated")


def _name(info: zipfile.ZipInfo) -> str:
    """The name of an entry. Some programs write UTF-8 without setting the flag."""
    name = info.orig_filename
    if info.flag_bits & _UTF8_NAME or name.isascii():
        return name
    try:
        return name.encode("cp437").decode("utf-8")
    except UnicodeError:
        return name
