"""Transforms records with a SELECT, in an in-memory SQLite database.

    query = RecordQuery("select *, celsius * 1.8 + 32 as fahrenheit from records where quality = 'good'")
    query.apply(record)                            # zero or more records

The table `records` has one row, the record. Its columns are `key`, `time` (seconds since the epoch), `headers` (JSON),
and the fields of the value. A value that is not a JSON object is the column `value`. A field named `key`, `time` or
`headers` is the column `value_key`, `value_time` or `value_headers`.

The result columns form the new record in the same way; `key`, `time` and `headers` are preserved unless selected.
`select *, price / 100 as price` replaces a field. SQLite has no booleans or lists, so a column with an unchanged name
and value is copied from the record and stays exact. `select *` passes a record through byte for byte.

The query runs once for each record, so its result never depends on batching. `apply_batch` only decodes and
encodes uniform records together.

Read next: `rows.py` for the input, `results.py` for the output.
"""

import re
import sqlite3
import threading
import time
from collections.abc import Callable, Collection, Sequence, Sized
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from itertools import accumulate, chain, repeat
from typing import Any

from headworks.errors import Refused
from headworks.model.records.field_types import FieldTypes
from headworks.model.records.wire_format import KEY_ID_HEADER, VALUE_ID_HEADER
from headworks.model.signals.device_values import UNSET_BEFORE_MS
from headworks.model.signals.validity import GOOD, QUALITY
from headworks.model.stage.record_counts import Outcome
from headworks.records.doubtful_readings import rating_of, ratings_of, with_doubt_of, with_own_quality
from headworks.records.event_order import order_ms
from headworks.records.record_groups import RecordGroup
from headworks.records.result_fields import QueryFields
from headworks.records.sql.comparisons import UNCONVERTED, Comparisons, register_conversions
from headworks.records.sql.counters import Counters
from headworks.records.sql.divisions import Divisions, column_name
from headworks.records.sql.earlier_rows import EarlierRows
from headworks.records.sql.expressions import computes
from headworks.records.sql.functions import connect
from headworks.records.sql.joins import JoinProbe, Miss
from headworks.records.sql.lookups import LookupTables
from headworks.records.sql.results import ResultPlan
from headworks.records.sql.rows import SHAPES_MAX, Batch, Layout, RowReader, original_of
from headworks.records.sql.scan import scan
from headworks.records.sql.state import COUNTER_DELTA, LAST_OUTPUT, PREVIOUS, STATE_TABLES, without_counter_references
from headworks.records.sql.statements import compiles, missing_columns, state_references, statement_for
from headworks.records.truncation import is_marker
from headworks.records.typed_records import NO_TYPES, raw_types
from headworks.streams.log.record_batch import Record

QUERY_S_MAX = 10.0  # for one record
BATCH_RECORDS_MIN = 32  # smaller batches are faster record by record
SKIPPED_BATCHES = 16  # after `apply_batch` has wasted its work
_ORIGINAL = "headworks_original_%d"
cancellation = ContextVar[threading.Event | None]("cancellation", default=None)  # once set, slow queries time out
_STEPS = 100_000  # of SQLite's virtual machine, between two checks of the deadline


@dataclass(slots=True)
class _Prepared:
    """The statement for one layout. `absent` lists the columns that the query uses and the layout lacks."""

    sql: str  # the query within the statement
    statement: str
    absent: list[str]
    originals: Sequence[str] = ()  # the columns whose original strings are its last parameters
    scan_sql: str = ""  # `sql` with columns in place of those parameters
    plan: ResultPlan | None = None
    probe: JoinProbe | None = None


