"""Turns the rows of a CSV file into records and writes them. Called by `cli/commands/topic.py`.

The file is read several times: to infer types, to validate the records, and to write them. All passes use a temporary
copy, so that stdin works and a file that changes meanwhile cannot bypass validation.

A row has its own time if the file has one, so a row that the topic already has is recognized and skipped.
"""

import json
import re
import shutil
import tempfile
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack
from datetime import UTC, tzinfo
from itertools import islice
from math import inf
from typing import IO, Any

from headworks.client import Client
from headworks.client.responses import Topics
from headworks.connector_api.fields import TIMESTAMPTZ, FieldRule, parse_rule
from headworks.errors import Denied, NotFound, Refused
from headworks.foundation.control_characters import escape_controls
from headworks.foundation.sizes import pluralize
from headworks.model.records.field_types import TEXT
from headworks.model.signals.device_values import parse_zone
from headworks.model.signals.validity import INVALID_HEADER, OUTAGE_MARKERS, invalid_fields, invalid_header
from headworks.model.specs import DEFAULT_RETENTION_S, TopicSpec
from headworks.operations.applied_spec import applied_spec
from headworks.operations.listener import Reporter
from headworks.operations.topics.imported_rows import FileRows
from headworks.operations.topics.records import parse_headers, writable_topic
from headworks.records.conversion import ReadRecords
from headworks.records.event_order import IMPORTED_HEADER
from headworks.records.typed_records import encode_exact
from headworks.stage.signals.device_time import stamp
from headworks.stage.transforms.fields import Interpreter
from headworks.streams.client import dead_letters
from headworks.streams.client.interface import KafkaClient
from headworks.streams.log.record_batch import Record
from headworks.tabular.columns import BLANKS, BadCell, Column, resolve_types
from headworks.tabular.exports import open_export
from headworks.tabular.headers import spelled_as
from headworks.tabular.layout import CsvOptions
from headworks.tabular.repeated_hour import RepeatedTime, resolve_in_sequence
from headworks.tabular.time_columns import find_time_columns, has_time_column
from headworks.tabular.time_parts import TimeParts
from headworks.tabular.times import TimeReader, time_columns_of, with_zone_names

RECORD_BYTES_MAX = 1_000_000  # below Kafka's default message size limit
BATCH_BYTES = 400_000
SAMPLE_ROWS = 100_000  # show the order of day and month
PART_ROWS = 200  # show which columns are part of the time
NO_TIME_HINT = "if a column is not the time of the rows, pass `--string COLUMN`"
_NO_TIME = "none"
_INSTANT = "hw_instant"  # the member that passes a row's time to the interpreter


