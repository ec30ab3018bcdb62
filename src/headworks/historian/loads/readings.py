"""Turns exported files into tables of readings, with the columns `key`, `time` and their fields."""

from __future__ import annotations

import shutil
import tempfile
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from datetime import datetime, timedelta, tzinfo
from functools import reduce
from typing import IO

import pyarrow as pa
import pyarrow.compute as pc

from headworks.connector_api.fields import FieldRule, parse_rule
from headworks.errors import Refused
from headworks.foundation.control_characters import escape_controls
from headworks.foundation.sizes import pluralize
from headworks.historian.loads.cells import CsvCells, ParquetCells, open_cells
from headworks.historian.loads.shapes import ExportOptions, ExportShape, Frame
from headworks.historian.loads.times import TimeParser
from headworks.historian.loads.values import FieldReader, NumberFormat
from headworks.history.changes.workspace import SQL_TIME
from headworks.history.files.file_names import DAY_MS
from headworks.history.files.parquet_columns import TIME, with_invalid
from headworks.history.files.row_groups import is_within
from headworks.model.signals.device_values import example
from headworks.model.signals.validity import BAD_PATTERN, QUALITY
from headworks.tabular.repeated_hour import RepeatedTime, RowOrder, resolve_repeated

REPEATED_ROWS_MAX = 500_000  # they wait in memory for the end of the file


class Exports:
    """`zone` is that of times without an offset. Reading adds to `warnings`, and counts the `invalid` rows."""

    def __init__(
        self, files: Sequence[IO[bytes]], options: ExportOptions, zone: tzinfo, progress: Callable[[str], object]
    ) -> None:
        self._files, self._options, self._zone, self._progress = files, options, zone, progress
        self._rules = _parsed_rules(options.csv.fields)
        self.warnings = list[str]()
        self._rows = self._readings = self.invalid = 0

    def read(self, stored: pa.Schema) -> Iterator[Iterator[pa.Table]]:
        """The tables of each file, to be consumed in order. `stored` has the columns of the history. Raises Refused."""
        for file in self._files:
            yield self._read_naming_errors(file, stored)
        self._check_selection()

    def _read_naming_errors(self, file: IO[bytes], stored: pa.Schema) -> Iterator[pa.Table]:
        try:
            yield from self._read(file, stored)
        except Refused as error:
            message = escape_controls(f"cannot load {file.name}: {error.message}")
            raise Refused(message, hint=escape_controls(error.hint)) from error
        except (pa.ArrowException, OSError, UnicodeError) as error:
            raise Refused(escape_controls(f"cannot load {file.name}: {str(error).strip()[:300]}")) from error

    def _check_selection(self) -> None:
        """A misspelt filter must not pass for a repeated load. A time range may well be empty."""
        options = self._options
        filters = [name for name, value in (("--only", options.only), ("--signals", options.signals)) if value]
        has_range = options.period.start > SQL_TIME.start or options.period.stop < SQL_TIME.stop
        if filters and self._rows and not self._readings and not has_range:
            message = f"cannot load the files: no reading matches {' and '.join(filters)}"
            raise Refused(message, hint="check the spelling, including upper and lower case")

    def _read(self, file: IO[bytes], stored: pa.Schema) -> Iterator[pa.Table]:
        name = file.name
        with ExitStack() as stack:
            if not file.seekable():
                copy = stack.enter_context(tempfile.TemporaryFile())
                shutil.copyfileobj(file, copy)
                file = copy
            cells = open_cells(file, self._options.csv)
            export = _Export(cells, self._options, self._rules, stored, self._zone)
            for table in cells:
                self._progress(f"reading {name} ({cells.progress:.0%})")
                self._rows += len(table)
                yield from export.readings(table)
            yield from export.finish()
        self._readings += export.count
        self.invalid += export.invalid
        self.warnings += [f"{name}: {warning}" for warning in (cells.warning, *export.warnings()) if warning]


def _parsed_rules(entries: Sequence[str]) -> dict[str, FieldRule]:
    rules = dict[str, FieldRule]()
    for name, _, text in (entry.partition("=") for entry in entries):
        try:
            rule = parse_rule(name.strip(), text)
            is_nested = rule.metadata or (rule.name.endswith("*") and rule.path)
            if rule.name in rules or is_nested or (rule.name.endswith("*") and rule.name != "*"):
                raise ValueError("a name occurs twice, or a path is not a column; for all other columns, write '*=.'")
        except ValueError as error:
            message, _, hint = str(error).partition("; ")
            raise Refused(f"cannot use --field {example(name)}: {message}", hint=hint) from error
        rules[rule.name] = rule._replace(path=(".".join(rule.path),))
    return rules


