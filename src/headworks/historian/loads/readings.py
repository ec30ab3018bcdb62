"""Turns exported files into tables of readings, with the columns `key`, `time` and their fields."""

import re
import shlex
import shutil
import tempfile
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from datetime import datetime, timedelta, tzinfo
from functools import reduce
from itertools import chain
from typing import IO, Any

import pyarrow as pa
import pyarrow.compute as pc

from headworks.connector_api.fields import FieldRule, parse_rule
from headworks.errors import Refused
from headworks.foundation.control_characters import escape_controls
from headworks.foundation.sizes import pluralize
from headworks.historian.loads.cells import LINE, START, CsvCells, ParquetCells, open_cells, stripped
from headworks.historian.loads.clock_changes import COMPARED_ROWS_MAX, RowTimes, TimedRows
from headworks.historian.loads.shapes import ExportOptions, ExportShape, Frame, with_known_layout, with_titles
from headworks.historian.loads.text_signals import TextSignals
from headworks.historian.loads.times import TimeParser
from headworks.historian.loads.values import FieldReader
from headworks.history.changes.reconciling import Contradiction
from headworks.history.changes.workspace import SQL_TIME
from headworks.history.files.file_names import DAY_MS
from headworks.history.files.odd_values import SUFFIX
from headworks.history.files.parquet_columns import TIME, with_invalid
from headworks.history.files.row_groups import is_within
from headworks.model.records.field_types import TEXT
from headworks.model.signals.device_values import example
from headworks.model.signals.validity import BAD_PATTERN, QUALITY, RATED_HEADER, is_quality_code
from headworks.tabular.columns import BadCell, resolve_types
from headworks.tabular.time_columns import ENDING
from headworks.tabular.times import TimeReader, quoted_path, with_zone_names

_APART = "\0"  # the prefix of the cells that a field has for its text signals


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

    def explain(self, error: Contradiction, stored: pa.Schema) -> Refused:
        """Read the files again to find the lines, and a column that tells them apart."""
        options = self._options._replace(period=range(error.time_ms, error.time_ms + 1))
        places, hint = list[str](), error.hint
        for file in (file for file in self._files if file.seekable()):
            with suppress(Refused), ExitStack() as stack:
                cells = open_cells(file, options.csv, stack)
                export = _Export(cells, options, self._rules, stored, self._zone)
                rows = export.rows_of_key(error.key)
                places += [f"{cells.unit} {row[LINE]} of {file.name}" for row in rows]
                hint = export.joining_hint(rows) or export.shape.distinguishing_hint(rows) or hint
        where = f", on {' and '.join(dict.fromkeys(places[:1] + places[-1:]))}" if places else ""
        return Refused(escape_controls(error.message + where), hint=escape_controls(hint))

    def _check_selection(self) -> None:
        """A misspelt filter must not pass for a repeated load. A time range may well be empty."""
        options = self._options
        given = ("--only", options.only), ("--signals", options.signals), ("--names", options.names)
        filters = [name for name, value in given if value]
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
            cells = open_cells(file, self._options.csv, stack)
            export = _Export(cells, self._options, self._rules, stored, self._zone)
            for table in export.tables:
                self._progress(f"reading {name} ({cells.progress:.0%})")
                self._rows += len(table)
                yield from export.readings(table)
            yield from export.finish()
        self._readings += export.count
        self.invalid += export.invalid
        self.warnings += [f"{name}: {warning}" for warning in (*cells.warnings, *export.warnings()) if warning]


