"""Evaluates the measures of a report for each row of a day, and sorts the results by key and time.

A value is a finite number, NaN for a bad reading, or null if the row says nothing about the measure. It is infinite
for a bad record without the measure's fields, which the device may not have at all.

A row is *split* if it has only some of a measure's fields. `held_fields.py` adds the others.
"""

import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

import duckdb
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from headworks.errors import Refused
from headworks.foundation.durations import CLOCK_UNSET_BEFORE
from headworks.history.database import CHUNK_BYTES, RowDatabase, expression, handles_nulls, identifier, names_in
from headworks.history.files.copies import is_never_copy
from headworks.history.files.day_files import ORDER, day_numbers
from headworks.history.files.external_sort import FAN_IN, merged_runs, regrouped, sorted_tables
from headworks.history.files.file_names import DAY_MS
from headworks.history.files.invalid_rows import (
    ends_all_signals,
    has_invalid,
    is_retained,
    is_uncertain,
    is_void,
    trace_columns,
)
from headworks.history.files.row_groups import ANY_KEY, row_groups, within
from headworks.history.files.series_keys import origins, series_keys
from headworks.history.files.storage import StoredFile
from headworks.history.series.points import day_span
from headworks.history.series.summaries import Subject
from headworks.history.snapshot import ArchiveSnapshot
from headworks.model.cluster.origin import NODE_LABEL
from headworks.model.history.reports import MeasureSpec
from headworks.model.signals.validity import QUALITY

LABELS = "labels"  # the column with a JSON array of the label fields; those of the measures are numbered
UNCERTAIN, NEVER_COPY, RETAINED = "uncertain", "never copy", "retained"
_ORIGIN, _BAD, _VOID = "headworks.origin", "headworks.bad", "headworks.void"
_ABOUT_RECORD = frozenset({"key", "time", "headers", "partition", "offset", QUALITY})  # the columns that are no signal
_VOLATILE = re.compile(r"now|today|ago|random|uuid(v[47])?|(gen_random|current|get_current|transaction)_.*")


class KeyFilter(NamedTuple):
    """Every selected key starts with one of the `prefixes`. Without `selects`, all keys are selected."""

    selects: Callable[[str], bool] | None = None
    prefixes: Sequence[str] = ANY_KEY


class Source(NamedTuple):
    """A file. `read` takes names of its columns, and prefixes of the keys that are needed."""

    schema: pa.Schema
    read: Callable[[list[str], Sequence[str]], Iterable[pa.Table]]
    is_sorted: bool = False


