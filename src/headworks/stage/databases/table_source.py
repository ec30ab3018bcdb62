"""A database table as the source of a stage. Each record holds a row as JSON, with the column types in a header.

The source chooses a scan for the `by` column, hands out the batches of each page, and schedules the audits. No
transaction stays open between calls.

Read next: `id_scan.py`, `timestamp_scan.py`, `row_audit.py`.
"""

import time
from collections.abc import Iterator, Mapping

from headworks.connector_api.table_sources import DEFAULT_DELAY, key_columns
from headworks.errors import Conflict, Unavailable
from headworks.foundation.durations import duration
from headworks.model.records.field_types import FRACTIONAL, INTEGER_BITS
from headworks.model.stage.positions import Position
from headworks.stage.databases.id_scan import IdScan
from headworks.stage.databases.row_audit import column_warnings
from headworks.stage.databases.table_reader import BY_HINT, OrderedTable, SourceColumn, TableDefinition, TableReader
from headworks.stage.databases.table_scan import Scan
from headworks.stage.databases.timestamp_scan import NOTE_PREFIX, TimestampScan
from headworks.stage.interface import Backlog, Batch
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Record

COUNTED_MAX = 100_000  # rows of a backlog
POLL_S_MIN = 0.1  # between polls, so that a busy table is not queried once per row
AUDIT_S = 30.0
AUDIT_TIME_FRACTION = 0.01  # slow audits run less often
START = Position(0)
TIMESTAMPS = ("timestamp", "timestamptz")