class _Export:
    """The state of reading one file. `count` is the number of its readings so far."""

    def __init__(
        self,
        cells: CsvCells | ParquetCells,
        options: ExportOptions,
        rules: dict[str, FieldRule],
        stored: pa.Schema,
        zone: tzinfo,
    ) -> None:
        self._options = options._replace(csv=options.csv._replace(delimiter=cells.delimiter))
        self._shape = ExportShape(cells.names, options, rules)
        time_rule = rules.get("time") or parse_rule("time", "")
        if not time_rule.zone and (names := cells.int96_names.intersection(self._shape.time_columns)):
            hint = f"declare the zone; Spark and Hive write UTC, so add --field 'time={min(names)} zone=UTC'"
            raise Refused(f"{example(min(names))} has the type INT96, which may be UTC or local time", hint=hint)
        self._times = TimeParser(time_rule.zone or zone, time_rule.pattern)
        self._named = [rule for name, rule in rules.items() if name not in ("key", "time", "*")]
        if options.signal_column and self._shape.quality:  # the column is no field
            self._named = [rule for rule in self._named if rule.path[0] != self._shape.quality.name]
        self._default = rules.get("*") or (None if self._named else FieldRule("*", ()))
        self._stored = {field.name.casefold(): field.type for field in stored}
        self._numbers = NumberFormat(options.csv.decimal, cells.delimiter)
        self._readers = dict[str, list[FieldReader]]()  # by the name in the file
        self._field_names = set[str]()
        self._order, self._last_ms = RowOrder(), pa.array([], pa.int64())
        self._repeated, self._repeated_cells = list[RepeatedTime](), list[pa.Table]()
        self.count = self.invalid = self._skipped_rows = 0

    def readings(self, cells: pa.Table) -> Iterator[pa.Table]:
        if not len(cells := self._shape.selected(cells)):
            return
        first_ms, second_ms = self._times.instants(self._shape.time_cells(cells))
        self._note_order(first_ms)
        choice, is_repeated = self._options.repeated_hour, pc.not_equal(first_ms, second_ms)
        if not is_repeated.true_count or choice in ("first", "second"):
            yield from self._tables(cells, second_ms if choice == "second" else first_ms)
            return
        if choice == "skip":
            self._skipped_rows += is_repeated.true_count
        else:
            self._hold(cells.filter(is_repeated), first_ms.filter(is_repeated), second_ms.filter(is_repeated))
        is_unique = pc.invert(is_repeated)
        yield from self._tables(cells.filter(is_unique), first_ms.filter(is_unique))

    def _note_order(self, times_ms: pa.Array) -> None:
        steps = pc.pairwise_diff(pa.concat_arrays([self._last_ms, times_ms]))
        rises, falls = pc.greater(steps, 0).true_count, pc.less(steps, 0).true_count
        self._order = RowOrder(self._order.rises + rises, self._order.falls + falls)
        self._last_ms = times_ms[-1:]

    def _hold(self, cells: pa.Table, first_ms: pa.Array, second_ms: pa.Array) -> None:
        self._repeated += map(RepeatedTime, self._shape.series(cells), first_ms.to_pylist(), second_ms.to_pylist())
        self._repeated_cells.append(cells)
        if len(self._repeated) > REPEATED_ROWS_MAX:
            raise Refused(
                f"it has over {REPEATED_ROWS_MAX:,} rows in repeated hours", hint="split it by device or year"
            )

    def finish(self) -> Iterator[pa.Table]:
        """The rows of repeated hours."""
        period = self._options.period
        if any(row.first_ms in period or row.second_ms in period for row in self._repeated):
            try:
                times_ms = resolve_repeated(self._repeated, self._order, self._times.zone)
            except Refused as error:
                hint = f"{error.hint}; otherwise add --repeated-hour first, second or skip"
                raise Refused(error.message, hint=hint) from error
            yield from self._tables(pa.concat_tables(self._repeated_cells), pa.array(times_ms, pa.int64()))
        if self._shape.quality:
            self._shape.quality.check()
        for name in (*(rule.path[0] for rule in self._named), *self._options.csv.strings):
            if self._readers and name not in self._readers and name != self._options.csv.key_column:
                hint = f"the fields are {', '.join(self._readers)[:500]}"
                raise Refused(f"it has no field {example(name)}", hint=hint)

    def warnings(self) -> Iterator[str]:
        if skipped := sorted(self._shape.skipped):
            yield f"ignored {', '.join(map(example, skipped[:5]))}" + (" and more" if skipped[5:] else "")
        if self._skipped_rows:
            yield f"skipped {pluralize(self._skipped_rows, 'row')} of the repeated hour"
        yield self._shape.warning
        yield self._shape.quality.warning if self._shape.quality else self._shape.undeclared.warning
        for reader in (reader for readers in self._readers.values() for reader in readers if reader.marker_in_text):
            marker = reader.marker_in_text.strip()
            yield f"`{marker}` is stored as text in {example(reader.rule.name)}; for an outage, add `--null {marker}`"
        if not self.count:
            yield "it has no readings that match the options"

    def _tables(self, cells: pa.Table, times_ms: pa.Array) -> Iterator[pa.Table]:
        if self._options.stamp_offset_ms:
            times_ms = _earlier(times_ms, self._options.stamp_offset_ms, self._times.zone)
        is_wanted = is_within(pa.table({"time": times_ms}), self._options.period).combine_chunks()
        if is_wanted.false_count:
            cells, times_ms = cells.filter(is_wanted), times_ms.filter(is_wanted)
        frames = list(self._shape.frames(cells, times_ms)) if len(cells) else []
        for name, values in (item for frame in frames for item in frame.cells.items()):
            if any(not reader.is_text for reader in self._readers_of(name)):
                self._numbers.observe(values)
        for frame in frames:
            yield from self._typed(frame)

    def _typed(self, frame: Frame) -> Iterator[pa.Table]:
        """A row without any value is no reading, unless it is invalid."""
        readers = [(reader, cells) for name, cells in frame.cells.items() for reader in self._readers_of(name)]
        if not readers:
            return
        fields, invalid = dict[str, pa.Array](), dict[str, pa.Array]()
        is_bad = is_erased = pa.repeat(False, len(frame.keys))
        if frame.qualities is not None:
            is_bad = is_erased = pc.equal(frame.qualities, "bad")
        for reader, cells in (item for item in readers if item[0].rule.name.lower() == QUALITY):
            fields[reader.rule.name] = ratings = reader.read(cells)
            if is_bad.true_count and ratings.type == pa.string():  # the row says itself that its values are invalid
                is_erased = pc.and_not(is_bad, pc.match_substring_regex(ratings, BAD_PATTERN).fill_null(False))
        has_rating = bool(fields)
        for reader, cells in (item for item in readers if item[0].rule.name.lower() != QUALITY):
            kept = pc.if_else(is_erased, None, cells) if is_erased.true_count else cells
            fields[reader.rule.name] = values = reader.read(kept)
            invalid[reader.rule.name] = pc.or_(is_erased, reader.invalid(kept, values))
        fields = {reader.rule.name: fields[reader.rule.name] for reader, _ in readers}  # in the order of the file
        is_invalid = reduce(pc.or_, invalid.values(), is_bad)
        is_reading = reduce(pc.or_, (values.is_valid() for values in fields.values()), is_invalid)
        if frame.qualities is not None and not has_rating:
            is_uncertain = pc.equal(frame.qualities, "uncertain")
            fields |= {QUALITY: pc.if_else(is_uncertain, frame.qualities, None)} if is_uncertain.true_count else {}
        if any(marks.true_count for marks in invalid.values()):
            fields["headers"] = _marked_headers(fields.get("headers", pa.nulls(len(frame.keys))), invalid)
        rows = pa.table({"key": frame.keys, "time": frame.times_ms.cast(TIME), **fields})
        self.count += is_reading.true_count
        self.invalid += is_invalid.true_count
        yield rows.filter(is_reading) if is_reading.false_count else rows

    def _readers_of(self, name: str) -> list[FieldReader]:
        if name not in self._readers:
            rules = [rule for rule in self._named if rule.path[0] == name]
            if not rules and self._default:
                is_reserved = name.casefold() in ("key", "time") or (
                    name.casefold() == "headers" and self._options.csv.delimiter
                )
                rules = [self._default._replace(name=f"value_{name}" if is_reserved else name, path=(name,))]
            self._readers[name] = list(map(self._new_reader, rules))
        return self._readers[name]

    def _new_reader(self, rule: FieldRule) -> FieldReader:
        if (folded := rule.name.casefold()) in self._field_names:
            hint = "names match regardless of case; rename one with --field"
            raise Refused(f"it has two fields called {example(rule.name)}", hint=hint)
        self._field_names.add(folded)
        return FieldReader(rule, self._options.csv, self._numbers, self._stored.get(folded), self._times.zone)


