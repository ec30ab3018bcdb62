"""Stages the files of a load or correction.

Files lose the removed rows in place. Added rows become merged days, together with the day's smaller files.
"""

import os
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from itertools import chain
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from headworks.errors import Corrupt
from headworks.foundation import files
from headworks.history.changes.row_spool import check_space
from headworks.history.changes.staging import StagedChange
from headworks.history.changes.workspace import Workspace
from headworks.history.files.day_files import by_key_and_time, rewrite_budget, write_day
from headworks.history.files.file_names import DAY_MS, day_of
from headworks.history.files.storage import StoredFile


class FileUpdate:
    """`undo_files` is the directory for the two sets of rows, and `origin` the topic."""

    def __init__(self, workspace: Workspace, staged: StagedChange, undo_files: Path, origin: str) -> None:
        self._workspace, self._staged, self._undo_files, self._origin = workspace, staged, undo_files, origin
        self._index, self._columns = workspace.snapshot.index, workspace.columns
        self._replaced = set[StoredFile]()
        self._merged = defaultdict[str, list[StoredFile]](list)  # by day
        for file in workspace.files:
            if file.name.writer == workspace.snapshot.writer:
                self._merged[file.name.day].append(file)

    def prepare(self) -> None:
        """Raises Corrupt unless the new files have exactly the expected number of rows."""
        workspace = self._workspace
        self._undo_files.mkdir()
        written = sum(map(self._add_day, workspace.each("writing", workspace.added.counts)))
        for day in workspace.removed.counts:
            self._save_set(day, "removed", workspace.spooled(workspace.removed, day, self._columns.of_removed_rows))
        outdated = [file for file in outdated_files(workspace) if file not in self._replaced]
        for count, file in enumerate(outdated, 1):
            workspace.progress(f"rewriting file {count:,} of {len(outdated):,}")
            check_space(self._undo_files)
            schema = self._columns.of_file(self._index.schema(file))
            written += self._staged.rewrite_file(file, schema, workspace.kept_rows(file, schema))
        before = sum(self._index.summary(file).rows for file in (*self._replaced, *outdated))
        if written != (expected := before + workspace.added.counts.total() - workspace.removed.counts.total()):
            raise Corrupt(f"the new files have {written:,} rows instead of {expected:,}", hint="nothing was changed")
        files.sync(self._undo_files)

    def _add_day(self, day: int) -> int:
        """Returns the number of rows that can be read back."""
        check_space(self._undo_files)
        workspace, schema = self._workspace, self._columns.after
        absorbed = self._absorbed(day)
        tables = workspace.spooled(workspace.added, day, schema)
        if absorbed or day not in workspace.sorted_days:
            kept = (rows for file in absorbed for rows in workspace.kept_rows(file, schema))
            tables = by_key_and_time(chain(kept, tables), workspace.scratch)
        paths = self._staged.add_day(workspace.snapshot.writer, day, tables, self._origin)
        for file in absorbed:
            self._staged.delete(file)
            self._replaced.add(file)
        written = sum(pq.read_metadata(path).num_rows for path in paths)
        if written != workspace.added.counts[day] or not self._link_set(day, paths):
            self._save_set(day, "added", workspace.spooled(workspace.added, day, schema))
        return int(written)

    def _absorbed(self, day: int) -> list[StoredFile]:
        """The day's latest files, as far as rewriting them costs little compared with the new rows."""
        budget, absorbed = rewrite_budget(self._workspace.added.counts[day]), list[StoredFile]()
        for file in reversed(self._merged[day_of(day * DAY_MS)]):
            budget -= self._index.summary(file).rows - self._workspace.removed_from(file)
            if budget < 0 or not self._columns.of_file(self._index.schema(file)).equals(self._columns.after):
                break
            absorbed.insert(0, file)
        return absorbed

    def _link_set(self, day: int, paths: list[Path]) -> bool:
        """A file with only added rows needs no copy, because files are replaced and never modified."""
        if len(paths) == 1:
            with suppress(OSError):
                os.link(paths[0], self._undo_files / f"{day_of(day * DAY_MS)}.added-{1:09}")
                return True
        return False

    def _save_set(self, day: int, kind: str, tables: Iterator[pa.Table]) -> None:
        check_space(self._undo_files)
        write_day(self._undo_files / f"{day_of(day * DAY_MS)}.{kind}", 1, tables, self._origin)


def outdated_files(workspace: Workspace) -> list[StoredFile]:
    """The files that lose rows, or whose columns differ from the new ones."""

    def is_outdated(file: StoredFile) -> bool:
        stored = workspace.snapshot.index.schema(file)
        return bool(workspace.removed_from(file)) or not stored.equals(workspace.columns.of_file(stored))

    return list(filter(is_outdated, workspace.files))