class CsvTable:
    """A parsed file. `strings` adds to the columns in `options.strings`, but may include unknown ones.

    With `finds_time`, an undeclared time column sets the timestamps, and also stays a field.
    """

    def __init__(
        self,
        file: IO[bytes],
        options: CsvOptions,
        strings: Collection[str] = (),
        zone: tzinfo = UTC,
        *,
        finds_time: bool = False,
    ) -> None:
        self._interpreter, time_rule = _interpreter(options.fields, zone)
        rules = [rule for rule in self._interpreter.rules if rule.path] if self._interpreter else []
        rules = [rule for rule in rules if rule.name != "time"]
        self._resources = ExitStack()
        export = open_export(file, options, self._resources, has_times=bool(time_rule))
        self._text, self.layout = export.text, export.layout
        names = spelled_as([rule.path[0] for rule in rules], export.names)
        options = options.with_titles(names)._replace(nulls=(*options.nulls, *export.nulls))
        if line := export.unfinished_line:
            hint = f"wait for the file, or omit the line with `--last-line {line - 1}`"
            hint += f"; if it is complete, use --last-line {line}" if export.has_all_cells else ""
            raise Refused(f"line {line} looks unfinished", hint=hint)
        time_columns = time_columns_of(".".join(time_rule.path), names) if time_rule else []
        for name in (*options.strings, options.key_column, *time_columns, *(rule.path[0] for rule in rules)):
            if name is not None and name not in names:
                raise Refused(f"it has no column {name!r}", hint=f"the columns are {', '.join(names)[:500]}")
        self._key_index = names.index(options.key_column) if options.key_column else None
        columns = self._typed_columns(names, options, rules, {*strings, *options.strings, *time_columns})
        self.warnings = [*export.warnings, *(column.warning for column in columns if column.warning)]
        consumed = set(time_columns).difference(rule.path[0] for rule in rules)
        self._columns = [
            (index, column)
            for index, column in enumerate(columns)
            if (self.layout.names[index] or not column.is_empty) and column.name not in consumed
        ]
        self._nulls = set(options.nulls)
        self._field_names = {name: [rule.name for rule in rules if rule.path[0] == name] for name in names}
        if not (self._interpreter and self._interpreter.is_fixed):
            self._field_names = {name: fields or [name] for name, fields in self._field_names.items()}
        self._options = options
        self._times: TimeReader | None = None
        self._is_time_detected = not time_rule
        rows = [row.cells for row in islice(self.layout.rows(self._text), PART_ROWS)]
        sample = {name: [cells[index].strip() for cells in rows] for index, name in enumerate(names)}
        reserved = {*options.strings, options.key_column or "", *(rule.path[0] for rule in rules)}
        key_index = next((names.index(rule.path[0]) for rule in rules if rule.name == "key"), self._key_index)
        candidates = {name: cells for name, cells in sample.items() if name not in options.strings}
        if time_rule:
            parts = TimeParts(
                time_columns, sample, reserved, has_format=bool(time_rule.pattern), has_zone=bool(time_rule.zone)
            )
            times = TimeReader(parts, zone, time_rule.zone, time_rule.pattern, export.preamble)
            self._read_times(parts, times, list(map(names.index, parts.columns)), time_rule.nulls, key_index)
        elif finds_time and rows and has_time_column(candidates):
            try:
                time_columns = find_time_columns(candidates, reserved)
                parts = TimeParts(time_columns, sample, reserved, has_format=False, has_zone=False)
                times = TimeReader(parts, zone, None, "", export.preamble)
                self._read_times(parts, times, list(map(names.index, parts.columns)), (), key_index)
            except Refused as error:
                raise Refused(error.message, hint="; ".join(filter(None, [error.hint, NO_TIME_HINT]))) from error

    @property
    def has_times(self) -> bool:
        """Whether the rows have their own timestamps."""
        return self._times is not None

    def _read_times(
        self, parts: TimeParts, times: TimeReader, indices: list[int], nulls: Collection[str], key_index: int | None
    ) -> None:
        self._parts, self._times = parts, times
        self._time_indices, self._time_nulls = indices, nulls
        self._resolved = self._resolve_times(times, key_index)
        self.warnings += filter(None, [times.warning, *times.column_warnings()])

    def close(self) -> None:
        """Delete the temporary data."""
        self._resources.close()

    def _typed_columns(
        self, names: list[str], options: CsvOptions, rules: Sequence[FieldRule], strings: Collection[str]
    ) -> list[Column]:
        outages = OUTAGE_MARKERS | BLANKS
        columns = [
            Column(name, options.decimal, options.nulls, is_string=name in strings, outages=outages) for name in names
        ]
        for rule in rules:
            column = columns[names.index(rule.path[0])]
            column.is_declared |= bool(rule.type or rule.nulls)
            column.field_nulls += [text for text in rule.nulls if "," in text]
            column.is_string |= rule.type in (TEXT, TIMESTAMPTZ)
            if column.is_declared and (not rule.type or rule.type.kind == "json"):  # words are values
                column.outages = ()
        if self._interpreter and self._interpreter.is_fixed:  # the contents of unused columns do not matter
            for column in columns:
                column.is_string |= all(rule.path != (column.name,) for rule in rules)
        for line, cells in self.layout.rows(self._text):
            for column, cell in zip(columns, cells, strict=True):
                column.observe(line, cell)
        resolve_types(columns, self.layout.delimiter)
        return columns

    def _time_text(self, cells: Sequence[str]) -> str:
        return self._parts.join([cells[index].strip() for index in self._time_indices])

    def _resolve_times(self, times: TimeReader, key_index: int | None) -> dict[int, int]:
        """Check all times, and return the instants of the lines in repeated hours."""
        times.detect({self._time_text(cells): None for _, cells in islice(self.layout.rows(self._text), SAMPLE_ROWS)})
        if self._parts.has_hour_numbers:
            times.count_hours(self._time_text(cells) for _, cells in self.layout.rows(self._text))

        def rows() -> Iterator[RepeatedTime]:
            for line, cells in self.layout.rows(self._text):
                if (text := self._time_text(cells)) not in self._time_nulls:
                    try:
                        first_ms, second_ms = times.instants(text)
                        if first_ms > second_ms and not self._options.skipped_hour:
                            raise times.skipped(text, first_ms)
                    except BadCell as error:
                        raise error.at(line) from error
                    if first_ms == second_ms or (first_ms < second_ms and not self._options.repeated_hour):
                        yield RepeatedTime(None if key_index is None else cells[key_index], first_ms, second_ms, line)

        return resolve_in_sequence(rows(), times)

    def _instant(self, times: TimeReader, line: int, text: str) -> int | None:
        """None for a row that the options omit."""
        first_ms, second_ms = times.instants(text)
        choice = self._options.repeated_hour if first_ms < second_ms else self._options.skipped_hour
        if first_ms != second_ms and choice == "skip":
            return None
        return self._resolved.get(line, second_ms if choice == "second" else first_ms)

    def __iter__(self) -> Iterator[tuple[int, Record]]:
        """Yield the line number and record of each row. Its timestamp is 0 if it has no time."""
        now_ms = near_ms = time.time_ns() // 1_000_000
        for line, cells in self.layout.rows(self._text):
            key = None if self._key_index is None else cells[self._key_index].strip().encode()
            fields = {column.name: column.convert(cells[index]) for index, column in self._columns}
            if key == b"":
                raise Refused(f"the key column is empty on line {line}")
            instant: dict[str, int | str | None] = {}
            if self._times:
                text = self._time_text(cells)
                instant[_INSTANT] = _NO_TIME if text in self._time_nulls else self._instant(self._times, line, text)
                if instant[_INSTANT] is None:
                    continue
            detected_ms = instant.pop(_INSTANT, None) if self._is_time_detected else None
            record = Record(key, encode_exact({**fields, **instant}))
            if self._interpreter:
                near_ms = time_ms if type(time_ms := instant.get(_INSTANT)) is int else near_ms
                try:
                    (record,), _, _ = self._interpreter.apply([record._replace(timestamp_ms=now_ms)], near_ms)
                except Refused as error:
                    raise Refused(f"line {line}: {error.message}", hint=error.hint) from error
                near_ms = record.timestamp_ms
            if type(detected_ms) is int:
                if problem := stamp({}, detected_ms, now_ms, inf)[1]:
                    hint = f"check its zone with `--field 'time=COLUMN zone=ZONE'`; {NO_TIME_HINT}"
                    raise Refused(f"the time on line {line} is {problem}", hint=hint)
                record = record._replace(timestamp_ms=detected_ms)
            if len(record.value or b"") + len(record.key or b"") > RECORD_BYTES_MAX:
                raise Refused(f"the record on line {line} is larger than {RECORD_BYTES_MAX:,} bytes")
            yield line, self._with_invalid(record, cells, fields) if None in fields.values() else record

    def _with_invalid(self, record: Record, cells: Sequence[str], fields: Mapping[str, Any]) -> Record:
        """List the fields whose marker has become null, so that it ends their previous value."""
        nulled = (
            column.name
            for index, column in self._columns
            if fields[column.name] is None and self._is_marker(cells[index].strip())
        )
        if not (names := [field for name in nulled for field in self._field_names[name]]):
            return record
        names += [
            name
            for header, value in record.headers
            if header == INVALID_HEADER
            for name in invalid_fields(value or b"")
        ]
        others = (header for header in record.headers if header[0] != INVALID_HEADER)
        return record._replace(headers=(*others, (INVALID_HEADER, invalid_header(names).encode())))

    def _is_marker(self, text: str) -> bool:
        """Of the cells that become null, R's `NA` only means "empty"."""
        return bool(text) and (text in self._nulls or (text.lower() != "na" and text not in BLANKS))


