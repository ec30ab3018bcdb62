"""Turns the rows of a CSV file into records and writes them. Called by `cli/commands/topic.py`.

The file is read several times: to infer types, to validate the records, and to write them. All passes use a temporary
copy, so that stdin works and a file that changes meanwhile cannot bypass validation.
"""

from __future__ import annotations

import io
import json
import shutil
import tempfile
import time
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from datetime import UTC, tzinfo
from math import inf
from typing import IO, Any

from headworks.client import Client
from headworks.client.responses import Topics
from headworks.connector_api.fields import TIMESTAMPTZ
from headworks.errors import Refused
from headworks.foundation.control_characters import escape_controls
from headworks.foundation.sizes import pluralize
from headworks.model.records.field_types import TEXT
from headworks.model.signals.device_values import parse_time, parse_zone
from headworks.model.signals.validity import INVALID_HEADER, invalid_fields, invalid_header
from headworks.model.specs import DEFAULT_RETENTION_S, TopicSpec
from headworks.operations.applied_spec import applied_spec
from headworks.operations.listener import Reporter
from headworks.operations.topics.records import parse_headers, writable_topic
from headworks.records.conversion import ReadRecords
from headworks.records.event_order import IMPORTED_HEADER
from headworks.records.typed_records import encode_exact
from headworks.stage.transforms.fields import Interpreter
from headworks.streams.client import dead_letters
from headworks.streams.client.interface import KafkaClient
from headworks.streams.log.record_batch import Record
from headworks.tabular.columns import Column, resolve_types
from headworks.tabular.decoding import FALLBACK, detect_encoding
from headworks.tabular.layout import CsvOptions, detect_layout
from headworks.tabular.repeated_hour import RepeatedTime, RowOrder, resolve_repeated

RECORD_BYTES_MAX = 1_000_000  # below Kafka's default message size limit
BATCH_BYTES = 400_000
NEAR_MS = 30 * 60_000


class CsvTable:
    """A parsed file. `strings` adds to the columns in `options.strings`, but may include unknown ones."""

    def __init__(self, file: IO[bytes], options: CsvOptions, strings: Collection[str] = (), zone: tzinfo = UTC) -> None:
        self._interpreter = _interpreter(options.fields, zone) if options.fields else None
        rules = [rule for rule in self._interpreter.rules if rule.path] if self._interpreter else []
        self.encoding = detect_encoding(file, options.encoding)
        self._text = io.TextIOWrapper(file, self.encoding, newline="")
        self.layout = detect_layout(self._text, options)
        names = [name or f"column_{number}" for number, name in enumerate(self.layout.names, 1)]
        if len(set(names)) < len(names):
            raise Refused("a column has no name", hint="name the columns with --header-line and --columns")
        for name in (*options.strings, options.key_column, *(rule.path[0] for rule in rules)):
            if name is not None and name not in names:
                raise Refused(f"it has no column {name!r}", hint=f"the columns are {', '.join(names)[:500]}")
        self._key_index = names.index(options.key_column) if options.key_column else None
        strings = {*strings, *options.strings}
        columns = [Column(name, options.decimal, options.nulls, is_string=name in strings) for name in names]
        for rule in rules:
            column = columns[names.index(rule.path[0])]
            column.is_declared |= bool(rule.type or rule.nulls)
            column.field_nulls += [text for text in rule.nulls if "," in text]
            column.is_string |= rule.type in (TEXT, TIMESTAMPTZ)
        if self._interpreter and self._interpreter.is_fixed:  # the contents of unused columns do not matter
            for column in columns:
                column.is_string |= all(rule.path != (column.name,) for rule in rules)
        for line, cells in self.layout.rows(self._text):
            for column, cell in zip(columns, cells, strict=True):
                column.observe(line, cell)
        resolve_types(columns, self.layout.delimiter)
        self.warnings = [column.warning for column in columns if column.warning]
        self._columns = [
            (index, column) for index, column in enumerate(columns) if self.layout.names[index] or not column.is_empty
        ]
        self._nulls = set(options.nulls)
        self._field_names = {name: [rule.name for rule in rules if rule.path[0] == name] for name in names}
        if not (self._interpreter and self._interpreter.is_fixed):
            self._field_names = {name: fields or [name] for name, fields in self._field_names.items()}
        self._repeated_times = dict[int, int]()  # by line
        paths = {rule.name: names.index(rule.path[0]) for rule in rules}
        for rule in (rule for rule in rules if rule.name == "time" and (rule.zone or zone).utcoffset(None) is None):
            key_index = paths.get("key", self._key_index)
            rows = self.layout.rows(self._text)
            times = ((line, None if key_index is None else row[key_index], row[paths["time"]]) for line, row in rows)
            self._repeated_times = _repeated_times(times, rule.zone or zone, rule.pattern)

    def __iter__(self) -> Iterator[tuple[int, Record]]:
        """Yield the line number and record of each row. Its timestamp is 0 unless a field sets it."""
        now_ms = near_ms = time.time_ns() // 1_000_000
        for line, cells in self.layout.rows(self._text):
            key = None if self._key_index is None else cells[self._key_index].strip().encode()
            fields = {column.name: column.convert(cells[index]) for index, column in self._columns}
            if key == b"":
                raise Refused(f"the key column is empty on line {line}")
            record = Record(key, encode_exact(fields))
            if self._interpreter:
                near_ms = self._repeated_times.get(line, near_ms)
                try:
                    (record,), _, _ = self._interpreter.apply([record._replace(timestamp_ms=now_ms)], near_ms)
                except Refused as error:
                    raise Refused(f"line {line}: {error.message}", hint=error.hint) from error
                near_ms = record.timestamp_ms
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
        return bool(text) and (text in self._nulls or text.lower() != "na")