class RecordQuery:
    """Runs a query on single records. Not thread-safe.

    `types` holds the field types of the result's schema: 1 becomes true in a boolean, and 2.0 becomes 2 in an integer.
    The columns of `lookups` must not change.

    `reload` is called with the lookups that lack a row for a record. If it returns true, the query runs again.
    With `inherits_doubt`, results are marked as in `doubtful_readings.py`, unless the query reads `quality` itself.
    """

    def __init__(
        self,
        sql: str,
        types: FieldTypes = NO_TYPES,
        lookups: LookupTables | None = None,
        reload: Callable[[Collection[str]], bool] = lambda _: False,
        *,
        inherits_doubt: bool = False,
    ) -> None:
        self._lookups, self._reload = lookups, reload
        self.state = state_references(sql, lookups.columns if lookups else ())
        self.sql, self._types, self._joined = self.state.sql, types, lookups.types if lookups else {}
        self._database = lookups.database if lookups else connect()
        self._prepared: dict[Layout, _Prepared] = {}
        self._reader = RowReader(
            self.sql,
            per_record=True,
            state=self.state,
            lookups=self._database,
            on_strings=self._prepared.clear,
        )
        self.reads_quality = QUALITY in self._reader.names
        self._inherits_doubt = inherits_doubt and not self._reader.is_filter and not self.reads_quality
        self._with_doubt = partial(with_doubt_of, names=self._reader.names, rater=QueryFields(self.sql))
        self._needs_rating = self._inherits_doubt or bool(self.state.counters and not self.reads_quality)
        self._earlier = {table: EarlierRows(self.state.columns_of(table)) for table in STATE_TABLES}
        self._sets_key = computes(self.sql, "key")
        self._sets_quality = inherits_doubt and computes(self.sql, QUALITY)
        self._unknown: set[str] = set()
        self._seen: set[str] = set()
        self._database.set_progress_handler(self._is_late, _STEPS)
        self._aggregates = self._reader.aggregates
        self._aggregates.register(self._database.create_function)
        register_conversions(self._database.create_function, self._reader.warn)
        self._divisions = Divisions(self._prepared.clear)
        self._divisions.register(self._database.create_function)
        self._cursor, self._deadline = self._database.cursor(), 0.0
        self._batches_to_skip = 0
        self.counters = Counters(self.state.counters)
        self._database.create_function(COUNTER_DELTA, -1, self.counters.delta)
        self.miss: Miss | None = None  # of the last `apply`
        self.rating = GOOD  # of the last `apply`'s record, if the query does not decide about that itself
        self.has_marker = False  # the last `apply` has read an outage marker as null
        self.batch_outcomes: dict[Outcome, list[int]] = {}  # of the last `apply_batch`, with the indexes of the records

    @property
    def warnings(self) -> list[str]:
        """Values that the query probably misinterprets. Other threads may read this."""
        return self._reader.warnings + self.division_warnings

    @property
    def division_warnings(self) -> list[str]:
        """The part of `warnings` that is about remainders."""
        return self._divisions.warnings

    @property
    def unknown(self) -> set[str]:
        """The queried columns that no record has had so far."""
        return self._unknown | {f"{table}.{name}" for table, rows in self._earlier.items() for name in rows.unknown}

    def apply(
        self,
        record: Record,
        previous: Record | None = None,
        last_output: Record | None = None,
        latest: Sequence[Any] = (),
    ) -> list[Record]:
        """The query's results for a record. Raises Refused if the record is unreadable or the query fails.

        `latest` has the value of each call in `state.latest`.
        """
        self.rating = rating = rating_of(record) if self._needs_rating else GOOD
        state = self.state.names and self._earlier[PREVIOUS].row(previous) + self._earlier[LAST_OUTPUT].row(last_output)
        if self.state.counters:
            self.counters.begin(order_ms(record), is_invalid=rating.quality == "bad")
            state = [*state, *self.state.counter_numbers]
        if self.state.latest:
            state = [*state, *(latest or [None] * len(self.state.latest))]
        placeholders, words = self._reader.placeholder_count, self._reader.word_count
        layout, values, fields = self._reader.read(record, state)
        self.has_marker = self._reader.placeholder_count > placeholders
        self._deadline = 0.0
        prepared = self._prepared.get(layout) or self._prepare(layout)
        try:
            parameters = values + [None] * len(prepared.absent) if prepared.absent else values
            for name in prepared.originals:
                owner = {PREVIOUS: previous, LAST_OUTPUT: last_output}.get(name.partition(".")[0], record)
                parameters = [*parameters, original_of(name, layout, fields, owner)]
            if self._aggregates.operands:
                rows = self._aggregates.run(
                    lambda: self._cursor.execute(prepared.statement, parameters).fetchall(),
                    self._reader.warn,
                    layout.types,
                )
            else:
                rows = self._cursor.execute(prepared.statement, parameters).fetchall()
        except (sqlite3.Error, OverflowError, ValueError) as error:
            reason = (
                f"timed out after {QUERY_S_MAX:.0f} s" if str(error) == "interrupted" else self._database.reason(error)
            )
            raise Refused(f"cannot run the query: {self.counters.failure or reason}", code="sql") from error
        if probe := prepared.probe:
            may_miss = probe.is_exact and (probe.hides_misses or not rows) and record.value is not None
            self.miss = probe.miss(parameters) if may_miss else None
            if (self.miss or not probe.is_exact) and self._reload(self.miss.tables if self.miss else probe.tables):
                return self.apply(record, previous, last_output, latest)
        if record.value is None and layout.keeps_tombstone and self._must_pass(record, rows):
            return [record]
        if not rows or self._reader.is_filter:
            return [record] * len(rows)
        plan = prepared.plan or self._plan(prepared, layout)
        results = [plan.record(row, record, values, fields) for row in rows]
        if results[0].timestamp_ms < UNSET_BEFORE_MS <= record.timestamp_ms:
            self._reader.warn("the query sets a `time` in 1970; a `time` in `fields` would detect unset clocks")
        return self._rated(record, results, is_void=self._reader.word_count > words)

    def _rated(self, record: Record, results: list[Record], *, is_void: bool) -> list[Record]:
        if self._sets_quality:
            return list(map(with_own_quality, results))
        if self._inherits_doubt and (is_void or self.has_marker or self.rating is not GOOD):
            return [self._with_doubt(record, item, is_void=is_void, has_marker=self.has_marker) for item in results]
        return results

    def outcome(self, results: Sequence[Record]) -> Outcome:
        """The outcome of the last `apply`, if it had no results or a `miss`."""
        return "late" if self.counters.was_late and not results else _outcome(self.miss, bool(results))

    def _must_pass(self, tombstone: Record, rows: Sequence[object]) -> bool:
        """A captured delete, which declares types, has no fields to satisfy a filter, but must reach the replica."""
        return is_marker(tombstone) or (not rows and raw_types(tombstone) is not None and not self._sets_key)

    def prefers_batch(self, records: Sequence[Record]) -> bool:
        """Whether `apply_batch` is worth an attempt."""
        if len(records) < BATCH_RECORDS_MIN or any(item.role != "nested" for item in self._aggregates.operands):
            return False
        self._batches_to_skip -= 1
        return self._batches_to_skip < 0

    def apply_batch(self, records: Sequence[Record], previous: Sequence[Record | None] = ()) -> list[Record] | None:
        """Like `apply` on each record, at about half the cost. The query must not use any state but `previous`.

        Returns None unless the records are uniform and none fails; the caller then falls back to `apply`.
        """
        if not self.prefers_batch(records):
            return None
        results = None
        with suppress(Refused, sqlite3.Error, OverflowError, ValueError):
            results = self._apply_batch(records, self._earlier[PREVIOUS].columns(previous))
        self._batches_to_skip = SKIPPED_BATCHES if results is None else 0
        return results

    def _apply_batch(self, records: Sequence[Record], state: Sequence[list[Any]]) -> list[Record] | None:
        has_schema_id = any(name in (KEY_ID_HEADER, VALUE_ID_HEADER) for name, _ in records[0].headers)
        counts = self._reader.placeholder_count, self._reader.word_count
        if has_schema_id or (batch := self._reader.read_columns(records, state)) is None:
            return None
        has_texts = counts != (self._reader.placeholder_count, self._reader.word_count)
        if self._inherits_doubt and has_texts:
            return None
        prepared = self._prepared.get(batch.layout) or self._prepare(batch.layout)
        originals = [_originals(name, batch) for name in prepared.originals]
        columns = [*batch.bound, *([None] * len(records) for _ in prepared.absent), *originals]
        rows = zip(*columns, strict=False)
        self._deadline = 0.0
        executions = map(sqlite3.Cursor.fetchall, map(self._cursor.execute, repeat(prepared.statement), rows))
        results = self._aggregates.run(lambda: list(executions), self._reader.warn, batch.layout.types)
        dropped = [] if all(results) else [index for index, result in enumerate(results) if not result]
        self.batch_outcomes = {"filtered": dropped} if dropped else {}
        if probe := prepared.probe:
            misses = probe.misses(columns) if probe.is_exact and (dropped or probe.hides_misses) else {}
            tables = (
                {table for miss in set(misses.values()) for table in miss.tables} if probe.is_exact else probe.tables
            )
            if tables and self._reload(tables):
                return self._apply_batch(records, state)
            if misses:
                self.batch_outcomes = {}
                for index in sorted({*dropped, *misses}):
                    self.batch_outcomes.setdefault(_outcome(misses.get(index), bool(results[index])), []).append(index)
        if self._reader.is_filter or not any(results):
            return list(chain.from_iterable(map(repeat, records, map(len, results))))
        outputs = (prepared.plan or self._plan(prepared, batch.layout)).records(results, batch)
        if self._sets_quality and outputs:
            return list(map(with_own_quality, outputs))
        if self._inherits_doubt and outputs:
            return _with_doubts(records, results, outputs, self._with_doubt)
        return outputs

    def scan(self, group: RecordGroup, digit: str) -> tuple[Batch, str]:
        """The input rows, and a digit that summarises the result of each. This is ten times as fast as `apply_batch`.

        The query must only select expressions from `records`. Raises Refused if the records need `apply`.
        """
        if (batch := self._reader.read_group(group)) is None:
            raise Refused("the records are not uniform")
        prepared = self._prepared.get(batch.layout) or self._prepare(batch.layout)
        bound = zip(batch.layout.columns, batch.bound, strict=True)
        columns = {name: values for name, values in bound if name.casefold() in self._reader.names}
        count = len(group.records) if columns else 1  # without inputs, all results are equal
        columns |= {name: [None] * count for name in prepared.absent}
        columns |= {_ORIGINAL % index: _originals(name, batch) for index, name in enumerate(prepared.originals)}
        self._deadline = 0.0
        query = partial(scan, self._database, prepared.scan_sql or prepared.sql, digit, columns or {"time": [None]})
        try:
            digits = self._aggregates.run(query, self._reader.warn, batch.layout.types)
        except (sqlite3.Error, OverflowError, ValueError) as error:
            raise Refused(f"cannot run the query: {error}") from error
        return batch, digits * (len(group.records) // count)

    def _plan(self, prepared: _Prepared, layout: Layout) -> ResultPlan:
        """Build the result plan from the query without its rewritten comparisons, which would rename columns."""
        inputs = (*layout.columns, *prepared.absent)
        self._cursor.execute(f"{statement_for(self._aggregates.sql, inputs, self.state)} limit 0", [None] * len(inputs))
        columns = [column_name(column[0]) for column in self._cursor.description]
        if self.state.names:  # a column without an alias is named after its expression, which has parameters
            names = {f"?{layout.columns.index(name) + 1}": name for name in self.state.names}
            columns = [re.sub(r"\?\d+", lambda match: names.get(match[0], match[0]), column) for column in columns]
            columns = list(map(without_counter_references, columns))
        prepared.plan = ResultPlan(self.sql, columns, layout, prepared.absent, self._types, joined=self._joined)
        return prepared.plan

    def _prepare(self, layout: Layout) -> _Prepared:
        absent = missing_columns(self.state.stateless_sql, layout.columns, self._database)
        if len(self._prepared) >= SHAPES_MAX:
            self._prepared.clear()
        prepared = self._prepared[layout] = self._statement(layout, absent)
        if self._lookups is not None:
            inputs = (*layout.columns, *absent)
            wrap = partial(statement_for, names=inputs, state=self.state)
            prepared.probe = JoinProbe(prepared.sql, (*inputs, *prepared.originals), self._lookups, wrap)
        self._seen |= self._reader.names.intersection(map(str.casefold, layout.columns))
        self._unknown = {name for name in {*self._unknown, *absent} if name.casefold() not in self._seen}
        return prepared

    def _statement(self, layout: Layout, absent: list[str]) -> _Prepared:
        sql = self._aggregates.sql
        inputs = (*layout.columns, *absent)
        undeclared = [column.casefold() for column in layout.columns if column not in layout.types]
        strings = self._reader.strings.among(undeclared)
        comparisons = Comparisons(sql, strings, lambda _, index: f"?{len(inputs) + index + 1}", self._joined)
        if comparisons.sql != sql:
            originals = comparisons.originals
            is_valid = partial(self._compiles, inputs, len(originals))
            converted = self._divisions.rewritten(comparisons.sql, is_valid)
            if is_valid(converted):
                scan_sql = Comparisons(sql, strings, lambda _, index: _ORIGINAL % index, self._joined).sql
                scan_inputs = (*inputs, *(_ORIGINAL % index for index in range(len(originals))))
                scan_sql = self._divisions.rewritten(scan_sql, partial(self._compiles, scan_inputs, 0))
                return _Prepared(converted, statement_for(converted, inputs, self.state), absent, originals, scan_sql)
            self._reader.warn(UNCONVERTED)
        sql = self._divisions.rewritten(sql, partial(self._compiles, inputs, 0))
        return _Prepared(sql, statement_for(sql, inputs, self.state), absent)

    def _compiles(self, inputs: Sequence[str], original_count: int, sql: str) -> bool:
        return compiles(self._database, statement_for(sql, inputs, self.state), len(inputs) + original_count)

    def _is_late(self) -> bool:
        """The timeout starts at the first call, so a quick query never reads the clock."""
        self._deadline = self._deadline or time.monotonic() + QUERY_S_MAX
        is_cancelled = (event := cancellation.get()) is not None and event.is_set()
        is_over = is_cancelled or time.monotonic() > self._deadline
        return is_over and not self._database.in_transaction  # which loads a lookup


def _with_doubts(
    records: Sequence[Record],
    rows: Sequence[Sized],
    outputs: list[Record],
    with_doubt: Callable[[Record, Record], Record],
) -> list[Record]:
    """`rows` has those of each record, and each row has an output."""
    if doubtful := ratings_of(records):
        starts = list(accumulate(map(len, rows), initial=0))
        for index in doubtful:
            for at in range(starts[index], starts[index + 1]):
                outputs[at] = with_doubt(records[index], outputs[at])
    return outputs


def _outcome(miss: Miss | None, has_results: bool) -> Outcome:
    if has_results:
        return "delivered_unmatched"
    return "unmatched" if miss and miss.drops else "filtered"


def _originals(name: str, batch: Batch) -> list[str | None]:
    """`original_of` for each record of a batch."""
    if not batch.layout.is_object:
        return [original_of(name, batch.layout, {}, record) for record in batch.records]
    index = [column.casefold() for column in batch.layout.columns].index(name)
    return [value if type(value) is str else None for value in batch.decoded[index]]


def without_stale_schema_ids(result: Record, source: Record) -> Record:
    """Remove the headers that identify the schema of a key or value that has changed."""
    if result is source or not source.headers:
        return result
    changed = {KEY_ID_HEADER: result.key != source.key, VALUE_ID_HEADER: result.value != source.value}
    if not (stale := [header for header in source.headers if changed.get(header[0])]):
        return result
    return result._replace(headers=tuple(header for header in result.headers if header not in stale))
