"""A database table as the target of a stage, or with `table=*` one table for each captured table.

One transaction alters the table if necessary, writes the rows, and moves the position.

Read next: `table_replica.py` applies records to one table, `table_positions.py` stores positions, and
`table_writer.py` is the interface of the dialects.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from itertools import groupby

from headworks.connector_api.table_sources import RESERVED_PREFIXES, TABLES_MAX
from headworks.connector_api.table_targets import FROM_SOURCE, is_table_pattern, source_table
from headworks.errors import Conflict, Error, Refused
from headworks.model.stage.positions import Position
from headworks.records.captured_changes import key_prefix, table_of
from headworks.records.truncation import is_marker
from headworks.stage.databases.table_positions import TablePositions
from headworks.stage.databases.table_replica import TableReplica
from headworks.stage.databases.table_retention import TableRetention
from headworks.stage.databases.table_writer import TableWriter
from headworks.stage.interface import RolledBack
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Record


class TableTarget:
    """`Target` for a table."""

    def __init__(self, database: TableWriter, route: Route) -> None:
        self._database, self._report = database, route.report
        self._positions = TablePositions(database, route)
        self._route, self._is_ordered = route, True
        self._is_pattern = is_table_pattern(name := route.target.name)
        self._replicas = {} if self._is_pattern else {name: TableReplica(database, route, name)}
        self._retention = TableRetention(database, route) if "retention" in route.target.options else None
        self._reported: set[str] = set()
        self.written: dict[int, Position] = {}
        self.delay_s, self.takes_several, self.throttled_until = 0.0, True, 0.0

    @property
    def warning(self) -> str:
        """See `Target`."""
        return "; ".join(part.warning for part in [*self._replicas.values(), self._retention] if part and part.warning)

    def open(self, _: str, partitions: Sequence[int]) -> dict[int, Position]:
        self._database.connect()
        self._is_ordered = len(partitions) == self._route.spec.instances == 1
        positions = self._positions.claim(partitions)
        if self._is_pattern:
            self._replicas.clear()
        self._refresh()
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
        for replica in self._replicas.values():
            replica.starts_over &= not replica.schema.table.columns
            for warning in sorted(replica.mapper.warnings - self._reported):
                self._report(warning)
                self._reported.add(warning)

    def tick(self) -> None:
        """See `Target`. Nothing is buffered, but the database may have been moved or restored."""
        self._database.connect()
        if self._retention:
            self._retention.tick()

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
        for replica in self._replicas.values():
            replica.mapper.warnings.clear()
        self._positions.begin(positions)
        self._positions.advance(self.written, positions)

    def _rollback(self) -> None:
        self._database.rollback()
        self._refresh()

    def _refresh(self) -> None:
        for replica in self._replicas.values():
            replica.refresh()
        self._database.commit()

    def _apply(self, records: Sequence[Record]) -> None:
        is_first = not any(position.offset for position in self.written.values())
        shares = list(self._by_table(records))
        for replica in {replica for replica, share in shares if any(map(is_marker, share))}:
            replica.note_stored_rows()
        for replica, share in shares:
            replica.is_ordered = self._is_ordered
            replica.starts_over |= is_first
            replica.apply(share)

    def _by_table(self, records: Sequence[Record]) -> Iterator[tuple[TableReplica, Sequence[Record]]]:
        """Keeps the order across tables if the user created one, because it may have foreign keys."""
        target = self._route.target
        if not self._is_pattern and not (records and "upsert" in target.options):
            yield self._replicas[target.name], records
            return
        if self._is_pattern and all(self._replica_of(table).schema.is_managed for table in {*map(table_of, records)}):
            records = sorted(records, key=table_of)
        for table, group in groupby(records, table_of):
            share = list(group)
            if prefix := key_prefix(table):
                share = [record._replace(key=record.key and record.key.removeprefix(prefix)) for record in share]
            if self._is_pattern:
                yield self._replica_of(table), share
            elif table in ("", source_table(target)):
                yield self._replicas[target.name], share
            elif "from_table" not in target.options:
                hint = "write `table=*` to replicate all tables, or select one with `&from_table=NAME`"
                raise Conflict(f"cannot write to {target.name}: it receives the changes of {table}", hint=hint)

    def _replica_of(self, table: str) -> TableReplica:
        name = self._route.target.name.removesuffix(FROM_SOURCE) + table
        if name not in self._replicas:
            if not table:
                raise Refused("cannot choose a table: `table=*` takes only records of a capture with `tables=`")
            is_too_long = len(table.encode()) > self._database.naming.bytes_max
            if is_too_long or "." in table or table.lower().startswith(RESERVED_PREFIXES):
                raise Refused(f"cannot use {table[:80]!r} as the name of a replica")
            if len(self._replicas) > 2 * TABLES_MAX:  # tables that the source no longer has
                del self._replicas[next(iter(self._replicas))]
            self._replicas[name] = TableReplica(self._database, self._route, name)
            self._replicas[name].refresh()
        return self._replicas[name]

    def _find_rejected(self, positions: Mapping[int, Position], groups: Sequence[Sequence[Record]]) -> dict[int, str]:
        """See `RolledBack`. Each attempt has a savepoint; its size halves after a failure and doubles after success."""
        database, rejected, start, size = self._database, dict[int, str](), 0, 1
        with self._closing_on_error():
            self._begin(positions)
            while attempt := groups[start : start + size]:
                versions = {name: replica.version for name, replica in self._replicas.items()}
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
                    for name, replica in self._replicas.items():
                        if replica.version != versions.get(name):
                            replica.refresh()
                database.execute("release attempt")
            self._rollback()
        return rejected