def _repeated_times(rows: Iterable[tuple[int, str | None, str]], zone: tzinfo, pattern: str) -> dict[int, int]:
    """The instants of the lines whose local time occurs twice, unless each is close enough to the previous row."""
    repeated, rises, falls = dict[int, RepeatedTime](), 0, 0
    previous_ms = previous_first_ms = None
    is_dense = True
    for line, key, text in rows:
        try:
            both = [round(parse_time(text, zone, near_ms, pattern).timestamp() * 1000) for near_ms in (0, 2**62)]
        except ValueError:  # the next pass reports it
            return {}
        if previous_first_ms is not None:
            rises += both[0] > previous_first_ms
            falls += both[0] < previous_first_ms
        nearest_ms = both[0] if previous_ms is not None and 2 * previous_ms < sum(both) else both[1]
        if both[0] != both[1]:
            repeated[line] = RepeatedTime(key, *both)
            is_dense &= previous_ms is not None and -NEAR_MS < nearest_ms - previous_ms <= NEAR_MS
        previous_ms, previous_first_ms = nearest_ms, both[0]
    if is_dense:
        return {}
    return dict(zip(repeated, resolve_repeated(list(repeated.values()), RowOrder(rises, falls), zone), strict=True))


def _interpreter(entries: Collection[str], zone: tzinfo) -> Interpreter:
    def refuse(subject: str, problem: str, _: str) -> None:
        hint = "correct the --field, or declare a marker for missing values with `null=`"
        raise Refused(problem, hint="check its `zone=` and `format=`" if subject in ("time", "clock") else hint)

    try:
        fields = {name.strip(): text for name, _, text in (entry.partition("=") for entry in entries)}
        if len(fields) < len(entries) or "$" in "".join(text.lstrip()[:1] for text in [*fields, *fields.values()]):
            raise ValueError("a name occurs twice, or a path starts with `$`")
        return Interpreter(fields, zone, refuse, age_s_max=inf)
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
    zone = parse_zone(applied_spec(client).zone) if options.fields else UTC

    def completed(row: Record) -> Record:
        return row._replace(key=row.key or key, headers=headers + row.headers)

    with tempfile.TemporaryFile() as copy:
        shutil.copyfileobj(source, copy)
        try:
            table, readers, total = CsvTable(copy, options, _string_fields(spec), zone), ReadRecords(), 0
            invalid = 0
            retention_s = (spec.retention_s if spec else DEFAULT_RETENTION_S) or inf
            for line, row in table:
                if fault := readers.usable(completed(row), spec)[1]:
                    raise Refused(f"line {line} is not valid for {name}: {fault}")
                if 0 < row.timestamp_ms / 1000 < time.time() - retention_s:
                    hint = "the record could be deleted at once; import past readings with `hw topic load`"
                    raise Refused(f"the time on line {line} is beyond the retention of {name}", hint=hint)
                total += 1
                invalid += any(header == INVALID_HEADER for header, _ in row.headers)
        except Refused as error:
            hint = "; ".join(filter(None, ["nothing was written", error.hint]))
            raise Refused(
                escape_controls(f"cannot import {source.name}: {error.message}"), hint=escape_controls(hint)
            ) from None
        if table.encoding == FALLBACK and not options.encoding:
            report(f"the file is not UTF-8; reading it as {FALLBACK} (override with --encoding)", "yellow")
        for warning in table.warnings:
            report(escape_controls(warning), "yellow")
        if table.layout.title_rows:
            report(f"skipped {pluralize(table.layout.title_rows, 'title row')} above the header")
        if invalid:
            report(
                f"{pluralize(invalid, 'record')} with a marker in place of a value, which counts as an invalid reading"
            )
        producer, written = cluster.producer(), 0
        try:
            for batch in _batches(completed(row) for _, row in table):
                producer.append(name, batch, choice["partition"])
                written += len(batch)
        finally:
            if written < total:
                report(f"the import is incomplete: {written:,} of {total:,} records were acknowledged", "yellow")
    report(f"{pluralize(total, 'record')} written to {name}")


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
