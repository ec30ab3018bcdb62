"""Atomic and durable file changes: a reader sees either the old content or the new one.

A change is durable once it survives a power cut. Make it so before the store refers to the file, and before a command
reports success. New directories need no call: ext4, XFS and Btrfs persist them with the first file synced inside.
`tests/tidy/test_durability.py` checks the writes that bypass this module.
"""

import errno
import os
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from itertools import islice
from pathlib import Path
from typing import BinaryIO

from headworks.native import files as native_files
from headworks.native.files import open_descriptor, replace_file, sync_all, sync_data

BUFFER_BYTES = 8192
NAME_BYTES_MAX = 255
FSYNCS_MAX = 100  # for larger trees, one syncfs is faster


def replace(path: Path, data: bytes, *, durable: bool, mode: int = 0o600, shared: bool = False) -> None:
    """Atomically replace a file's content, or raise OSError.

    The new content survives a power cut only if `durable`. Pass `shared` if others may replace the file concurrently.
    """
    with _atomic_write(path, _temporary_path(path, shared), mode, durable) as file:
        file.write(data)


def replacing(path: Path, *, durable: bool, mode: int = 0o600) -> AbstractContextManager[BinaryIO]:
    """A streaming `replace`, which takes effect when the block exits without an error."""
    return _atomic_write(path, f"{path}.new", mode, durable)


def creating(
    path: Path, *, overwrite: bool = False, mode: int = 0o600, new: Path | None = None
) -> AbstractContextManager[BinaryIO]:
    """A durable `replacing` for a directory that others write to. `new` is the temporary name.

    Unless `overwrite` is set, raises FileExistsError if the file exists when the block exits.
    """
    new = new or temporary_path(path)
    remove(new)
    return _atomic_write(path, new, mode, True, replace_file if overwrite else _rename_without_replacing)


@contextmanager
def _atomic_write(
    path: Path,
    temporary: str | Path,
    mode: int,
    durable: bool,
    rename: Callable[[str | Path, Path], None] | None = None,
) -> Iterator[BinaryIO]:
    """`rename` is for a shared directory, where an existing `temporary` is not ours and must not be opened."""
    flags = os.O_WRONLY | os.O_CREAT | (os.O_TRUNC if rename is None else os.O_EXCL)
    try:
        with open(open_descriptor(temporary, flags, mode), "wb", BUFFER_BYTES) as file:
            yield file
            if durable:
                file.flush()
                sync_data(file.fileno())
        (rename or replace_file)(temporary, path)
    except BaseException:
        remove(temporary)
        raise
    if durable:
        sync(path.parent)


def _rename_without_replacing(temporary: str | Path, path: Path) -> None:
    try:
        os.link(temporary, path)
    except OSError as error:  # also on a file system without hard links
        if isinstance(error, FileExistsError) or path.exists():
            raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), str(path)) from None
        replace_file(temporary, path)
    remove(temporary)


def link(path: str | Path, target: str, *, shared: bool = False) -> None:
    """Create a symlink, atomically replacing any existing file or link. `shared` is as for `replace`."""
    try:
        os.symlink(target, path)
    except FileExistsError:
        temporary = _temporary_path(path, shared)
        remove(temporary)
        os.symlink(target, temporary)
        replace_file(temporary, path)


def _temporary_path(path: str | Path, shared: bool) -> str | Path:
    if shared:
        return temporary_path(Path(path))
    fits = len(os.fsencode(os.path.basename(path))) + len(".new") <= NAME_BYTES_MAX  # false for the longest topic names
    return f"{path if fits else os.path.splitext(path)[0]}.new"


def temporary_path(path: Path) -> Path:
    """A temporary sibling path that is unique to this process and thread."""
    prefix = os.fsencode(path.name)[:200].decode(sys.getfilesystemencoding(), "ignore")
    return path.with_name(f".{prefix}.{os.getpid()}.{threading.get_ident()}")


def sync(path: Path) -> None:
    """Make a file's content or a directory's entries durable (fsync)."""
    fd = open_descriptor(path, os.O_RDONLY)
    try:
        sync_all(fd)
    except OSError as error:
        if error.errno != errno.EINVAL:  # unsupported, as for directories on some network file systems
            raise
    finally:
        os.close(fd)


def sync_tree(path: Path) -> None:
    """Make a file or a directory tree durable, including its name. Links inside the tree are not followed.

    Small trees are synced file by file, because syncfs also waits for the writes of all other programs.
    """
    entries = list(islice(path.rglob("*"), FSYNCS_MAX))
    if len(entries) < FSYNCS_MAX:
        with suppress(PermissionError):  # fsync needs read permission on each entry
            for entry in (*(entry for entry in entries if not entry.is_symlink()), path, path.parent):
                if entry.is_file() or entry.is_dir():
                    sync(entry)
            return
    sync_file_system(path)


def sync_file_system(path: Path) -> None:
    """Flush the file system that holds `path`: for whole trees, and files that other programs wrote."""
    native_files.sync_file_system(path)


def remove(path: str | Path) -> None:
    """Remove a file, ignoring all errors. It may reappear after a power cut."""
    with suppress(OSError):
        os.unlink(path)


def remove_durably(path: Path) -> None:
    """Durably remove a file if it exists. Raises OSError."""
    path.unlink(missing_ok=True)
    with suppress(FileNotFoundError):
        sync(path.parent)


def lines_of(path: Path) -> list[str]:
    """The lines of a small file, or an empty list if it is unreadable."""
    try:
        return path.read_text(errors="replace").splitlines()
    except OSError:
        return []
