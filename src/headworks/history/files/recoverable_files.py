"""Keeps the files that a changed `retention` removes from a directory for a day, so that a longer one restores them.

    .PREFIX.retention           the retention that last removed files, and since when it has done so
    .PREFIX.recoverable/        those files, without their extension, so that other tools ignore them
    .PREFIX.recoverable/.marks  the expiry mark and the last states from before the first of them was removed

Each file moves by one rename, so it is always in exactly one place. The directory counts only while it has `.marks`,
which is written first and deleted first. Every step can be repeated after a crash.

Call the methods that change files within `Rewrite.exclusive` and `Rewrite.unobserved`.
"""

import shutil
from contextlib import suppress
from pathlib import Path

import msgspec

from headworks.foundation import files
from headworks.foundation.disk_space import DISK_FULL, disk_space
from headworks.foundation.json_files import read_json
from headworks.foundation.timeline import Moment
from headworks.history.files.auxiliary_files import RECOVERABLE
from headworks.history.files.file_names import FileName, stage_names
from headworks.history.files.storage import DirectoryStorage, StoredFile

KEEP_S = 86_400.0
_EXTENSION = ".parquet"


class _Retention(msgspec.Struct):
    keep_s: float = 0.0
    since: float = 0.0


class _Marks(msgspec.Struct):
    expiry: bytes
    states: bytes


class RecoverableFiles:
    """The files of one stage. Methods raise OSError. A `keep_s` of 0 means no retention."""

    def __init__(self, storage: DirectoryStorage) -> None:
        self._storage = storage
        self._directory = storage.directory / f".{storage.prefix}{RECOVERABLE}"
        self._marks = self._directory / ".marks"
        self._retention_path = storage.directory / f".{storage.prefix}.retention"

    @property
    def exist(self) -> bool:
        """Whether there is anything to restore or to free."""
        return self._directory.exists()

    @property
    def has_state(self) -> bool:
        """Whether an earlier retention has left anything behind."""
        return self.exist or self._retention_path.exists()

    def names(self) -> list[FileName]:
        """The former names of the files."""
        if not self._marks.exists():
            return []
        return stage_names(self._storage.prefix, (f"{path.name}{_EXTENSION}" for path in self._directory.iterdir()))

    def are_needed_by(self, keep_s: float) -> bool:
        """Whether this retention is longer than the one that removed them."""
        return self._marks.exists() and (not keep_s or keep_s > self._retention().keep_s)

    def are_due(self, now: Moment) -> bool:
        """Whether they must be freed."""
        return self.exist and (not self._marks.exists() or not self._is_within_day(self._retention(), now))

    def begin(self, keep_s: float, now: Moment) -> bool:
        """Prepare to remove files, before the marks change. Return whether to `keep` instead of deleting them."""
        retention = self._retention()
        try:
            if retention.keep_s != keep_s:
                retention = _Retention(keep_s, now.wall)
                files.replace(self._retention_path, msgspec.json.encode(retention), durable=True, mode=0o666)
            if self._is_within_day(retention, now):
                self._save_marks()
                return True
        except OSError as error:
            if error.errno not in DISK_FULL:
                raise
        self.discard()
        return False

    def keep(self, file: StoredFile) -> None:
        """Remove a file from the archive."""
        path = Path(file.location)
        path.rename(self._directory / path.name.removesuffix(_EXTENSION))

    def restore(self) -> int:
        """Undo the removals, and return the number of files. The current retention may then remove some again."""
        if not self._marks.exists():
            return 0
        marks, names = msgspec.msgpack.decode(self._marks.read_bytes(), type=_Marks), self.names()
        for name in names:
            (self._directory / name.text.removesuffix(_EXTENSION)).rename(self._storage.directory / name.text)
        files.sync(self._storage.directory)
        self._storage.write_expiry(marks.expiry)
        self._storage.write_states(marks.states)
        self.discard()
        return len(names)

    def discard(self) -> None:
        """Free the files for good."""
        files.remove_durably(self._marks)
        with suppress(FileNotFoundError):
            shutil.rmtree(self._directory)

    def note_retention(self, keep_s: float) -> None:
        """Forget an earlier retention, so that a return to it counts as a change."""
        if not self._marks.exists() and self._retention().keep_s not in (0.0, keep_s):
            files.remove_durably(self._retention_path)

    def _retention(self) -> _Retention:
        return read_json(self._retention_path, _Retention) or _Retention()

    def _is_within_day(self, retention: _Retention, now: Moment) -> bool:
        """A low disk ends the day early."""
        return now.age_s(retention.since) < KEEP_S and not disk_space(self._storage.directory).is_low

    def _save_marks(self) -> None:
        if self._marks.exists():
            return
        self.discard()
        self._directory.mkdir()
        marks = _Marks(self._storage.read_expiry(), self._storage.read_states())
        files.replace(self._marks, msgspec.msgpack.encode(marks), durable=True, mode=0o666)
        files.sync(self._storage.directory)
