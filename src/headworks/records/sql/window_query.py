"""Runs a SELECT over all records of a window, in a temporary SQLite database.

    query = WindowQuery("select unit as key, avg(celsius) as celsius from records group by unit")
    results, failed = query.run(enumerate(records), start_ms, end_ms)

The table and its columns are those of `record_query.py`. Rows are stored in timestamp order, so that the result does
not depend on how partitions were interleaved. If the query fails, bisection finds the records that cause the failure.
"""

import json
import re
import sqlite3
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from itertools import batched, chain
from typing import Any, NamedTuple

from headworks.errors import Refused, Unavailable
from headworks.model.records.field_types import BOOLEAN, JSON, JSON_NULL, FieldType
from headworks.model.signals.device_values import NUMERIC
from headworks.records.record_runs import RUN_RECORDS_MAX, RUN_RECORDS_MIN, runs_of
from headworks.records.sql.clauses import clauses_of
from headworks.records.sql.comparisons import UNCONVERTED, Comparisons, StringColumns, register_conversions
from headworks.records.sql.coverage import Coverage, missing_field_warnings
from headworks.records.sql.divisions import Divisions, column_name, compilable
from headworks.records.sql.expressions import usage_of
from headworks.records.sql.functions import connect
from headworks.records.sql.results import window_records
from headworks.records.sql.rows import FIELDS_MAX, SHAPES_MAX, Layout, RowReader, original_of
from headworks.records.sql.scan import PARAMETERS_MAX, interleaved
from headworks.records.sql.statements import METADATA_COLUMNS, compiles, missing_columns
from headworks.records.sql.syntax import Expression
from headworks.records.sql.text import normalized
from headworks.records.sql.window_validity import Silences, WindowValidity
from headworks.streams.log.record_batch import Record
from headworks.streams.log.record_columns import RecordColumns

CACHE_KB = 64 * 1024  # a larger window spills to disk
INSERT_ROWS_MAX = 2000
INSERT_STATEMENT_ROWS = (50, 1)  # few sizes, because each needs a compiled statement
_NUMBER = "headworks_record"  # the column that identifies a row's record
_OTHER_TABLES = re.compile(r"\b(join|with|values|json_each|json_tree)\b|\S\s*\bselect\b", re.IGNORECASE)
_STORAGE_ERRORS = (sqlite3.SQLITE_FULL, sqlite3.SQLITE_IOERR, sqlite3.SQLITE_CANTOPEN)


class Chunk(NamedTuple):
    """Records of a window, and the numbers by which errors refer to them."""

    numbers: Sequence[int]
    records: Sequence[Record]


def chunks_of(numbered: Iterable[tuple[int, Record]]) -> Iterator[Chunk]:
    """Collect numbered records."""
    for pairs in batched(numbered, INSERT_ROWS_MAX):
        yield Chunk(*zip(*pairs, strict=True))


def _gathered(chunks: Iterable[Chunk]) -> Iterator[Chunk]:
    """Join small chunks, so that a slow topic also has runs."""
    waiting, count = list[Chunk](), 0
    for chunk in chain(chunks, [None]):
        if chunk is not None:
            waiting.append(chunk)
            count += len(chunk.records)
        if count >= RUN_RECORDS_MAX or (count and chunk is None):
            numbers = list(chain.from_iterable(item.numbers for item in waiting))
            yield Chunk(numbers, RecordColumns.joined(item.records for item in waiting))
            waiting, count = [], 0