def _interpreter(entries: Collection[str], zone: tzinfo) -> tuple[Interpreter | None, FieldRule | None]:
    """The interpreter gets the time in milliseconds. The rule is the user's definition of the time."""

    def refuse(subject: str, problem: str, _: str) -> None:
        hint = "correct the --field, or declare a marker for missing values with `null=`"
        raise Refused(problem, hint="check its `zone=` and `format=`" if subject in ("time", "clock") else hint)

    try:
        fields = {name.strip(): text for name, _, text in (entry.partition("=") for entry in entries)}
        others = [entry for entry in entries if entry.partition("=")[0].strip() != "time"]  # its last one counts
        is_repeated = len(fields.keys() - {"time"}) < len(others)
        if is_repeated or "$" in "".join(text.lstrip()[:1] for text in [*fields, *fields.values()]):
            raise ValueError("a name occurs twice, or a path starts with `$`")
        if time_rule := parse_rule("time", with_zone_names(fields["time"])) if "time" in fields else None:
            age = re.search(r"\sage=\S+", f" {fields['time']}")
            fields["time"] = f"{_INSTANT} format=ms null={_NO_TIME}{age[0] if age else ''}"
        return Interpreter(fields, zone, refuse, age_s_max=inf) if fields else None, time_rule
    except ValueError as error:
        message, _, hint = str(error).partition("; ")
        raise Refused(f"invalid --field: {message}", hint=hint) from error


