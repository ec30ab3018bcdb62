"""Applies records to one table within a transaction of `tables.py`, and lets the table follow a captured source.

A new snapshot is spooled. Its last record deletes the old rows, adapts the columns and writes the new rows in one
transaction, so a failure leaves the old rows intact.

Read next: `records/captured_changes.py`, `snapshot_spool.py`, `table_rows.py`.
"""

from collections.abc import Sequence
from itertools import chain, groupby

from headworks.connector_api.table_targets import FROM_SOURCE, is_table_pattern
from headworks.errors import Conflict, Refused, Unavailable
from headworks.model.stage.specs import stage_of_group
from headworks.records.captured_changes import SourceColumns, change_of
from headworks.records.sql.statements import columns_of
from headworks.records.truncation import TRUNCATE, is_marker
from headworks.records.typed_records import declared_types
from headworks.stage.databases.database import NO_UNIQUE_INDEX, table_name
from headworks.stage.databases.snapshot_spool import SnapshotSpool
from headworks.stage.databases.table_positions import TablePositions
from headworks.stage.databases.table_rows import RowMapper
from headworks.stage.databases.table_schema import TableSchema
from headworks.stage.databases.table_writer import TableWriter, delete_statement, insert_statement
from headworks.stage.positions.table_slots import TableSlots
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Record, header_text

_KINDS = {"snapshot": "row", "end": "end"}