def _parsed_rules(entries: Sequence[str]) -> dict[str, FieldRule]:
    rules = dict[str, FieldRule]()
    for name, _, text in (entry.partition("=") for entry in entries):
        try:
            rule = parse_rule(name.strip(), with_zone_names(text) if name.strip() == "time" else text)
            is_nested = rule.metadata or (rule.name.endswith("*") and rule.path)
            is_repeated = rule.name in rules and rule.name != "time"  # a remedy may be appended to the command
            if is_repeated or is_nested or (rule.name.endswith("*") and rule.name != "*"):
                raise ValueError("a name occurs twice, or a path is not a column; for all other columns, write '*=.'")
        except ValueError as error:
            message, _, hint = str(error).partition("; ")
            title = re.split(r" +(?:[a-z]+=|[-+*] ?\d|(?:float|int|bool|text)\b)", text.strip())[0]
            if message.startswith("unexpected") and " " in title and not re.search("[\"']", title):
                quoted = shlex.quote(f"{name}={text.replace(title, quoted_path(title), 1)}")
                hint = f"quote a column that has spaces, and write `--field {quoted}` instead"
            raise Refused(f"cannot use --field {example(name)}: {message}", hint=hint) from error
        rules[rule.name] = rule._replace(path=(".".join(rule.path),))
    return rules