def import_csv(
    client: Client,
    cluster: KafkaClient,
    name: str,
    options: CsvOptions,
    choice: Mapping[str, Any],
    *,
    topics_info: Topics,
    report: Reporter,
) -> None:
    """Write one record per row of `choice["csv_file"]`, or none if any row is invalid."""
    spec, source = writable_topic(cluster, name, topics_info), choice["csv_file"]
    key = None if choice["key"] is None else choice["key"].encode("utf-8", "surrogateescape")
    headers = dead_letters.with_provenance(Record(key, b"", parse_headers(choice["headers"])), "hw", spec).headers
    headers += ((IMPORTED_HEADER, b"csv"),)
    zone = parse_zone(applied_spec(client).zone)

    def completed(row: Record) -> Record:
        return row._replace(key=row.key or key, headers=headers + row.headers)

    with tempfile.TemporaryFile() as copy, ExitStack() as stack:
        shutil.copyfileobj(source, copy)
        try:
            table = CsvTable(copy, options, _string_fields(spec), zone, finds_time=True)
            stack.callback(table.close)
            readers, rows = ReadRecords(), FileRows()
            total = invalid = 0
            retention_s = (spec.retention_s if spec else DEFAULT_RETENTION_S) or inf
            for line, row in table:
                if fault := readers.usable(completed(row), spec)[1]:
                    raise Refused(f"line {line} is not valid for {name}: {fault}")
                if 0 < row.timestamp_ms / 1000 < time.time() - retention_s:
                    hint = "the record could be deleted at once; import past readings with `hw topic load`"
                    hint += f"; {NO_TIME_HINT}"
                    raise Refused(f"the time on line {line} is beyond the retention of {name}", hint=hint)
                rows.add(row)
                total += 1
                invalid += any(header == INVALID_HEADER for header, _ in row.headers)
        except Refused as error:
            hint = "; ".join(filter(None, ["nothing was written", error.hint]))
            raise Refused(
                escape_controls(f"cannot import {source.name}: {error.message}"), hint=escape_controls(hint)
            ) from None
        _report_notes(table, invalid, report)
        if table.has_times and _finds_earlier_import(rows, cluster, name, report):
            known = total - sum(1 for _ in rows.unknown(completed(row) for _, row in table))
            if known:
                report(f"skipped {pluralize(known, 'row')} that an earlier import has written")
            total -= known
        producer, written = cluster.producer(), 0
        try:
            for batch in _batches(rows.unknown(completed(row) for _, row in table)):
                producer.append(name, batch, choice["partition"])
                written += len(batch)
        finally:
            if written < total:
                report(f"the import is incomplete: {written:,} of {total:,} records were acknowledged", "yellow")
    report(f"{pluralize(total, 'record')} written to {name}")


def _finds_earlier_import(rows: FileRows, cluster: KafkaClient, topic: str, report: Reporter) -> bool:
    try:
        return rows.find_in(cluster, topic)
    except Denied, NotFound:  # an edge node may not read a shared topic
        report(f"cannot read {topic}, so rows that an earlier import has written are added again", "yellow")
        return False


def _report_notes(table: CsvTable, invalid: int, report: Reporter) -> None:
    for warning in table.warnings:
        report(escape_controls(warning), "yellow")
    if table.layout.title_rows:
        report(f"skipped {pluralize(table.layout.title_rows, 'title row')} above the header")
    if invalid:
        report(f"{pluralize(invalid, 'record')} with a marker in place of a value, which counts as an invalid reading")
    if not table.has_times:
        report("the rows have no time, so they get the current one, and another import would add them again")


def _batches(records: Iterator[Record]) -> Iterator[list[Record]]:
    batch, size_bytes = [], 0
    for record in records:
        batch.append(record)
        size_bytes += len(record.value or b"")
        if size_bytes >= BATCH_BYTES:
            yield batch
            batch, size_bytes = [], 0
    if batch:
        yield batch


def _string_fields(spec: TopicSpec | None) -> list[str]:
    """The fields that the topic's schema declares as strings."""
    schema = json.loads(spec.schema.text) if spec and spec.schema else None
    fields = schema.get("properties", {}) if isinstance(schema, dict) else {}
    string_types = ("string", ["string"], ["string", "null"], ["null", "string"])
    return [name for name, field in fields.items() if isinstance(field, dict) and field.get("type") in string_types]