class TableReplica:
    """One table of a target. `is_ordered`: all records come from one partition."""

    def __init__(self, database: TableWriter, route: Route, name: str) -> None:
        self._database, self._route, self._name = database, route, name
        self._options = route.target.options
        self._stage = stage_of_group(route.target_group)
        ownership = route
        if is_table_pattern(route.target.name):
            self._options = self._options | {"upsert": FROM_SOURCE}
            group = f"table:{self._stage}:{name}"
            ownership = route._replace(target=route.target._replace(name=name), target_group=group)
        self._positions = TablePositions(database, ownership)
        self._spool = SnapshotSpool(database, name, self._stage)
        self.schema = TableSchema(database, name, self._positions)
        self.mapper = RowMapper(database, self.schema, self._options)
        self.is_ordered = True
        self.starts_over = False  # the source has withdrawn all rows, or is being read from its start
        self._had_rows = True  # before the current transaction

    @property
    def warning(self) -> str:
        """See `Target`."""
        if self._spool.is_stalled:
            return f"{self._name} has its old rows, because the rest of a new snapshot has not arrived"
        return str(self.mapper.notices)

    @property
    def version(self) -> object:
        """Differs after a change whose rollback requires `refresh`."""
        return self.schema.table, self._spool.exists

    def refresh(self) -> None:
        """Read the state of the table from the database."""
        self.schema.refresh()
        if "upsert" in self._options:
            self._spool.refresh()

    def note_stored_rows(self) -> None:
        """Call this first in a transaction with a marker. A user accepts lost columns by emptying the table."""
        self._had_rows = "upsert" in self._options and self._has_rows()

    def apply(self, records: Sequence[Record]) -> None:
        """Raises Refused for a record that cannot be stored, and Conflict for a change that cannot be followed."""
        if "upsert" not in self._options:
            self._write(records)
            return
        for (kind, key, is_last), group in groupby(records, _classify):
            self.mapper.follow_key(key)
            if kind in ("begin", "truncate"):
                for marker in group:
                    self._withdraw(marker, is_snapshot=kind == "begin")
            elif kind != "end":
                self._accept(list(group), follows_snapshot=kind == "change")
            if is_last and self._spool.exists:
                self._unspool(is_complete=True)

    def _accept(self, records: Sequence[Record], *, follows_snapshot: bool) -> None:
        if self._spool.exists and follows_snapshot:
            self._unspool(is_complete=False)
        if self._spool.exists:
            self._spool.add(records)
        else:
            self._write(records)

    def _withdraw(self, marker: Record, *, is_snapshot: bool) -> None:
        """Withdraw all rows: at once, or at the end of the snapshot that this marker begins."""
        keeps_rows = self._options.get("truncate") == "false"
        if not (self.is_ordered or keeps_rows):
            reason = "the records of several partitions have no order"
            raise Refused(f"cannot empty {self._name} as its source requires: {reason}")
        self._check_columns(marker)
        self._spool.drop()
        self.starts_over = True
        if is_table_pattern(self._route.target.name):
            self._positions.mark_replicated()
        if not self.schema.table.columns:
            self.mapper.follow_types(declared_types(marker) if is_snapshot else {})
        elif keeps_rows:
            self.mapper.warnings.add(f"{self._name} may keep rows that its source no longer has (`truncate=false`)")
        else:
            self._check_ownership(marker)
            if is_snapshot and self._spool.create():
                self._spool.add([marker])
                return
            if self._delete_all() and is_snapshot:
                reason = "the stage may not create a table beside it"
                self.mapper.warnings.add(f"{self._name} is incomplete during a new snapshot, because {reason}")

    def _delete_all(self) -> int:
        return self._database.execute(f"delete from {table_name(self._database, self._name)}")

    def _has_rows(self) -> bool:
        query = f"select 1 from {table_name(self._database, self._name)} limit 1"
        return bool(self.schema.table.columns and self._database.select(query))

    def _check_columns(self, marker: Record) -> None:
        """A query reads a missing column as null, which is harmless only if this table never had the column."""
        change = change_of(marker)
        if not change or not (change.columns or change.op == "begin"):
            return
        columns = change.columns or SourceColumns(tuple(map(str.casefold, columns_of(declared_types(marker)))))
        lost = set(columns.missing)
        if before := self._positions.swap_source_columns(columns):
            added = {*map(str.casefold, self.schema.table.columns)} - {*before.missing}
            lost &= {*before.present, *added}
            lost |= {*columns.mentioned} & {*before.present}
        names = ", ".join(sorted(lost))
        if lost and self._had_rows:
            message = f"cannot replace the rows of {self._name}: its source has no column {names}"
            hint = f"update the query; if it still needs the column or precedes a topic, also empty {self._name}"
            raise Conflict(message, hint=hint)
        if lost and self._has_rows():
            self.mapper.warnings.add(f"the source of {self._name} has lost the column {names}, which a query uses")

    def _check_ownership(self, marker: Record) -> None:
        """If some rows may have another origin, the user decides."""
        database, problem = self._database, f"cannot empty {self._name} as its source requires"
        if "truncate" in self._options or not self._has_rows():
            return
        has_same_key = header_text(marker, TRUNCATE) == str(len(self.mapper.key_columns()))
        if not has_same_key and (key := ",".join(self.mapper.source_key)):
            hint = f"write `upsert={key}`; to keep the present key, add `&truncate=true`"
            raise Conflict(f"{problem}: the source's key is {key}, so rows may be merged", hint=hint)
        is_shared = TableSlots(database, self._route).has_other_writers(self._name) or self._positions.is_shared()
        if is_shared or not (self.schema.is_managed and has_same_key):
            hint = "add `&truncate=true` to the target to delete all of its rows, or `&truncate=false` to keep them"
            raise Conflict(f"{problem}: it may have rows from elsewhere", hint=hint)

    def _unspool(self, *, is_complete: bool) -> None:
        """Only a complete snapshot proves that the source lacks the other rows."""
        self.starts_over = True
        pages = self._spool.pages()
        (marker,) = next(pages)
        first_page = next(pages, [])
        try:
            if not is_complete:
                effect = "may keep rows that its source no longer has; replay the capture"
                self.mapper.warnings.add(f"{self._name} missed the end of a snapshot and {effect}")
            elif self.schema.table.columns and self._options.get("truncate") != "false":
                self._check_ownership(marker)
                self._delete_all()
                self.mapper.follow_types(self._spool.types(), first_page[:1])
            for records in chain([first_page], pages):
                if self._route.stopping.is_set():
                    raise Unavailable(f"cannot replace the rows of {self._name}: the stage is stopping")
                self._write(records)
        except (Refused, Conflict) as error:
            hint = error.hint or "the old rows are intact; adapt the table, or drop it so that the stage creates it"
            raise Conflict(f"cannot replace the rows of {self._name} ({error.message})", hint=hint) from error
        self._spool.drop()

    def _write(self, records: Sequence[Record]) -> None:
        was_dropped = self.schema.is_managed and not self.schema.table.columns and not self.starts_over
        database, runs = self._database, self.mapper.runs(records)
        table, key = self.schema.table, self.mapper.key_columns()
        if was_dropped and key and table.columns:
            self.mapper.warnings.add(f"{table.name} was dropped, and lacks its earlier rows until `hw stage replay`")
        if not key:
            database.append(table, runs)
            return
        try:
            for run in runs:
                if not run.is_delete:
                    database.execute_many(insert_statement(database, table.name, run.columns, key), run.rows)
                    continue
                if run.columns != key:
                    self.schema.index(run.columns)
                database.execute_many(delete_statement(database, table.name, run.columns, run.unless), run.rows)
        except Conflict as error:
            if error.code == NO_UNIQUE_INDEX:
                raise self.schema.missing_index(key) from error
            raise


def _classify(record: Record) -> tuple[str, tuple[str, ...], bool]:
    """The kind of a record, its source's key, and whether it ends a snapshot."""
    change = change_of(record)
    if change is None:
        return "truncate" if is_marker(record) else "row", (), False
    if is_marker(record):
        return "begin" if change.op == "begin" else "truncate", change.key, change.last
    return _KINDS.get(change.op, "change"), change.key, change.last