class WindowQuery:
    """A query over the records of a window. Not thread-safe, but other threads may read `warnings`."""

    def __init__(self, sql: str, silences: Silences | None = None) -> None:
        self._sql = normalized(sql)
        self._statements: dict[tuple[str, ...], str] = {}
        self._reader = RowReader(sql, binds_key=silences is not None, on_strings=self._statements.clear)
        self._originals = self._original_columns()
        self._required = missing_columns(self._sql, METADATA_COLUMNS)
        self._database = connect("")
        self._database.execute(f"pragma cache_size = -{CACHE_KB}")
        self._reader.aggregates.register(self._database.create_function)
        register_conversions(self._database.create_function, self._reader.warn)
        self._divisions = Divisions(self._statements.clear)
        self._divisions.register(self._database.create_function)
        self._columns: dict[str, str] = {}  # by case-folded name
        self._types: dict[str, set[FieldType]] = {}
        self._text_columns = set[str]()  # case-folded, that have a string in this window
        self._coverage = Coverage(self._sql)
        self._unseen = {name for name in self._required if name.casefold() not in self._coverage.optional}
        self._unknown = set[str]()  # the same, once a window has had records
        self.validity = WindowValidity(self._sql, silences)
        self._time_ms = 0  # the start of the current window
        self.filtered = 0  # the records of the last window that contributed to no result

    def _original_columns(self) -> dict[str, str]:
        """The hidden column for each original that a comparison may need. `*` would reveal them."""
        if usage_of(self._sql).has_star:
            return {}
        names = self._reader.names
        comparisons = Comparisons(self._reader.aggregates.sql, StringColumns(names, names), _respelled)
        return {name: f"headworks_original_{index}" for index, name in enumerate(comparisons.originals)}

    @property
    def warnings(self) -> list[str]:
        """Fields that no record has had, and values that the query probably misinterprets."""
        missing = missing_field_warnings(self._unknown | self._coverage.unknown)
        return missing + self._coverage.warnings + self._reader.warnings + self._divisions.warnings

    def run(
        self, records: Iterable[tuple[int, Record]], time_ms: int, end_ms: int | None = None
    ) -> tuple[list[Record], dict[int, str]]:
        """Run the query on numbered records. Return the results, and the error of each excluded record by number.

        `time_ms` is the start of the window, and the timestamp of the results unless the query selects a `time`.
        """
        return self.run_chunks(chunks_of(records), time_ms, end_ms)

    def run_chunks(
        self, chunks: Iterable[Chunk], time_ms: int, end_ms: int | None = None
    ) -> tuple[list[Record], dict[int, str]]:
        """`run` for records that may be in columns."""
        self._database.window = None if end_ms is None else (time_ms / 1000, end_ms / 1000)
        self._columns, self._types = {name: name for name in METADATA_COLUMNS}, {}
        self._text_columns = set()
        self._time_ms = time_ms
        self.validity.begin(range(time_ms, end_ms or time_ms))
        failed = dict[int, str]()
        received = 0
        try:
            self._database.execute("begin")
            self._database.execute(
                f"create table rows({_NUMBER}, {', '.join([*METADATA_COLUMNS, *self._originals.values()])}, "
                f"primary key(time, {_NUMBER})) without rowid"
            )
            for chunk in _gathered(chunks):
                failed |= self._insert(Chunk(chunk.numbers, self.validity.screened(*chunk)))
                received += len(chunk.records)
                if not self._coverage.is_complete:
                    self._coverage.observe(chunk.records)
            if received > len(failed):
                self._unknown = self._unseen = {name for name in self._unseen if name.casefold() not in self._columns}
            self._add_columns(self._required)
            results = self._results(time_ms, failed)
            stored = received - len(failed)
            self.filtered = stored - self._count_used(stored) if results else stored
            self._note_skipped_texts()
            return self.validity.marked(results, self), failed
        except sqlite3.Error as error:
            raise Unavailable(f"cannot store the rows of a window in a temporary file: {error}") from error
        finally:
            self._database.rollback()

    def _insert(self, chunk: Chunk) -> dict[int, str]:
        rows_by_layout, failed, read = dict[Layout, list[Sequence[Any]]](), dict[int, str](), self._reader.read
        originals: list[list[Any]] = []
        for number, record in self._insert_regular_runs(chunk, rows_by_layout):
            try:
                layout, values, fields = read(record)
                rows = self._rows_of(layout, rows_by_layout)
            except Refused as error:
                failed[number] = error.message
                continue
            if self._originals and self._needs_originals():
                texts = [original_of(name, layout, fields, record) for name in self._originals]
                originals.append([*texts, record.timestamp_ms / 1000, number])
            values.append(number)
            rows.append(values)
        for layout, rows in rows_by_layout.items():
            if rows:
                self._insert_columns(layout, list(zip(*rows, strict=True)))
        if originals:
            assignments = ", ".join(f"{column} = ?" for column in self._originals.values())
            self._database.executemany(f"update rows set {assignments} where time = ? and {_NUMBER} = ?", originals)
        return failed

    def _insert_regular_runs(
        self, chunk: Chunk, rows_by_layout: dict[Layout, list[Sequence[Any]]]
    ) -> Iterator[tuple[int, Record]]:
        """Insert runs of similar records by column, and yield the other records."""
        numbers, end = chunk.numbers, 0
        for run in runs_of(chunk.records):
            start, end = end, end + len(run)
            if len(run) >= RUN_RECORDS_MIN and not self._needs_originals():
                with suppress(Refused):  # the caller reports it for each record
                    if (batch := self._reader.read_columns(run)) is not None and not self._needs_originals():
                        self._rows_of(batch.layout, rows_by_layout)
                        self._insert_columns(batch.layout, [*batch.bound, numbers[start:end]])
                        continue
            yield from zip(numbers[start:end], run, strict=True)

    def _insert_columns(self, layout: Layout, columns: Sequence[Sequence[Any]]) -> None:
        """The last column has the numbers. A statement inserts many rows, which halves the cost of each."""
        names = (*(self._columns[name.casefold()] for name in layout.columns), _NUMBER)
        for name, values in zip(layout.columns, columns, strict=False):
            if name.casefold() not in self._text_columns and str in map(type, values):
                self._text_columns.add(name.casefold())
        parameters, width = interleaved(columns), len(columns)
        start = 0
        for size in INSERT_STATEMENT_ROWS:
            rows = max(1, min(size, PARAMETERS_MAX // width))
            step = rows * width
            if chunks := [parameters[at : at + step] for at in range(start, len(parameters) - step + 1, step)]:
                self._database.executemany(_insert_statement(names, rows), chunks)
                start += step * len(chunks)

    def _needs_originals(self) -> bool:
        return not self._reader.strings.converted.isdisjoint(self._originals)

    def _rows_of(self, layout: Layout, rows_by_layout: dict[Layout, list[Sequence[Any]]]) -> list[Sequence[Any]]:
        if layout not in rows_by_layout:
            self._add_layout(layout)
            rows_by_layout[layout] = []
        return rows_by_layout[layout]

    def _add_layout(self, layout: Layout) -> None:
        added = {name.casefold() for name in layout.columns} - self._columns.keys()
        if any("\0" in name for name in added):
            raise Refused("cannot query a field that has a zero byte in its name")
        if _NUMBER in added:
            raise Refused(f"cannot query a field with the reserved name {_NUMBER}")
        if len(self._columns) + len(added) > FIELDS_MAX:
            raise Refused(f"cannot query a window with more than {FIELDS_MAX} different fields")
        self._add_columns(layout.columns)
        for name, declared in layout.types.items():
            self._types.setdefault(name.casefold(), set()).add(JSON if declared == JSON_NULL else declared)

    def _add_columns(self, names: Iterable[str]) -> None:
        for name in names:
            if name.casefold() not in self._columns:
                self._database.execute(f"alter table rows add column {_quoted(name)}")
                self._columns[name.casefold()] = name

    def _results(self, time_ms: int, failed: dict[int, str]) -> list[Record]:
        """Adds the records that the query fails on to `failed`."""
        try:
            return self._select(time_ms)
        except Refused:
            self._database.execute(f"create index by_number on rows({_NUMBER})")
        failed |= self._bisect(self._numbers(), time_ms)
        self._database.executemany(f"delete from rows where {_NUMBER} = ?", ((number,) for number in failed))
        try:
            return self._select(time_ms)
        except Refused as error:  # no single record is at fault, as in the overflow of a sum
            failed |= dict.fromkeys(self._numbers(), error.message)
            return []

    def _note_skipped_texts(self) -> None:
        """Aggregates skip an outage marker or a text such as "E-17", which is an invalid reading too."""
        operands = self._reader.aggregates.operands
        names = {operand.text.casefold() for operand in operands if not operand.is_text and operand.role != "nested"}
        for name in names & self._text_columns:
            column = _quoted(self._columns[name])
            rows = self._database.execute(f"select {_NUMBER}, key, {column} from rows where typeof({column}) = 'text'")
            for number, key, text in rows:
                if not NUMERIC.fullmatch(text):
                    self.validity.doubtful[number] = key.encode() if isinstance(key, str) else key

    def results_of_devices(self, keys: Collection[bytes | None], stand_ins: Sequence[Record]) -> list[Record] | None:
        """See `Isolation`. The stand-ins get negative numbers."""
        records = (record._replace(timestamp_ms=self._time_ms) for record in stand_ins)
        for chunk in chunks_of(enumerate(records, -len(stand_ins))):
            self._insert(chunk)
        self._database.execute("savepoint whole_window")
        self._database.execute(
            f"delete from rows where {_NUMBER} >= 0 and hex(key) not in (select value from json_each(?))",
            [json.dumps([(key or b"").hex().upper() for key in keys])],
        )
        try:
            (stored,) = self._database.execute("select count(*) from rows").fetchone()
            return self._select(self._time_ms) if self._count_used(stored) else None
        except Refused:
            return []
        finally:
            self._database.execute("rollback to whole_window")

    def results_of_doubtful(self) -> list[Record]:
        """See `Isolation`. Deletes all other rows."""
        numbers = json.dumps(list(self.validity.doubtful))
        self._database.execute(f"delete from rows where {_NUMBER} not in (select value from json_each(?))", [numbers])
        with suppress(Refused):
            return self._select(self._time_ms)
        return []

    def _numbers(self) -> list[int]:
        return [number for (number,) in self._database.execute(f"select {_NUMBER} from rows order by 1")]

    def _bisect(self, numbers: Sequence[int], time_ms: int) -> Iterator[tuple[int, str]]:
        try:
            self._select(time_ms, (numbers[0], numbers[-1]))
        except Refused as error:
            if middle := len(numbers) // 2:
                yield from self._bisect(numbers[:middle], time_ms)
                yield from self._bisect(numbers[middle:], time_ms)
            else:
                yield numbers[0], error.message

    def _select(self, time_ms: int, between: tuple[int, ...] = ()) -> list[Record]:
        if self._database.execute("select 1 from rows limit 1").fetchone() is None:
            return []
        table = self._table(is_partial=bool(between))
        types = {
            self._columns.get(name, name): min(candidates)
            for name, candidates in self._types.items()
            if len(candidates) == 1
        }
        aggregates, cursor = self._reader.aggregates, self._database.cursor()
        statement = _wrapped(table, self._converted(table, len(between)))
        if not _OTHER_TABLES.search(self._sql):
            statement = aggregates.without_conversions(statement, self._columns.keys() - self._text_columns)
        try:
            rows = aggregates.run(lambda: cursor.execute(statement, between).fetchall(), self._reader.warn, types)
            cursor.execute(f"{_wrapped(table, aggregates.sql)} limit 0", between)  # for the names of the columns
        except sqlite3.Error as error:
            if getattr(error, "sqlite_errorcode", 0) & 0xFF in _STORAGE_ERRORS:
                raise
            raise Refused(f"cannot run the query: {self._database.reason(error)}", code="sql") from error
        columns = [column_name(column[0]) for column in cursor.description]
        return window_records(self._sql, columns, rows, Layout(tuple(self._columns.values()), {}, types), time_ms)

    def _table(self, *, is_partial: bool) -> str:
        table = f"select {', '.join(map(_quoted, [*self._columns.values(), *self._originals.values()]))} from main.rows"
        return table + (f" where {_NUMBER} between ? and ?" if is_partial else " not indexed")

    def _count_used(self, stored: int) -> int:
        """The number of rows that pass the WHERE clause; all of them if it cannot be evaluated on its own."""
        if _counting_query(self._sql):
            table = self._table(is_partial=False)
            with suppress(sqlite3.Error):  # it refers to an alias
                statement = _wrapped(table, _counting_query(self._converted(table, 0)))
                return int(self._database.execute(statement).fetchone()[0])
        return stored

    def _converted(self, table: str, parameter_count: int) -> str:
        undeclared = [name for name in self._columns if self._types.get(name, set()) <= {BOOLEAN}]
        key = (table, *undeclared)
        if key not in self._statements:
            if len(self._statements) >= SHAPES_MAX:
                self._statements.clear()
            self._statements[key] = self._rewritten(table, parameter_count, self._reader.strings.among(undeclared))
        return self._statements[key]

    def _rewritten(self, table: str, parameter_count: int, strings: StringColumns) -> str:
        def is_valid(candidate: str) -> bool:
            return compiles(self._database, _wrapped(table, candidate), parameter_count)

        sql = self._reader.aggregates.sql
        for original_sql in (self._stored_original, _respelled):  # a subquery does not pass hidden columns on
            rewritten = Comparisons(sql, strings, original_sql).sql
            divided = self._divisions.rewritten(rewritten, is_valid)
            if rewritten == sql or is_valid(divided):
                return divided
        self._reader.warn(UNCONVERTED)
        return self._divisions.rewritten(sql, is_valid)

    def _stored_original(self, operand: Expression, index: int) -> str:
        if (column := self._originals.get(operand.column)) is None:
            return _respelled(operand, index)
        return f"{operand.table}.{column}" if operand.table else column


@lru_cache(maxsize=SHAPES_MAX)
def _counting_query(sql: str) -> str:
    """A query that counts the rows that pass the WHERE clause of one without joins or subqueries; otherwise empty."""
    clauses = clauses_of(sql)
    if "where" not in clauses or {",", "join"}.intersection(map(str.casefold, clauses.get("from", ()))):
        return ""
    return f"select count(*) from {''.join(clauses.get('from', ()))} where {''.join(clauses['where'])}"


@lru_cache(maxsize=SHAPES_MAX)
def _insert_statement(columns: tuple[str, ...], rows: int) -> str:
    values = ",".join([f"({','.join('?' * len(columns))})"] * rows)
    return f"insert into rows({', '.join(map(_quoted, columns))}) values {values}"


def _respelled(operand: Expression, _: int) -> str:
    """Stands in for an original that is out of reach. It differs for spellings such as 21.50."""
    return f"cast({operand} as text)"


def _wrapped(table: str, sql: str) -> str:
    return f"with records as ({table}) select * from (\n{compilable(sql)}\n)"


def _quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'
