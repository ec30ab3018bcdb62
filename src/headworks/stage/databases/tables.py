"""A database table as the target of a stage.

One transaction alters the table if necessary, writes the rows, and moves the position.

Read next: `table_rows.py` maps records to rows, `table_positions.py` stores positions, and `table_writer.py` is the
interface of the dialects.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial

from headworks.errors import Conflict, Error, Refused
from headworks.stage.databases.database import NO_UNIQUE_INDEX, table_name
from headworks.stage.databases.table_positions import TablePositions
from headworks.stage.databases.table_rows import RowMapper
from headworks.stage.databases.table_schema import TableSchema
from headworks.stage.databases.table_writer import TableWriter, delete_statement, insert_statement
from headworks.stage.interface import Position, RolledBack
from headworks.stage.positions.table_slots import TableSlots
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Record, header_text
from headworks.streams.truncation import TRUNCATE, marker_indexes


class TableTarget:
    """`Target` for a table."""

    def __init__(self, database: TableWriter, route: Route) -> None:
        self._database, self._report = database, route.report
        self._positions = TablePositions(database, route)
        self._schema = TableSchema(database, route.target.name, self._positions)
        self._mapper = RowMapper(database, self._schema, route.target.options)
        self._route, self._is_ordered = route, True
        self._starts_over = False  # the source has withdrawn all rows, or is being read from its start
        self._reported: set[str] = set()
        self.written: dict[int, Position] = {}
        self.delay_s, self.takes_several, self.throttled_until = 0.0, True, 0.0

    @property
    def warning(self) -> str:
        """See `Target`."""
        return str(self._mapper.notices)

    def open(self, _: str, partitions: Sequence[int]) -> dict[int, Position]:
        self._database.connect()
        self._is_ordered = len(partitions) == self._route.spec.instances == 1
        positions = self._positions.claim(partitions)
        self._schema.refresh()
        self._database.commit()
        self.written = positions
        return positions

    def write(self, records: Sequence[Record], places: Mapping[int, Position]) -> None:
        with self._closing_on_error():
            self._begin(places)
            try:
                self._apply(records)
                self._database.commit()
            except Refused as error:
                self._rollback()
                raise RolledBack(error.message, partial(self._find_rejected, places)) from error
        self.written |= places
        self._starts_over &= not self._schema.table.columns
        for warning in sorted(self._mapper.warnings - self._reported):
            self._report(warning)
            self._reported.add(warning)

    def tick(self) -> None:
        """See `Target`. Nothing is buffered, but the database may have been moved or restored."""
        self._database.connect()

    def flush(self) -> None:
        """A no-op: writes are not buffered."""

    def close(self) -> None:
        self._database.close()

    @contextmanager
    def _closing_on_error(self) -> Iterator[None]:
        try:
            yield
        except RolledBack:
            raise
        except Error:
            with suppress(Error):
                self._database.close()
            raise

    def _begin(self, positions: Mapping[int, Position]) -> None:
        """Move the position first, so that a fenced process never dead-letters its successor's rows as duplicates."""
        self._mapper.warnings.clear()
        self._positions.begin(positions)
        self._positions.advance(self.written, positions)

    def _rollback(self) -> None:
        self._database.rollback()
        self._schema.refresh()
        self._database.commit()

    def _apply(self, records: Sequence[Record]) -> None:
        start = 0
        self._starts_over |= not any(position.offset for position in self.written.values())
        for index in marker_indexes(records) if "upsert" in self._route.target.options else ():
            self._apply_rows(records[start:index])
            self._truncate(records[index])
            start, self._starts_over = index + 1, True
        self._apply_rows(records[start:])

    def _truncate(self, marker: Record) -> None:
        """Delete all rows. If some may have another origin, the user decides."""
        table, option = self._schema.table, self._route.target.options.get("truncate")
        name, problem = table_name(self._database, table.name), f"cannot empty {table.name} as its source requires"
        if option == "false":
            self._mapper.warnings.add(f"{table.name} may keep rows that its source no longer has (`truncate=false`)")
        elif not self._is_ordered:
            raise Refused(f"{problem}: the records of several partitions have no order")
        elif table.columns and self._database.select(f"select 1 from {name} limit 1"):
            has_same_key = header_text(marker, TRUNCATE) == str(len(self._mapper.key_columns()))
            is_replica = self._schema.is_managed and has_same_key
            if not option and (not is_replica or TableSlots(self._database, self._route).has_other_writers()):
                hint = "add `&truncate=true` to the target to delete all of its rows, or `&truncate=false` to keep them"
                raise Conflict(f"{problem}: it may have rows from elsewhere", hint=hint)
            self._database.execute(f"delete from {name}")

    def _apply_rows(self, records: Sequence[Record]) -> None:
        was_dropped = self._schema.is_managed and not self._schema.table.columns and not self._starts_over
        database, runs = self._database, self._mapper.runs(records)
        table, key = self._schema.table, self._mapper.key_columns()
        if was_dropped and key and table.columns:
            self._mapper.warnings.add(f"{table.name} was dropped, and lacks its earlier rows until `hw stage replay`")
        if not key:
            database.append(table, runs)
            return
        try:
            for run in runs:
                if run.is_delete:
                    database.execute_many(delete_statement(database, table.name, key), run.rows)
                else:
                    database.execute_many(insert_statement(database, table.name, run.columns, key), run.rows)
        except Conflict as error:
            if error.code == NO_UNIQUE_INDEX:
                raise self._schema.missing_index(key) from error
            raise

    def _find_rejected(self, positions: Mapping[int, Position], groups: Sequence[Sequence[Record]]) -> dict[int, str]:
        """See `RolledBack`. Each attempt has a savepoint; its size halves after a failure and doubles after success."""
        database, rejected, start, size = self._database, dict[int, str](), 0, 1
        with self._closing_on_error():
            self._begin(positions)
            while attempt := groups[start : start + size]:
                table = self._schema.table
                database.execute("savepoint attempt")
                try:
                    self._apply([record for group in attempt for record in group])
                    start, size = start + size, size * 2
                except Refused as error:
                    if len(attempt) == 1:
                        rejected[start] = error.message
                        start += 1
                    size = max(1, len(attempt) // 2)
                    try:
                        database.execute("rollback to attempt")
                    except Conflict:  # an SQLite constraint or trigger has rolled back the whole transaction
                        break
                    if self._schema.table is not table:
                        self._schema.refresh()
                database.execute("release attempt")
            self._rollback()
        return rejected