def _marked_headers(headers: pa.Array, invalid: Mapping[str, pa.Array]) -> pa.Array:
    """Add the invalid fields of each row. Only a Parquet file, such as one of an archive, has headers of its own."""
    marked = defaultdict[int, list[str]](list)
    for name, marks in invalid.items():
        for row in pc.indices_nonzero(marks).to_pylist():
            marked[row].append(name)
    try:
        return pa.array(with_invalid(headers.to_pylist(), marked), pa.string())
    except (ValueError, TypeError, AttributeError) as error:
        raise Refused("its column `headers` does not have JSON objects", hint="rename it with --field") from error


def _earlier(times_ms: pa.Array, offset_ms: int, zone: tzinfo) -> pa.Array:
    """Whole days follow the local clock."""
    if offset_ms % DAY_MS:
        return pc.subtract(times_ms, offset_ms)
    encoded, offset = times_ms.dictionary_encode(), timedelta(milliseconds=offset_ms)
    try:
        moments = [datetime.fromtimestamp(time_ms / 1000, zone) - offset for time_ms in encoded.dictionary.to_pylist()]
    except (ValueError, OverflowError) as error:
        raise Refused("a time is out of range") from error
    return pa.array([round(moment.timestamp() * 1000) for moment in moments], pa.int64()).take(encoded.indices)