class TableSource:
    """`Source` for a table."""

    lost = 0

    def __init__(self, database: TableReader, route: Route) -> None:
        self._database, self._route = database, route
        self.name, self._options, self.warning = route.source.name, route.source.options, ""
        self._table: TableDefinition | None = None
        self._scan: Scan | None = None
        self._position = START  # after the last batch that was handed out
        self._page: Iterator[Batch] = iter(())
        self._warnings: list[str] = []
        self._polled_at = self._audit_at = 0.0

    def open(self) -> list[int]:
        """See `Source`. A table is one partition."""
        self._database.connect()
        if self._refresh_definition():
            self._update_warnings(self._create_scan(self._position))
        self._database.commit()
        return [0]

    def _refresh_definition(self) -> bool:
        """Return whether the table was altered, and if so discard the rows that were read ahead."""
        previous, self._table = self._table, self._database.describe(self.name)
        if self._table != previous:
            self._scan, self._page = None, iter(())
        return self._table != previous

    def _create_scan(self, position: Position) -> Scan:
        if (table := self._table) is None:
            raise Unavailable(f"cannot read {self.name}: the database is not connected")
        by = _column(table, self._options["by"])
        ordered = OrderedTable(self._database, table, [by])
        if not self._is_timestamp(ordered, position):
            return IdScan(ordered, self._route.report)
        key = [_column(table, name) for name in key_columns(self._options.get("key", ""))] or table.primary_key
        if not key:
            hint = "specify the columns that identify a row, such as `&key=id`"
            raise Conflict(f"cannot read {self.name} by {by.name}: it has no primary key", hint=hint)
        order = list(dict.fromkeys([by, *key]))
        delay_s = duration(self._options.get("delay", DEFAULT_DELAY))
        ordered = OrderedTable(self._database, table, order)
        return TimestampScan(ordered, [order.index(column) for column in key], delay_s, self._route.report)

    def _is_timestamp(self, table: OrderedTable, position: Position) -> bool:
        """Whether `by` holds timestamps rather than ids. `key` and `delay` declare that numbers are timestamps."""
        by_type = table.order[0].type
        is_declared = "key" in self._options or "delay" in self._options or position.note.startswith(NOTE_PREFIX)
        if by_type is None or not self._database.enforces_types:
            return is_declared or (position.offset == 0 and isinstance(table.highest(table.not_null), str))
        if by_type.is_array or by_type.kind not in (*TIMESTAMPS, *INTEGER_BITS, *FRACTIONAL):
            problem = f"{table.by_name} has the type {by_type}, which is not an integer or a timestamp"
            raise Conflict(f"cannot read {self.name}: {problem}", hint=BY_HINT)
        return is_declared or by_type.kind in TIMESTAMPS

    def _update_warnings(self, scan: Scan) -> None:
        self._warnings = [*scan.warnings(), *column_warnings(scan.table)]
        self.warning = "; ".join(self._warnings)

    def newest(self, count: int) -> list[Record]:
        scan = self._create_scan(START)
        rows = scan.table.last_rows(scan.table.not_null, count)
        self._database.commit()
        return scan.records(rows, 0)

    def resume(self, known: Mapping[int, Position]) -> dict[int, Position]:
        if known:
            return dict(known)
        if self._route.spec.start == "oldest":
            return {0: START}
        end = self._create_scan(START).end()
        self._database.commit()
        return {0: end}

    def position_at(self, text: str) -> Position:
        """The position from which the rows whose `by` is at least this value are read."""
        position = self._create_scan(START).position_at(text)
        self._database.commit()
        return position

    def read(self, places: Mapping[int, Position], wait_s: float) -> list[Batch]:
        """See `Source`. A batch without records updates the note of the position."""
        if places[0] != self._position:
            self._position, self._scan, self._page = places[0], None, iter(())
        if (batch := self._next_batch()) is None:
            time.sleep(max(0.0, min(wait_s, self._polled_at + POLL_S_MIN - time.monotonic())))
            self._polled_at = time.monotonic()
            batch = self._poll()
        if batch is None or not batch.records:
            time.sleep(wait_s)
        if batch is None:
            return []
        self._position = batch.following
        return [batch]

    def _next_batch(self) -> Batch | None:
        return next((batch for batch in self._page if batch.records or batch.following != self._position), None)

    def _poll(self) -> Batch | None:
        position, scan = self._position, self._scan
        # In SQLite only the first row reveals whether the column holds timestamps.
        if scan is None or (isinstance(scan, IdScan) and self._is_timestamp(scan.table, position)):
            scan = self._scan = self._create_scan(position)
        if (started := time.monotonic()) >= self._audit_at:
            position = scan.audit(position)
            self._update_warnings(scan)
            self._audit_at = started + max(AUDIT_S, (time.monotonic() - started) / AUDIT_TIME_FRACTION)
        self._page = scan.poll(position)
        self.warning = "; ".join(filter(None, [scan.stalled, *self._warnings]))
        batch = self._next_batch()
        if batch is not None and self._refresh_definition():  # the rows carry outdated types
            batch = None
        self._database.commit()
        return batch

    def behind(self, places: Mapping[int, Position]) -> dict[int, bool]:
        return {0: self._count_unread(places[0], 1) > 0}

    def backlog(self, places: Mapping[int, Position]) -> Backlog:
        """See `Source`. Records get their time when they are read, so `since` is the current time."""
        count = self._count_unread(places[0], COUNTED_MAX)
        return Backlog(count, time.time() if count else 0.0)

    def _count_unread(self, position: Position, limit: int) -> int:
        scan = self._scan or self._create_scan(position)
        count = scan.table.count(scan.unread(position), limit)
        self._database.commit()
        return count

    def keep(self, places: Mapping[int, Position]) -> None:
        """See `Source`. Only the target stores positions."""

    def close(self) -> None:
        self._table, self._scan, self._page = None, None, iter(())
        self._database.close()


def _column(table: TableDefinition, name: str) -> SourceColumn:
    """Find a column, ignoring case unless there is an exact match."""
    if not table.columns:
        raise Conflict(f"cannot read {table.name}: there is no such table", hint="table names are case-sensitive")
    matches = [column for column in table.columns if column.name.casefold() == name.casefold()]
    if not matches:
        hint = f"its columns are {', '.join(column.name for column in table.columns)}"
        raise Conflict(f"cannot read {table.name}: it has no column {name}", hint=hint)
    return max(matches, key=lambda column: column.name == name)
