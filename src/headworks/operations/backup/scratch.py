"""Scratch directories for backups and restores. Those of a killed command are deleted by the next one."""

import glob
import os
import shutil
import stat
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from headworks.native.accounts import effective_uid, owner_uid
from headworks.native.files import is_artifact
from headworks.native.locks import lock_file, open_lock
from headworks.native.private_directories import make_private_directory


@contextmanager
def scratch_directory(parent: Path, prefix: str) -> Iterator[Path]:
    """A new private directory, which is locked while in use. It is deleted afterwards."""
    remove_abandoned(parent, prefix)
    path = Path(tempfile.mkdtemp(prefix=prefix, dir=parent))
    with suppress(OSError):  # some file systems have no ACLs
        make_private_directory(path, 0o700)
    lock = open_lock(path)
    try:
        with suppress(OSError):  # some network file systems cannot lock a directory
            lock_file(lock)
        yield path
    finally:
        _discard(path, lock)


def remove_abandoned(parent: Path, prefix: str) -> None:
    """Delete this user's unlocked directories. An empty one may be about to be locked."""
    for path in parent.glob(f"{glob.escape(prefix)}*"):
        with suppress(OSError):
            status = path.lstat()
            is_own = stat.S_ISDIR(status.st_mode) and owner_uid(status) == effective_uid()
            if not is_own or all(map(is_artifact, os.listdir(path))):
                continue
            lock = open_lock(path)
            try:
                lock_file(lock, wait=False)
            except OSError:
                os.close(lock)
            else:
                _discard(path, lock)


def _discard(directory: Path, lock: int) -> None:
    try:
        _remove_tree(directory)
    finally:
        os.close(lock)
    with suppress(OSError):  # on Windows, the open lock file may have kept the directory
        directory.rmdir()


def _remove_tree(directory: Path) -> None:
    """Releases and user data may have read-only directories."""
    for parent, names, _ in os.walk(directory):
        for path in (Path(parent, name) for name in names):
            if not path.is_symlink() and not os.access(path, os.R_OK | os.W_OK | os.X_OK):
                with suppress(OSError):
                    path.chmod(0o700)
    shutil.rmtree(directory, ignore_errors=True)
