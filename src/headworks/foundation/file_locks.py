"""Shared and exclusive locks on an existing file or directory, with a wait that can be abandoned."""

import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from headworks.home import Layout
from headworks.native.files import open_descriptor
from headworks.native.locks import lock_file, open_lock

POLL_S = 0.05
Pause = Callable[[float], object]  # sleeps, or raises to give up


@contextmanager
def locked(path: Path, *, shared: bool = False, pause: Pause | None = time.sleep) -> Iterator[int]:
    """Yields the descriptor. Without `pause`, raises BlockingIOError instead of waiting."""
    fd = open_lock(path) if path.is_dir() else open_descriptor(path, os.O_RDONLY if shared else os.O_RDWR)  # for NFS
    try:
        while True:
            try:
                lock_file(fd, shared=shared, wait=False)
                break
            except BlockingIOError:
                if pause is None:
                    raise
                pause(POLL_S)
            except OSError:  # on a file system without locks, nobody has an exclusive one either
                if not shared:
                    raise
                break
        yield fd
    finally:
        os.close(fd)


@contextmanager
def locked_directory(path: Path, on_wait: Callable[[], object] = lambda: None) -> Iterator[None]:
    """Wait for an exclusive lock, without a time limit. `on_wait` is called if another process has it."""
    fd = open_lock(path)
    try:
        try:
            lock_file(fd, wait=False)
        except BlockingIOError:
            on_wait()
            lock_file(fd)
        yield
    finally:
        os.close(fd)


def backup_locks(home: str | Path) -> list[Path]:
    """The directory that backups lock, shared, so that no stage merges or expires files; none without a platform."""
    directory = Path(home, Layout.STORE_FOLDER)
    return [directory] if home and directory.is_dir() else []
