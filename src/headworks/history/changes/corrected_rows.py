"""Keeps a load from undoing corrections, by dropping the values that they have removed or changed.

A value is identified by its key, time and field. The rows that each correction has removed are kept for its undo, for
as long as the history keeps their day. Read next: `reconciling.py`.
"""

import pyarrow as pa

from headworks.history.changes.reconciling import SAME_INSTANT
from headworks.history.changes.undo import RowSets
from headworks.history.changes.workspace import Workspace
from headworks.history.database import ROW, identifier
from headworks.history.files.file_names import DAY_MS
from headworks.history.files.parquet_columns import TIME

_CORRECTING = ("delete", "set", "retype")  # a deduplication keeps each value
_IS_SAME = "new.key is not distinct from corrected.key and new.time = corrected.time"


class CorrectedRows:
    """The `Screen` of a load. `count` is the number of new rows that have lost values."""

    def __init__(self, workspace: Workspace) -> None:
        self._workspace = workspace
        self._corrections = [entry for entry in workspace.snapshot.journal.in_effect if entry.action in _CORRECTING]
        self._sets: dict[int, RowSets] = {}  # by the number of their correction
        self.count = 0

    def covers(self, day: int) -> bool:
        """See `Screen`."""
        return bool(self._sets_of(day))

    def apply(self, day: int, fields: list[str]) -> bool:
        """See `Screen`."""
        database, columns = self._workspace.database, list(map(identifier, fields))
        schema = pa.schema([("key", pa.string()), ("time", TIME), *((name, pa.bool_()) for name in fields)])
        removed = (rows for sets in self._sets_of(day) for rows in sets.read(day, "removed"))
        database.fill("corrected", schema, (_presence(rows, schema) for rows in removed))
        were_removed = "".join(f", bool_or(corrected.{column}) as {column}" for column in columns)
        would_return = [
            f"(bool_or(corrected.{column} and new.{column} is not null) and bool_or(new.{column} = stored.{column}) "
            "is not true)"
            for column in columns
        ]
        is_empty = " and ".join(f"new.{column} is null" for column in columns) or "true"
        would_return.append(f"bool_and({is_empty} and stored.{ROW} is null)")  # such as a deleted invalid reading
        database.execute(
            f"create or replace table corrected as select new.key, new.time{were_removed} "
            f"from received new join corrected on {_IS_SAME} left join stored on {SAME_INSTANT} "
            f"group by new.key, new.time having {' or '.join(would_return)}"
        )
        (count,) = database.first("select count(*) from corrected")
        if not count:
            return False
        for column in columns:
            database.execute(
                f"update received new set {column} = null from corrected where {_IS_SAME} and corrected.{column}"
            )
        database.execute(f"delete from received new using corrected where {_IS_SAME} and {is_empty}")
        self.count += count
        return True

    def _sets_of(self, day: int) -> list[RowSets]:
        start_ms, end_ms = day * DAY_MS, (day + 1) * DAY_MS
        overlapping = [entry for entry in self._corrections if entry.start_ms < end_ms and start_ms < entry.end_ms]
        for entry in overlapping:
            if entry.number not in self._sets:
                self._sets[entry.number] = RowSets(self._workspace, entry)
        return [self._sets[entry.number] for entry in overlapping]


def _presence(rows: pa.Table, schema: pa.Schema) -> pa.Table:
    """The keys and times of rows, and whether each field has a value. Its type may have changed since."""
    columns = dict(zip(map(str.casefold, rows.column_names), rows.columns, strict=True))
    flags = [columns.get(name.casefold(), pa.nulls(len(rows))).is_valid() for name in schema.names[2:]]
    return pa.Table.from_arrays([rows["key"], rows["time"], *flags], schema=schema)
