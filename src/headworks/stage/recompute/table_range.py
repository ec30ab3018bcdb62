"""Replaces a time range of a table in one transaction. The column `time` selects the rows."""

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing, suppress
from typing import Any

from headworks.connector_api.table_targets import FROM_SOURCE, is_table_pattern
from headworks.errors import Refused
from headworks.foundation.sizes import pluralize
from headworks.records.captured_changes import table_of
from headworks.stage.databases.database import table_name
from headworks.stage.databases.table_positions import POSITIONS, TablePositions
from headworks.stage.databases.table_rows import RowMapper
from headworks.stage.databases.table_schema import TableSchema
from headworks.stage.databases.table_writer import TableWriter, insert_statement
from headworks.stage.positions.table_slots import TableSlots
from headworks.stage.recompute.messages import IMPOSSIBLE, Replacement, StepRequest
from headworks.stage.recompute.ranges import BUCKETS_MAX, NEVER_MS, TimeCounts, TimeRange
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Record

REJECTED_MAX = 1000  # each costs several statements while the table is locked
_NUMERIC = re.compile(r"|any|(tiny|small|big)?int(eger|\d)?|real|float\d?|double.*|numeric.*|decimal.*", re.IGNORECASE)
FROM_SECONDS = 'cast(round("time" * 1000) as bigint)'


class TableRange:
    """`RangeTarget` for a table."""

    def __init__(self, database: TableWriter, route: Route, milliseconds: Mapping[str, str]) -> None:
        """`milliseconds` has the column types that hold a record's time exactly, and the SQL that returns it."""
        self._milliseconds = milliseconds
        self._database, self._route = database, route
        self._name = table_name(database, route.target.name)
        self._schema = TableSchema(database, route.target.name, TablePositions(database, route))
        self._mapper = RowMapper(database, self._schema, route.target.options)
        self._rejections = list[str]()

    def open(self) -> str:
        name, options = self._route.target.name, self._route.target.options
        if is_table_pattern(name) or options.get("upsert") == FROM_SOURCE or "from_table" in options:
            return "it is a replica, which `hw stage replay` rebuilds"
        with closing(TableSlots(self._database, self._route)) as slots:
            if not slots.open_existing():
                return f"the stage has never written to it, since there is no table {POSITIONS}"
            self._begin()
            columns, key = self._schema.table.columns, self._mapper.key_columns()
            if key and "time" not in key:
                return "its `upsert` key does not include `time`"
            if columns and not self._time_ms():
                return "it has no column `time` that holds the records' timestamps"
            if slots.has_other_writers() or TablePositions(self._database, self._route).is_shared():
                raise self._refusal(
                    "another stage or node has also written to it", "exclude it with --target", IMPOSSIBLE
                )
        return ""

    def flush(self) -> None:
        """A stage writes to a table at once."""

    def oldest_ms(self) -> int:
        with closing(self._database):
            self._begin()
            if not self._schema.table.columns:
                return NEVER_MS
            oldest = f'select min("time") as "time" from {self._name}'
            ((time_ms,),) = self._database.select(f"select {self._time_ms()} from ({oldest}) oldest")
        return NEVER_MS if time_ms is None else int(time_ms)

    def count(self, period: TimeRange) -> TimeCounts:
        with closing(self._database):
            self._begin()
            return self._count(period)

    def sums(self, period: TimeRange) -> dict[str, float]:
        with closing(self._database) as database, suppress(Refused):  # a sum may overflow
            self._begin()
            names = [column.name for column in self._schema.table.columns.values() if _NUMERIC.fullmatch(column.type)]
            if names and self._time_ms():
                where, bounds = self._where(period)
                terms = ", ".join(f"sum(cast({database.name(name)} as double precision))" for name in names)
                (totals,) = database.select(f"select {terms} from {self._name} {where}", bounds)
                return {name: float(total) for name, total in zip(names, totals, strict=True) if total is not None}
        return {}

    def replace(self, request: StepRequest, chunks: Iterable[list[Record]], check: Callable[[], None]) -> Replacement:
        self._rejections.clear()
        with closing(self._database) as database:
            self._begin()
            database.lock(f"recompute {self._name}", [0])  # another node may run the same command
            before = self._count(request.range)
            if before.total:
                where, bounds = self._where(request.range)
                database.execute(f"delete from {self._name} {where}", bounds)
            written = TimeCounts(time_ms for records in chunks for time_ms in self._insert(records))
            after = self._count(request.range)
            check()
            if not after.has_times_of(written):
                hint = "declare `time` in `fields`, or exclude the table with --target"
                raise self._refusal("its column `time` does not receive the records' timestamps", hint)
            if (missing := before.rows_missing_from(after)) and not request.force:
                problem = "; ".join([f"{pluralize(missing, 'row')} would get no replacement", *self._rejections[:1]])
                raise self._refusal(problem, "if that is intended, add --force")
            database.commit()
        route = self._route
        return Replacement(route.stage_name, route.target.shown, before.total, after.total, len(self._rejections))

    def _begin(self) -> None:
        self._database.connect()
        self._schema.refresh()

    def _time_ms(self) -> str:
        column = self._schema.table.columns.get("time")
        return self._milliseconds.get(column.type, "") if column else ""

    def _where(self, period: TimeRange) -> tuple[str, list[Any]]:
        convert, mark = self._database.types.time_conversion(self._schema.table.columns["time"]), self._database.mark
        return f'where "time" >= {mark} and "time" < {mark}', [*map(convert, period)]

    def _count(self, period: TimeRange) -> TimeCounts:
        if not self._time_ms():
            return TimeCounts(())
        where, bounds = self._where(period)
        times = f"select {self._time_ms()} as ms from {self._name} {where}"
        query = f"select ms - ms / {BUCKETS_MAX} * {BUCKETS_MAX}, count(*) from ({times}) times group by 1"
        return TimeCounts.of_buckets(dict(self._database.select(query, bounds)))

    def _insert(self, records: Sequence[Record]) -> list[int]:
        """Bisect around the records that the live stage would dead-letter. Returns the times of the others."""
        if self._mapper.key_columns() and any(record.value is None or table_of(record) for record in records):
            raise self._refusal(
                "a tombstone or captured change could affect a row outside the range", "use `hw stage replay`"
            )
        self._database.execute("savepoint chunk")
        try:
            self._write(records)
            times_ms = [record.timestamp_ms for record in records]
        except Refused as error:
            self._database.execute("rollback to chunk")
            self._schema.refresh()
            times_ms = self._insert_halves(records, error)
        self._database.execute("release chunk")
        return times_ms

    def _insert_halves(self, records: Sequence[Record], error: Refused) -> list[int]:
        if middle := len(records) // 2:
            return self._insert(records[:middle]) + self._insert(records[middle:])
        self._rejections.append(error.message)
        if len(self._rejections) > REJECTED_MAX:
            raise self._refusal(f"it rejects more than {REJECTED_MAX:,} results", error.message)
        return []

    def _write(self, records: Sequence[Record]) -> None:
        database, runs = self._database, self._mapper.runs(records)
        table, key = self._schema.table, self._mapper.key_columns()
        if not key:
            database.append(table, runs)
            return
        for run in runs:
            database.execute_many(insert_statement(database, table.name, run.columns, key), run.rows)

    def _refusal(self, reason: str, hint: str, code: str | None = None) -> Refused:
        return Refused(f"cannot replace rows of {self._route.target.shown}: {reason}", hint=hint, code=code)