class _Export:
    """The state of reading one file. `count` is the number of its readings so far.

    Pass each of `tables` to `readings`.
    """

    def __init__(
        self,
        cells: CsvCells | ParquetCells,
        options: ExportOptions,
        rules: dict[str, FieldRule],
        stored: pa.Schema,
        zone: tzinfo,
    ) -> None:
        options, rules = with_titles(options, rules, cells.names)
        options = with_known_layout(options, cells.names, rules)
        nulls = (*options.csv.nulls, *cells.nulls)
        self._options = options._replace(csv=options.csv._replace(delimiter=cells.delimiter, nulls=nulls))
        self.shape = ExportShape(cells.sample, options, rules, has_days=bool(cells.days))
        self._unit, self._days = cells.unit, cells.days
        time_rule = rules.get("time") or parse_rule("time", "")
        if not time_rule.zone and (names := cells.int96_names.intersection(self.shape.time_columns)):
            hint = f"declare the zone; Spark and Hive write UTC, so add `--field 'time={min(names)} zone=UTC'`"
            raise Refused(f"{example(min(names))} has the type INT96, which may be UTC or local time", hint=hint)
        self._times = TimeReader(self.shape.time_parts, zone, time_rule.zone, time_rule.pattern, cells.preamble)
        self._is_ending = any(map(ENDING.search, self.shape.time_columns))
        if self.shape.time_parts.has_hour_numbers and not cells.days:
            texts = (text for table in cells for text in self.shape.time_cells(table).unique().to_pylist())
            self._is_ending |= self._times.count_hours(texts)
        self._times.has_ends = bool(options.stamp_offset_ms or self._is_ending) and not cells.days
        self._row_times = RowTimes(self._times, self.shape, options, cells.unit)
        self.tables: Iterable[pa.Table] = cells
        if isinstance(cells, CsvCells) and cells.days:
            check_dates = TimeParser(self._times).check_texts
            self.tables = cells.intervals(self.shape.time_columns[0], self._times, options.csv, check_dates)
        self._named = [rule for name, rule in rules.items() if name not in ("key", "time", "*")]
        if options.signal_column and self.shape.quality:  # the column is no field
            self._named = [rule for rule in self._named if rule.path[0] != self.shape.quality.name]
        self._default = rules.get("*") or (None if self._named else FieldRule("*", ()))
        self._stored = {field.name.casefold(): field.type for field in stored}
        self._text_signals = TextSignals()
        self._readers = dict[str, list[FieldReader]]()  # by the name in the file
        self._field_names = set[str]()
        self.count = self.invalid = 0

    def readings(self, cells: pa.Table) -> Iterator[pa.Table]:
        if rows := self._timed(cells):
            yield from self._tables(*rows)

    def _timed(self, cells: pa.Table) -> TimedRows | None:
        if not len(cells := self.shape.selected(cells)):
            return None
        return (cells, cells[START].combine_chunks()) if self._days else self._row_times.certain(cells)

    def finish(self) -> Iterator[pa.Table]:
        """The rows of repeated hours."""
        if rows := self._row_times.remaining():
            yield from self._tables(*rows)
        if self.shape.quality:
            self.shape.quality.check()
        for name in (*(rule.path[0] for rule in self._named), *self._options.csv.strings):
            if self._readers and name not in self._readers and name != self._options.csv.key_column:
                hint = f"the fields are {', '.join(name for name in self._readers if _APART not in name)[:500]}"
                raise Refused(f"it has no field {example(name)}", hint=hint)

    def rows_of_key(self, key: str) -> list[dict[str, Any]]:
        """Instead of the readings, the cells of some rows that have readings of a key."""
        rows = list[dict[str, Any]]()
        timed = chain(map(self._timed, self.tables), map(RowTimes.remaining, [self._row_times]))
        for cells, times_ms in (self._within_period(*item) for item in timed if item):
            for frame in self.shape.frames(cells, times_ms) if len(cells) else ():
                lines = frame.lines.filter(pc.equal(frame.keys, key))
                rows += cells.filter(pc.is_in(cells[LINE], lines))[:COMPARED_ROWS_MAX].to_pylist()
        return list({row[LINE]: row for row in rows}.values())

    def joining_hint(self, rows: Sequence[Mapping[str, Any]]) -> str:
        """The remedy for rows with the same key and time, if they differ in what may be a part of the time."""
        differ = any(len({row[name] for row in rows}) > 1 for name in self.shape.time_parts.doubtful)
        option = self._times.joining_option()
        return f"if the time has further columns, use {option}" if differ and option else ""

    def warnings(self) -> Iterator[str]:
        shape = self.shape
        if shape.skipped:
            yield f"ignored {_listed(shape.skipped)}"
        if shape.unlisted:
            yield f"--names lacks {pluralize(len(shape.unlisted), 'key')}, loaded unchanged: {_listed(shape.unlisted)}"
        if shape.events:
            yield f"skipped {pluralize(shape.events, 'event')} of WinCC's runtime, such as $RT_OFF$"
        if self._is_ending and not self._options.stamp_offset_ms:
            yield "the times are the ends of intervals; for totals, add --stamped end with their --interval"
        for name, keys in self._text_signals.keys.items():
            if keys:
                yield f"the text of {_listed(keys)} is stored in {example(self._readers[name][0].rule.name + SUFFIX)}"
        yield from self._row_times.warnings()
        yield from (reader.column.warning for readers in self._readers.values() for reader in readers)
        yield self._times.warning
        yield self.shape.warning
        yield from self._times.column_warnings()
        yield self.shape.quality.warning if self.shape.quality else self.shape.undeclared.warning
        for reader in (reader for readers in self._readers.values() for reader in readers if reader.marker_in_text):
            marker = reader.marker_in_text.strip()
            yield f"`{marker}` is stored as text in {example(reader.rule.name)}; for an outage, add `--null {marker}`"
        if not self.count:
            yield "it has no readings that match the options"

    def _within_period(self, cells: pa.Table, times_ms: pa.Array) -> TimedRows:
        if self._options.stamp_offset_ms and not (self._days and self._days.has_ends):  # those are starts already
            times_ms = _earlier(times_ms, self._options.stamp_offset_ms, self._times.zone)
        is_wanted = is_within(pa.table({"time": times_ms}), self._options.period).combine_chunks()
        return (cells.filter(is_wanted), times_ms.filter(is_wanted)) if is_wanted.false_count else (cells, times_ms)

    def _tables(self, cells: pa.Table, times_ms: pa.Array) -> Iterator[pa.Table]:
        cells, times_ms = self._within_period(cells, times_ms)
        frames = list(self.shape.frames(cells, times_ms)) if len(cells) else []
        frames = [self._with_text_apart(self._without_bad_cells(frame)) for frame in frames]
        try:
            for name, values in (item for frame in frames for item in frame.cells.items()):
                for reader in self._readers_of(name):
                    reader.observe(values)
            columns = [reader.column for readers in self._readers.values() for reader in readers]
            resolve_types(columns, self._options.csv.delimiter or "")
            for frame in frames:
                yield from self._typed(frame)
        except BadCell as error:
            located = ((frame.lines, frame.cells[error.column]) for frame in frames if error.column in frame.cells)
            lines = (pc.min(lines.filter(pc.equal(stripped(texts), error.text))).as_py() for lines, texts in located)
            raise error.at(min(filter(None, lines), default=cells[LINE][0].as_py()), self._unit) from error

    def _without_bad_cells(self, frame: Frame) -> Frame:
        """A row keeps its cells if a field of its own says that they are invalid."""
        if frame.qualities is None or not (is_erased := pc.equal(frame.qualities, "bad")).true_count:
            return frame
        ratings = [name for name in frame.cells if any(reader.is_quality for reader in self._readers_of(name))]
        for name in (name for name in ratings if frame.cells[name].type == pa.string()):
            is_erased = pc.and_not(is_erased, pc.match_substring_regex(frame.cells[name], BAD_PATTERN).fill_null(False))
        erased = {
            name: pc.if_else(is_erased, None, cells) for name, cells in frame.cells.items() if name not in ratings
        }
        return frame._replace(cells=frame.cells | erased, is_erased=is_erased)

    def _with_text_apart(self, frame: Frame) -> Frame:
        """Like the archive, keep text that shares a field with numbers in a column of its own."""
        cells = dict(frame.cells)
        for name, values in frame.cells.items():
            if len(readers := self._readers_of(name)) != 1 or not self._options.csv.delimiter:
                continue
            if (is_text := self._text_signals.mask(readers[0], frame.keys, values)) is not None:
                if (apart := _APART + name) not in self._readers:
                    self._readers[apart] = [
                        self._new_reader(FieldRule(readers[0].rule.name + SUFFIX, (apart,), "", TEXT))
                    ]
                cells[name], cells[apart] = pc.if_else(is_text, None, values), pc.if_else(is_text, values, None)
        return frame._replace(cells=cells)

    def _typed(self, frame: Frame) -> Iterator[pa.Table]:
        """A row without any value is no reading, unless it is invalid."""
        readers = [(reader, cells) for name, cells in frame.cells.items() for reader in self._readers_of(name)]
        if not readers:
            return
        fields, invalid = dict[str, pa.Array](), dict[str, pa.Array]()
        nowhere = pa.repeat(False, len(frame.keys))
        is_bad = nowhere if frame.qualities is None else pc.equal(frame.qualities, "bad")
        is_erased = nowhere if frame.is_erased is None else frame.is_erased
        for reader, cells in readers:
            fields[reader.rule.name] = values = reader.read(cells)
            if not reader.is_quality and not reader.column.name.startswith(_APART):
                invalid[reader.rule.name] = pc.or_(is_erased, reader.invalid(cells, values))
        has_rating = any(reader.is_quality for reader, _ in readers)
        is_invalid = reduce(pc.or_, invalid.values(), is_bad)
        is_reading = reduce(pc.or_, (values.is_valid() for values in fields.values()), is_invalid)
        if frame.qualities is not None and not has_rating:
            is_uncertain = pc.equal(frame.qualities, "uncertain")
            fields |= {QUALITY: pc.if_else(is_uncertain, frame.qualities, None)} if is_uncertain.true_count else {}
        elif frame.qualities is not None and "headers" not in fields:
            stored = next(fields[reader.rule.name] for reader, _ in readers if reader.is_quality)
            fields |= _rated_codes(stored.cast(pa.string()), frame.qualities)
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
        return FieldReader(rule, self._options.csv, self._stored.get(folded), self._times.zone)


def _listed(names: Iterable[str]) -> str:
    ordered = sorted(names)
    return ", ".join(map(example, ordered[:5])) + (" and more" if ordered[5:] else "")


def _rated_codes(stored: pa.Array, qualities: pa.Array) -> dict[str, pa.Array]:
    """The column `headers`, if `--good` has rated codes that would be uncertain in the field `quality`."""
    codes = pa.array(filter(is_quality_code, stored.unique().to_pylist()), pa.string())
    is_rated = pc.and_(pc.is_in(stored, codes), pc.not_equal(qualities, "uncertain"))
    if not is_rated.true_count:
        return {}
    headers = pc.binary_join_element_wise(f'{{"{RATED_HEADER}":"', stored, '"}', "")
    return {"headers": pc.if_else(is_rated, headers, None)}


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
