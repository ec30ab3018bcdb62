"""Simulated power cuts for the log, without root: segments and the redo log keep only their last synced content.

All other files keep their latest content. That is the worst case for a recovery point, which must never be ahead of the
data. Directory entries are not simulated; `power_cuts.py` covers them with a real file system.
"""

import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from headworks.foundation import files
from headworks.home import Layout
from headworks.streams.log.recovery.inventory import POINT_NAME
from headworks.streams.log.recovery.recovery_point import decode_point
from headworks.streams.log.redo_format import decode_header

EARLIER_BOOT = bytes(16)


class VolatileDisk:
    """Records the content of each file when it is synced. Create it with `volatile_disk`."""

    def __init__(self, stack: ExitStack) -> None:
        self._stack = stack
        self._synced = dict[int, bytes]()  # by inode

    def sync(self, path: Path) -> None:
        if not path.is_file():
            return
        inode = path.stat().st_ino
        if inode not in self._synced:
            self._stack.enter_context(path.open("rb"))  # prevents the reuse of its inode
        self._synced[inode] = path.read_bytes()

    def sync_tree(self, directory: Path) -> None:
        for path in directory.rglob("*.log"):
            self.sync(path)

    def synced_content(self, path: Path) -> bytes:
        return self._synced.get(path.stat().st_ino, b"")

    def cut_power(self, home: Path) -> Path:
        """Return a copy of the home, as the next boot would find it."""
        copy = shutil.copytree(home, home.with_name(f"{home.name}+"))
        for path in [*home.glob(f"{Layout.TOPICS}/*/*.log"), *home.glob(Layout.REDO_LOG)]:
            content = self.synced_content(path)
            if header := decode_header(content):
                content = content.replace(header.encode(), header._replace(boot_id=EARLIER_BOOT).encode(), 1)
            target = copy / path.relative_to(home)
            target.write_bytes(content)
            self.sync(target)
        for path in copy.glob(f"{Layout.TOPICS}/*/{POINT_NAME}"):
            if point := decode_point(path.read_bytes()):
                path.write_bytes(point._replace(boot_id=EARLIER_BOOT).encode())
        return copy


@contextmanager
def skipped_syncs(observe: Callable[[int], object] = os.fstat) -> Iterator[None]:
    """Pass descriptors to `observe` instead of syncing them: thousands of syncs take minutes on a slow disk."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "fsync", observe)
        patch.setattr(os, "fdatasync", observe)
        yield


@contextmanager
def volatile_disk() -> Iterator[VolatileDisk]:
    """Direct all syncs of this process to a simulated disk."""
    with ExitStack() as stack, pytest.MonkeyPatch.context() as patch:
        disk = VolatileDisk(stack)
        patch.setattr(files, "sync_file_system", disk.sync_tree)
        with skipped_syncs(lambda fd: disk.sync(Path(f"/proc/self/fd/{fd}"))):
            yield disk
