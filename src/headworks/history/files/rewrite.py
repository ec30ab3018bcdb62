"""Replaces several files of a Parquet directory atomically, for merges, recomputes, loads and corrections.

New files are prepared in the hidden directory `.PREFIX.staged`, without their extension, so that other tools ignore
them. Renaming that directory to `.PREFIX.committed` is the commit. The files are then moved into place and the
superseded ones deleted, after a crash by the next rewrite. Until then, readers apply `pending`.

Readers hold a shared lock on the directory, and backups on `backup_locks`. Files change only while none is held.
"""

import os
import shutil
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from headworks.foundation import files
from headworks.foundation.file_locks import POLL_S, Pause, backup_locks, locked

SUPERSEDED = ".superseded"  # lists the files to delete, one per line


class Rewrite:
    """Call `commit` and `complete` within `exclusive`."""

    def __init__(self, directory: Path, prefix: str, pause: Pause = time.sleep, home: str = "") -> None:
        self._guarded = [directory, *backup_locks(home)]
        self._directory, self._pause = directory, pause
        self.staged = directory / f".{prefix}.staged"
        self.committed = directory / f".{prefix}.committed"
        self._lock = directory / f".{prefix}.rewrite"

    @contextmanager
    def exclusive(self) -> Iterator[int]:
        """Exclude other rewrites, and discard uncommitted files before and after. Yields the lock's descriptor."""
        if not self._lock.exists():
            self._lock.touch()
        with locked(self._lock, pause=self._pause) as fd:
            shutil.rmtree(self.staged, ignore_errors=True)
            try:
                yield fd
            finally:
                shutil.rmtree(self.staged, ignore_errors=True)

    @contextmanager
    def unobserved(self) -> Iterator[None]:
        """Wait for readers and backups. Holding one lock while waiting for the other would block them."""
        with ExitStack() as locks:
            while True:
                try:
                    for path in {path.resolve() for path in self._guarded}:
                        locks.enter_context(locked(path, pause=None))
                    break
                except BlockingIOError:
                    locks.close()
                    self._pause(POLL_S)
            yield

    @property
    def is_incomplete(self) -> bool:
        """Whether a commit was interrupted."""
        return self.committed.exists()

    def commit(self, superseded: Sequence[str]) -> None:
        """Publish the staged files, which must be durable."""
        files.replace(self.staged / SUPERSEDED, "\n".join(superseded).encode(), durable=True, mode=0o666)
        with self.unobserved():
            self.staged.rename(self.committed)
            files.sync(self._directory)
            self._apply()

    def complete(self) -> None:
        """Finish an interrupted commit."""
        if self.is_incomplete:
            with self.unobserved():
                self._apply()

    def pending(self) -> tuple[dict[str, Path], set[str]]:
        """The committed files that are not in place yet, by final name, and the names of superseded files."""
        if not self.is_incomplete:
            return {}, set()
        paths = {name: self.committed / name for name in sorted(os.listdir(self.committed))}
        listing = paths.pop(SUPERSEDED, None)
        added = {name if name.startswith(".") else f"{name}.parquet": path for name, path in paths.items()}
        return added, set(listing.read_text().splitlines() if listing else ())

    def _apply(self) -> None:
        """New rows appear before old ones vanish."""
        added, superseded = self.pending()
        for name in sorted(added, key=lambda name: (self._directory / name).exists()):
            added[name].replace(self._directory / name)
        for name in superseded.intersection(os.listdir(self._directory)):
            (self._directory / name).unlink()
        files.sync(self._directory)
        shutil.rmtree(self.committed)