class StoredDays:
    """The files of each UTC day of a period. `recent` has the topic's unarchived records, with the archive's columns.

    Reading raises FileNotFoundError if a file has been merged or replaced meanwhile.
    """

    def __init__(self, snapshot: ArchiveSnapshot | None, recent: Sequence[Path], period: range) -> None:
        self._snapshot = snapshot
        self._summarised = snapshot.summarised_days() if snapshot else None
        self._archived = dict[int, list[StoredFile]]()
        self._recent = defaultdict[int, list[Path]](list)
        self.fields = set[str]()  # in lower case
        if snapshot and self._summarised:
            wanted = range(period.start // DAY_MS, -(-period.stop // DAY_MS))
            self._archived = {day: files for day, files in self._summarised.files.items() if day in wanted}
            by_schema = {snapshot.index.summary(file).schema: file for file in snapshot.candidates()}
            self.fields.update(
                name.lower() for file in by_schema.values() for name in snapshot.index.schema(file).names
            )
        for path in recent:
            with pq.ParquetFile(path) as reader:
                self.fields.update(map(str.lower, reader.schema_arrow.names))
                for day in day_numbers(within(reader.read(["time"]), period)).unique().to_pylist():
                    self._recent[day].append(path)
        self.numbers = sorted({*self._archived, *self._recent})

    def first_ms(self, span: range) -> int | None:
        """The time of the oldest row, if it lies in a span. None if there are older rows, or none at all."""
        days = [day for day in self.numbers if day * DAY_MS >= CLOCK_UNSET_BEFORE * 1000]
        if not days or days[0] < span.start // DAY_MS:
            return None
        tables = (rows for source in self.sources(days[0]) for rows in source.read(["time"], ANY_KEY))
        oldest = (pc.min(rows["time"].cast(pa.int64())).as_py() for rows in tables if rows.num_rows)
        first_ms: int | None = min(oldest, default=None)
        return first_ms if first_ms is not None and first_ms in span else None

    def summary[T](self, subject: Subject, day: int, value_type: type[T]) -> T | None:
        """A day with unarchived records has none. Each summary is a file of its own, because it can be large."""
        if self._summarised is None or day in self._recent:
            return None
        value = self._summarised.summary((day, *subject), day, value_type)
        self._summarised.save()
        return value

    def store(self, subject: Subject, day: int, value: object) -> None:
        """Keep a value for `summary`, if there is room."""
        if self._summarised is not None and day not in self._recent:
            self._summarised.store((day, *subject), day, value)
            self._summarised.save()

    def sources(self, day: int) -> Iterator[Source]:
        """Each yields only the rows of the day."""
        period = day_span(day)
        for file in self._archived.get(day, ()):
            assert self._snapshot is not None
            read = partial(_read_archived, self._snapshot, file, period)
            yield Source(self._snapshot.index.schema(file), read, is_sorted=bool(file.name.day))
        for path in self._recent.get(day, ()):
            yield Source(pq.read_schema(path), partial(_read_recent, path, period))

    def keys(self, day: int, *, per_node: bool) -> list[str]:
        """The keys of the series that have a row."""
        keys = set[str]()
        for source in self.sources(day):
            columns = ["key", "time", "headers"] if per_node and "headers" in source.schema.names else ["key", "time"]
            for rows in source.read(columns, ANY_KEY):
                keys.update(series_keys(rows, per_node=per_node).unique().to_pylist())
        return sorted(keys)


def table_source(rows: pa.Table) -> Source:
    """Rows in memory."""
    return Source(rows.schema, lambda columns, _: [rows.select(columns)])


def _read_archived(
    snapshot: ArchiveSnapshot, file: StoredFile, period: range, columns: list[str], prefixes: Sequence[str]
) -> Iterator[pa.Table]:
    return (within(rows, period) for _, rows in row_groups(snapshot.storage, file, columns, period, prefixes))


def _read_recent(path: Path, period: range, columns: list[str], _: Sequence[str]) -> Iterator[pa.Table]:
    with pq.ParquetFile(path) as reader:
        yield within(reader.read(columns, use_threads=False), period)


class Readings:
    """Raises Refused for an invalid expression. `fields` has the columns that the measures and labels require.

    The label `node` is the origin of a reading that has no such field.
    """

    def __init__(
        self,
        measures: Sequence[MeasureSpec],
        label_fields: Sequence[str],
        database: RowDatabase,
        scratch: Path,
        *,
        per_node: bool = False,
        null_marking_keys: Sequence[str] = (),
    ) -> None:
        self._measures, self._database, self._scratch = measures, database, scratch
        self.per_node, self._has_node_label = per_node, NODE_LABEL in label_fields
        self.fields = {name.lower() for name in label_fields if name != NODE_LABEL}
        self._null_marking_keys = pa.array(null_marking_keys, pa.string())
        self._selects = list[str]()
        self.measured = dict[MeasureSpec, frozenset[str]]()  # the columns of each measure
        for number, measure in enumerate(measures):
            try:
                columns, functions = names_in(measure.expression)
                value = _value_sql(measure, _invalid_column(number), tests_quality=QUALITY in columns)
            except (duckdb.Error, Refused) as error:
                raise _invalid(measure, error) from error
            if volatile := list(filter(_VOLATILE.fullmatch, functions)):
                raise _invalid(measure, Refused(f"`{min(volatile)}` would change the cells with each request"))
            self._selects.append(f"{value} as {identifier(str(number))}")
            self.measured[measure] = frozenset(columns)
            self.fields |= columns
        for number, measure in enumerate(measures):
            if is_split := _split_sql(measure, self.measured[measure] - _ABOUT_RECORD):
                self._selects.append(f"{is_split} as {identifier(split_column(number))}")
        if label_fields:
            self._selects.append(f"json_array({', '.join(map(_label_sql, label_fields))})::varchar as {LABELS}")

    def of(self, sources: Iterable[Source], keys: KeyFilter) -> Iterator[pa.Table]:
        """The rows in parts. Those with the same key and time are in one part."""
        runs = list[Iterator[pa.Table]]()
        unsorted = defaultdict[pa.Schema, list[Source]](list)  # each evaluation takes milliseconds, so files share one
        for source in sources:
            if source.is_sorted and not self.per_node and len(runs) < FAN_IN - 1:
                runs.append(self._values([source], keys))
            else:
                unsorted[source.schema].append(source)
        if unsorted:
            tables = (rows for similar in unsorted.values() for rows in self._values(similar, keys))
            runs.append(sorted_tables(tables, ORDER, self._scratch))
        return _with_whole_instants(merged_runs(runs, ORDER))

    def _values(self, sources: Sequence[Source], keys: KeyFilter) -> Iterator[pa.Table]:
        """The sources have the same columns."""
        used, schema = {*self.fields, "time"}, sources[0].schema
        if self._has_node_label:
            used.add(NODE_LABEL)
        traces = {"key", *trace_columns(schema, self.fields)}
        stored = [name for name in schema.names if name.lower() in used or name in traces]
        absent = used.difference(map(str.lower, stored))
        selected = (_with_keys(rows, keys) for source in sources for rows in source.read(stored, keys.prefixes))
        for rows in regrouped(selected, CHUNK_BYTES):
            columns = {name: rows[name] for name in stored if name.lower() in used}
            columns |= {name: pa.nulls(len(rows)) for name in absent}
            columns |= {_BAD: ends_all_signals(rows), _VOID: is_void(rows, self._null_marking_keys)}
            for number, measure in enumerate(self._measures):
                columns[_invalid_column(number)] = has_invalid(rows, self.measured[measure])
            if self._has_node_label:
                columns[_ORIGIN] = origins(rows)
            values = self._evaluated(pa.table(columns)).append_column(UNCERTAIN, is_uncertain(rows, self.fields))
            values = values.append_column(NEVER_COPY, is_never_copy(rows))
            values = values.append_column(RETAINED, is_retained(rows))
            values = values.add_column(0, "time", rows["time"].cast(pa.int64()))
            yield values.add_column(0, "key", series_keys(rows, per_node=self.per_node))

    def _evaluated(self, inputs: pa.Table) -> pa.Table:
        try:
            return self._database.project(inputs, ", ".join(self._selects))
        except duckdb.Error:
            for measure, select in zip(self._measures, self._selects, strict=False):
                try:
                    self._database.project(inputs, select)
                except duckdb.Error as error:
                    raise _invalid(measure, error) from error
            raise


def _label_sql(name: str) -> str:
    if name == NODE_LABEL:
        return f"coalesce(to_json({identifier(name)}), to_json({identifier(_ORIGIN)}))"
    return identifier(name)


def split_column(measure: int) -> str:
    """The name of the column that marks the split rows. Only a measure that can have any has it."""
    return f"split {measure}"


def _split_sql(measure: MeasureSpec, signals: frozenset[str]) -> str | None:
    """An event is one record, and an expression that handles nulls says itself what a missing field means."""
    if len(signals) < 2 or measure.counts_events or handles_nulls(measure.expression):
        return None
    count = " + ".join(f"({identifier(name)} is not null)::int" for name in sorted(signals))
    return f"({count}) between 1 and {len(signals) - 1}"


def _invalid_column(measure: int) -> str:
    return f"headworks.invalid.{measure}"


def _value_sql(measure: MeasureSpec, invalid_column: str, *, tests_quality: bool) -> str:
    """Text such as "OVER" and infinity are bad readings, and so is a null whose record has bad quality.

    A measure that tests `quality` itself decides what a bad record counts for.
    """
    given = expression(measure.expression)
    number = f"try_cast({given} as double)"
    if measure.kind == "count":
        number = f"case when typeof({given}) = 'BOOLEAN' then {number} when {given} is not null then 1 end"
    value = f"({number} <> 0)::double" if measure.kind in ("time_in", "starts") else number
    is_usable = f"isfinite({number})" if tests_quality else f"isfinite({number}) and not {identifier(_VOID)}"
    is_bad = f"{given} is not null or {identifier(invalid_column)}"
    fallback = f"when {is_bad} then 'nan'::double when {identifier(_BAD)} then 'inf'::double"
    return f"case when {is_usable} then {value} {fallback} end"


def _invalid(measure: MeasureSpec, error: Exception) -> Refused:
    cause = str(error).partition("\n")[0]
    hint = """use DuckDB's SQL on the fields of one reading; quote a keyword or an unusual name, as in '"on"'"""
    if "VARCHAR" in cause:
        hint = "a field is stored as text; convert it with try_cast(… as double), or `hw topic correct --retype`"
    return Refused(f"the measure `{measure.name}` is invalid: {cause}", hint=hint)


def _with_keys(rows: pa.Table, keys: KeyFilter) -> pa.Table:
    if keys.selects is None:
        return rows
    present = rows["key"].unique()
    selected = present.filter(pa.array([keys.selects(key or "") for key in present.to_pylist()], pa.bool_()))
    return rows if len(selected) == len(present) else rows.filter(pc.is_in(rows["key"], selected))


def _with_whole_instants(tables: Iterator[pa.Table]) -> Iterator[pa.Table]:
    rows = next(tables, None)
    for following in tables:
        assert rows is not None
        continues = pc.and_(*(pc.equal(rows[name], following[name][0]) for name in ORDER))
        end = len(rows) - pc.sum(continues).as_py()
        if end:
            yield rows.slice(0, end)
        rows = pa.concat_tables([rows.slice(end), following]) if end < len(rows) else following
    if rows is not None:
        yield rows
