"""Maps records to the rows of a target table, and extends the table when a record requires it.

Columns are resolved once for each set of fields, and conversions once for each combination of value types.

Read next: `columns.py` for column names, `column_values.py` for values.
"""

import os
import re
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from decimal import Decimal
from functools import partial
from types import NoneType
from typing import Any

import msgspec

from headworks.connector_api.table_targets import FROM_SOURCE, epoch_units, upsert_key
from headworks.errors import Conflict, Refused
from headworks.model.records.field_types import JSON, JSON_NULL, FieldTypes
from headworks.model.records.wire_format import without_schema_id
from headworks.model.signals.device_values import example, is_placeholder, number_or_text, parse_number, stage_zone
from headworks.records.captured_changes import change_of, non_key_fields
from headworks.records.sql.rows import SHAPES_MAX, SIGNATURES_MAX, headers_column, text_or_bytes
from headworks.records.sql.statements import ALONE, METADATA_COLUMNS
from headworks.records.typed_records import decode_fields, field_text, parse_types, raw_types
from headworks.stage.databases.column_values import (
    BINARY,
    Binding,
    Conversion,
    Inexact,
    TableColumn,
    as_text,
    is_timestamp,
    unix_seconds,
)
from headworks.stage.databases.database import COMPUTED
from headworks.stage.databases.table_schema import TableSchema
from headworks.stage.databases.table_writer import Run, TableWriter
from headworks.stage.notices import Notices
from headworks.streams.log.record_batch import Record

TIME_FIELD_COLUMN = "value_time"  # takes the field `time` if the table has it; queries use the same name
_NUMERIC_COLUMN = re.compile(r"(small|big)?int(eger)?|(numeric|decimal)[\d(), ]*|real|double precision|boolean")
_decode_array = msgspec.json.Decoder(list[Any], float_hook=Decimal).decode


@dataclass(slots=True)
class _Shape:
    """Cached decisions for records with the same fields and declared types. A row is `fields`, then `metadata`."""

    columns: tuple[str, ...]
    bindings: list[Binding]
    fields: list[str]
    unmapped: list[str]  # fields that have no column, which is acceptable while they are null
    metadata: list[str]
    key_indexes: list[int]
    time_field: str = ""  # an undeclared field that fills the column for timestamps of a managed table
    plans: dict[tuple[type, ...], list[tuple[int, Conversion]]] = field(default_factory=dict)
    conversions: dict[tuple[int, type], Conversion | None] = field(default_factory=dict)


class RowMapper:
    """Use it inside a transaction. `warnings` collects the losses that the caller must report if it commits, and
    `notices` the values that were not stored as they came.
    """

    def __init__(self, database: TableWriter, schema: TableSchema, options: Mapping[str, str]) -> None:
        self._types, self._naming, self._schema = database.types, database.naming, schema
        self._key_fields = upsert_key(options["upsert"]) if "upsert" in options else ()
        self._expires = "retention" in options
        self._is_mirror = self._key_fields == (FROM_SOURCE,)  # it has exactly the source's key and columns
        self.source_key: tuple[str, ...] = ()  # of the current records, if they are captured
        self._units = epoch_units(options["epoch"]) if "epoch" in options else {}
        self._table = schema.table  # for which the shapes are valid
        self._shapes: dict[tuple[Any, ...], _Shape] = {}
        self._plan_count = 0
        self._latest = Record(None, None)  # the latest record with a value
        self._changed_key: tuple[str, ...] = ()  # the column of a text key that a transform was seen to change
        self._deleted_by: tuple[str, ...] = ()  # the columns of the latest delete
        self._zone = stage_zone(os.environ)
        self.warnings: set[str] = set()
        self.notices = Notices()

    def key_columns(self) -> tuple[str, ...]:
        """The columns of the upsert key; empty for a target that appends."""
        return tuple(self._column_names(self._key_fields))

    def follow_key(self, source_key: tuple[str, ...]) -> None:
        """The next records come from a table with this primary key; it is empty unless they are captured."""
        self.source_key = source_key
        if self._is_mirror and not source_key:
            raise Refused("cannot use the source's key: the record was not captured, or a transform replaced its key")
        if self._is_mirror and source_key != self._key_fields:
            self._key_fields = source_key
            self._shapes.clear()

    def follow_types(self, declared: FieldTypes, samples: Sequence[Record] = ()) -> None:
        """Give an empty managed table the types and key of a new snapshot. `samples` show its undeclared fields."""
        schema, fields = self._schema, dict.fromkeys(declared)
        if not schema.table.columns:
            if declared and self._is_mirror:
                self._create(fields, declared)
        elif declared and schema.is_managed:
            types: dict[str, str | None] = {**self._column_types(fields, declared, with_nulls=True)}
            key = self.key_columns()
            follows_key = set(key) == set(self._column_names(self.source_key)) and types.keys() >= set(key)
            used = [name for sample in samples for name in self._column_names(decode_fields(sample.value) or {})]
            for name, column in schema.table.columns.items():
                if column.type == COMPUTED:
                    types.pop(name, None)
                elif self._is_mirror and name not in (*key, *used):
                    types.setdefault(name, None)
            schema.redefine(types, key if follows_key else ())

    def runs(self, records: Sequence[Record]) -> list[Run]:
        """The changes that the records make, in order. Raises Refused if one of them cannot be stored."""
        runs, rows, current = list[Run](), list[list[Any]](), None
        identity: tuple[str, ...] = ()
        has_other_key = bool(self.source_key) and self.source_key != self._key_fields
        for record in records:
            if record.value is None and self._key_fields:
                if self._schema.table.columns:
                    identity = identity or self._identity(record)
                    if has_other_key:
                        self._check_deletion(record, identity)
                    if not (runs and runs[-1].is_delete):
                        runs.append(Run(identity, [], is_delete=True))
                    runs[-1].rows.extend(self._deleted_keys(record, identity))
                    self._deleted_by = identity
                current = None
                continue
            shape, row = self._row(record)
            self._latest = record
            if not rows and len(self.source_key) == 1 and self._key_fields != ("key",):
                self._check_computed_key(record)
            if has_other_key:
                identity = identity or self._identity(record)
                if removal := self._former_row(record, identity, [row[index] for index in shape.key_indexes]):
                    runs.append(removal)
                    current = None
            if not row or (record.value is None and "key" not in shape.metadata):
                skipped = "records without values" if record.value else "tombstones, which require the option `upsert`"
                self.warnings.add(f"the table {self._table.name} skipped {skipped}")
                continue
            if shape is not current:
                current, rows = shape, []
                runs.append(Run(shape.columns, rows))
            rows.append(row)
        self._report_unreliable_deletes()
        return [run for run in runs if run.rows]

    def _row(self, record: Record, fields: dict[str, Any] | None = None) -> tuple[_Shape, list[Any]]:
        fields = fields or decode_fields(record.value, decimals=True)
        is_object = fields is not None
        header = raw_types(record) if record.headers and is_object else None
        if fields is None:
            fields = self._plain_fields(record.value)
        signature = (header, is_object, *fields)
        shape = self._shapes.get(signature) if self._table is self._schema.table else None
        if shape is None or (shape.unmapped and any(fields[name] is not None for name in shape.unmapped)):
            self._drop_placeholders(fields, parse_types(header))
            if shape is None or any(fields[name] is not None for name in shape.unmapped):
                shape = self._shapes[signature] = self._shape(fields, parse_types(header), is_object)
        if (
            (name := shape.time_field)
            and fields[name] is not None
            and not is_timestamp(fields[name], self._unit("time"))
        ):
            value = fields.pop(name)
            self.notices.add(name, f"field `{name}`: {example(value)} is not a valid time, so it is in `time_text`")
            return self._row(record, fields | {"time_text": as_text(value)})
        row = [*fields.values()] if len(fields) == len(shape.fields) else [*map(fields.get, shape.fields)]
        for name in shape.metadata:
            if name == "key":
                row.append(_serialized(record.key, shape.bindings[len(row)].column.type))
            else:
                row.append(record.timestamp_ms if name == "time" else headers_column(record))
        kinds = tuple(map(type, row))
        if (plan := shape.plans.get(kinds)) is None:
            plan = self._plan(shape, kinds)
        for index, convert in plan:
            try:
                row[index] = convert(row[index])
            except Refused as error:
                if isinstance(error, Inexact) and self._widen(shape.bindings[index]):
                    return self._row(record)
                row[index] = self._approximation(shape, index, error)
        return shape, row

    def _drop_placeholders(self, fields: dict[str, Any], declared: FieldTypes) -> None:
        """A placeholder must not decide the type of a new column."""
        columns = self._schema.table.columns
        if (self._schema.is_managed or not columns) and any(map(is_placeholder, fields.values())):
            for name, column in zip(list(fields), self._column_names(fields), strict=True):
                if name not in declared and column not in (*columns, *self.key_columns(), "key"):
                    fields[name] = self._unless_placeholder(column, None, fields[name])

    def _unless_placeholder(self, column: str, convert: Conversion | None, value: Any) -> Any:
        if not is_placeholder(value):
            return convert(value) if convert else value
        self.notices.add(column, f"{self._table.name}.{column}: the placeholder {example(value)} is stored as null")
        return None

    def _number_as_text(self, column: str, value: Any) -> str:
        advice = "change its type, or declare the field in `fields`"
        self.notices.add(column, f"the text column {self._table.name}.{column} receives numbers; {advice}")
        return as_text(value)

    def _is_numeric(self, column: TableColumn) -> bool:
        return bool(_NUMERIC_COLUMN.fullmatch(column.type)) or (not column.type and self._schema.is_managed)

    def _plain_fields(self, value: bytes | None) -> dict[str, Any]:
        """A stream may mix numbers and words, as MQTT topics do. Then the words get a column of their own."""
        if value is None:
            return {ALONE: None}
        columns = self._schema.table.columns
        column = columns.get(ALONE) or columns.get(self._column_names([ALONE])[0])
        if column is None and columns and not self._schema.is_managed:
            raise Refused(f"the value is not a JSON object, and {self._table.name} has no column `{ALONE}` for it")
        payload = _serialized(without_schema_id(value), column.type if column else "")
        plain = payload if isinstance(payload, str) else value
        if columns and not self._schema.is_managed:
            return {ALONE: plain}
        if type(plain) is str and (column is None or column.type == "text" or self._is_numeric(column)):
            plain = number_or_text(plain)  # type: ignore[assignment]
        is_word = type(plain) in (str, bytes) and not is_placeholder(plain)
        return {f"{ALONE}_text" if is_word and column and self._is_numeric(column) else ALONE: plain}

    def _widen(self, binding: Binding) -> bool:
        if wider := binding.is_managed and self._types.wider_type(binding):
            self._schema.widen(binding.column.name, wider)
        return bool(wider)

    def _approximation(self, shape: _Shape, index: int, error: Refused) -> Any:
        """Accept the rounding that a column's precision implies, except in a key, where it could merge rows."""
        column = shape.bindings[index].column
        size = f"({','.join(map(str, column.size))})" if column.size else ""
        subject = f"the {column.type}{size} column {self._table.name}.{column.name}"
        if not isinstance(error, Inexact) or error.approximation is None or index in shape.key_indexes:
            raise Refused(f"cannot write to {subject}: {error.message}") from error
        if column.size or not column.type.startswith(("time", "interval")):  # microseconds are the finest unit
            self.warnings.add(f"values were rounded to fit {subject}; use a wider type, or round them in the query")
        return error.approximation

    # --- planning

    def _column_names(self, fields: Collection[str]) -> list[str]:
        columns = self._schema.table.columns
        names = self._naming.columns(fields, columns or (() if self._is_mirror else ("key", "time")))
        if self._schema.is_managed and TIME_FIELD_COLUMN in columns and TIME_FIELD_COLUMN not in names:
            return [TIME_FIELD_COLUMN if name == "time" else name for name in names]
        return names

    def _unit(self, column: str) -> str:
        return self._units.get(column.casefold()) or self._units.get("", "")

    def _binding(self, column: str) -> Binding:
        return Binding(
            self._schema.table.columns[column], None, self._unit(column), self._schema.is_managed, zone=self._zone
        )

    def _shape(self, fields: Mapping[str, Any], declared: FieldTypes, is_object: bool) -> _Shape:
        schema = self._schema
        if not schema.table.columns:
            self._create(fields, declared)
        self._check_key()
        new_columns = self._column_types(fields, declared, with_nulls=schema.is_managed)
        if missing := {column: type for column, type in new_columns.items() if column not in schema.table.columns}:
            schema.add(missing)
        if self._table is not schema.table or len(self._shapes) >= SHAPES_MAX:
            self._table = schema.table
            self._shapes.clear()
        names = dict(zip(fields, self._column_names(fields), strict=True))
        writable = {column.name for column in self._table.columns.values() if column.type != COMPUTED}
        mapped = [name for name in fields if names[name] in writable]
        taken = {*names.values(), *self._column_names(declared)}
        metadata = [name for name in METADATA_COLUMNS if name in writable and name not in taken]
        bindings = [
            self._binding(names[name])._replace(declared=declared.get(name), is_serialized=not is_object)
            for name in mapped
        ]
        bindings += [self._binding(name)._replace(is_serialized=True) for name in metadata]
        columns = tuple(binding.column.name for binding in bindings)
        _require_key(self.key_columns(), columns)
        unmapped = [name for name in fields if names[name] not in self._table.columns]
        shape = _Shape(columns, bindings, mapped, unmapped, metadata, [*map(columns.index, self.key_columns())])
        if schema.is_managed and "time" in writable and "time" not in self.key_columns():
            undeclared = (name for name in mapped if names[name] == "time" and name not in declared)
            shape.time_field = next(undeclared, "") if schema.has_record_time else ""
        return shape

    def _column_types(self, fields: Mapping[str, Any], declared: FieldTypes, *, with_nulls: bool) -> dict[str, str]:
        """The columns that the fields would get in a new table."""
        types = {}
        for column, (name, value) in zip(self._column_names(fields), fields.items(), strict=True):
            if value is not None or (with_nulls and name in declared):
                types[column] = self._types.column_type(declared.get(name), value)
        return types

    def _create(self, fields: Mapping[str, Any], declared: FieldTypes) -> None:
        """Declared fields named `key` and `time` determine the types of these columns; undeclared ones do not."""
        fields = {
            **fields,
            **{name: None for name in declared if name.casefold() in METADATA_COLUMNS and name not in fields},
        }
        metadata = {} if self._is_mirror else {"key": "text", "time": self._types.time_type}
        types = metadata | self._column_types(fields, declared, with_nulls=True)
        key = self._naming.columns(self._key_fields, types)
        _require_key(key, types)
        for column, (name, value) in zip(self._column_names(fields), fields.items(), strict=True):
            if column in metadata and name not in declared:
                if column == "time" and column not in key and TIME_FIELD_COLUMN not in types:
                    types[TIME_FIELD_COLUMN] = "text" if value is None else types[column]
                    if is_timestamp(value, self._unit(column)):
                        advice = "to make it the record's time, declare `time` in `fields`"
                        self.notices.add(name, f"{self._table.name} stores `{name}` in `{TIME_FIELD_COLUMN}`; {advice}")
                elif column == "time" and value is not None and not is_timestamp(value, self._unit(column)):
                    continue
                types[column] = metadata[column]
        self._schema.create(types, key)
        if not (self._is_mirror or self.source_key):  # the columns of a replica follow its source
            self._schema.index_time(expires=self._expires)

    def _plan(self, shape: _Shape, kinds: tuple[type, ...]) -> list[tuple[int, Conversion]]:
        key = {shape.columns[index]: kinds[index] for index in shape.key_indexes}
        _require_key(key, [column for column, kind in key.items() if kind is not NoneType])
        self._plan_count += 1
        if self._plan_count % SIGNATURES_MAX == 0:
            self._shapes.clear()
        plan = shape.plans[kinds] = []
        for slot in enumerate(kinds):
            if slot not in shape.conversions:
                shape.conversions[slot] = self._conversion(shape, *slot)
            if convert := shape.conversions[slot]:
                plan.append((slot[0], convert))
        return plan

    def _conversion(self, shape: _Shape, index: int, kind: type) -> Conversion | None:
        binding = shape.bindings[index]
        if index >= len(shape.fields) and binding.column.name == "time":
            return self._types.time_conversion(binding.column)
        if binding.declared == JSON_NULL:
            if kind is NoneType and binding.column.type in ("json", "jsonb", "text"):
                return lambda _: "null"
            binding = binding._replace(declared=JSON)
        convert, column = None if kind is NoneType else self._types.conversion(binding, kind), binding.column
        if binding.declared or index >= len(shape.fields) or index in shape.key_indexes:
            return convert
        if shape.fields[index] == shape.time_field and column.type == "real" and kind is not NoneType:
            return partial(unix_seconds, binding)
        if kind is str and self._is_numeric(column):
            return partial(self._unless_placeholder, column.name, convert)
        if (
            kind in (int, Decimal)
            and column.type == "text"
            and binding.is_managed
            and column.name not in (*METADATA_COLUMNS, TIME_FIELD_COLUMN)
        ):
            return partial(self._number_as_text, column.name)
        return convert

    # --- upsert keys

    def _check_key(self) -> None:
        table = self._schema.table
        for name in self.key_columns():
            if name not in table.columns or table.columns[name].type == COMPUTED:
                hint = f"its columns are {', '.join(table.columns)}"
                raise Conflict(f"cannot upsert into {table.name}: it has no writable column {name}", hint=hint)

    def _identity(self, record: Record) -> tuple[str, ...]:
        """The columns that a record key refers to. They differ from the upsert key if that is not the source's."""
        table, key = self._schema.table, self.key_columns()
        stores_record_key = "key" in table.columns and "key" not in parse_types(raw_types(record))
        if self.source_key in ((), self._key_fields) or (key == ("key",) and stores_record_key):
            return key
        source = tuple(self._column_names(self.source_key))
        if set(source) == set(key):
            return key
        if set(key) < set(source):
            merged = f"{table.name} merges the rows that share {', '.join(key)}"
            self.notices.add("upsert", f"{merged}, because the source's key is {', '.join(source)}")
        if table.columns.keys() >= set(source):
            return source
        return ("key",) if self._schema.is_managed and stores_record_key else key

    def _former_row(self, record: Record, identity: tuple[str, ...], values: list[Any]) -> Run | None:
        """The removal of an updated row's earlier version, whose upsert key may have had other `values`."""
        key, change = self.key_columns(), change_of(record)
        if identity != key:
            if change and change.op == "update":
                return Run(identity, [row + values for row in self._deleted_keys(record, identity)], True, key)
        elif key != ("key",) and set(key) != set(self._column_names(self.source_key)):
            self._check_renamed_key(record, values)
        return None

    def _check_computed_key(self, record: Record) -> None:
        """A tombstone has the original key, which may be the computed key of another row."""
        (name,) = self.source_key
        value = (decode_fields(record.value) or {}).get(name)
        if type(value) is int and record.key and record.key.isdigit() and Decimal(record.key.decode()) != value:
            message = f"cannot upsert into {self._table.name}: a transform changes {name}, by which rows are deleted"
            raise Conflict(message, hint="give the computed column another name, then replay the capture")
        is_plain_key = record.key is not None and not record.key.startswith((b'"', b"{"))
        if type(value) is str and is_plain_key and value.encode() != record.key:
            self._changed_key = tuple(self._column_names([name]))

    def _report_unreliable_deletes(self) -> None:
        """A changed text key is harmless until a row is deleted by it, which may precede the first row."""
        if self._changed_key and self._changed_key == self._deleted_by:
            self.warnings.add(
                f"deletes may have missed their rows in {self._table.name}, because a transform changes "
                f"{self._changed_key[0]}; give the computed column another name, then replay the capture"
            )

    def _check_renamed_key(self, record: Record, values: list[Any]) -> None:
        """The table lacks the source's key, so the upsert key must be that key under another name."""
        with suppress(Refused):
            for row in self._deleted_keys(record, self.key_columns()):
                if row == values or [*map(str, row)] == [*map(str, values)]:
                    return
        raise self._missing_source_key()

    def _check_deletion(self, tombstone: Record, identity: tuple[str, ...]) -> None:
        """A delete may arrive before any row has shown that the upsert key differs from the source's."""
        fields = non_key_fields(tombstone)
        if identity != self.key_columns() or (identity == ("key",) and "key" not in fields):
            return
        renamed = {*identity} - {*self._column_names(self.source_key)}
        if {*map(str.casefold, renamed)} & {*fields, *map(str.casefold, self._column_names(fields))}:
            raise self._missing_source_key()

    def _missing_source_key(self) -> Conflict:
        source = ", ".join(self.source_key)
        message = f"cannot upsert into {self._table.name}: without the source's key, a delete cannot find its row"
        return Conflict(message, hint=f"add {source} to the table and to the query, then replay the capture")

    def _deleted_keys(self, record: Record, key: tuple[str, ...]) -> list[list[Any]]:
        """The values that a record's key has for these columns."""
        self._check_key()
        bindings = [self._binding(column) for column in key]
        fields = None if key == ("key",) else decode_fields(record.key, decimals=True)
        if fields is None and len(key) == 1:
            candidates = [[value] for value in _scalar_keys(record.key, bindings[0])]
            bindings = [bindings[0]._replace(is_serialized=True)]
        elif (elements := _array_key(record.key)) is not None:
            self._check_array_key(elements)
            candidates = [elements]
        else:
            candidates = [self._key_values(fields or {}, key)]
        for row in candidates:
            for index, (binding, value) in enumerate(zip(bindings, row, strict=True)):
                if value is None:
                    raise Refused(f"cannot delete a row: the tombstone's key has no value for {key[index]}")
                if convert := self._types.conversion(binding, type(value)):
                    try:
                        row[index] = convert(value)
                    except Refused as error:
                        raise Refused(f"cannot delete a row by the column {key[index]}: {error.message}") from error
        return candidates

    def _key_values(self, fields: Mapping[str, Any], key: Sequence[str]) -> list[Any]:
        values = dict(zip(self._column_names(fields), fields.values(), strict=True))
        return [*map(values.get, key)]

    def _check_array_key(self, elements: Sequence[Any]) -> None:
        """An array has no column names, so use the latest record to detect keys that would delete the wrong row.

        A string that matches no field proves nothing: table sources format timestamps differently in keys.
        """
        fields = decode_fields(self._latest.value, decimals=True) or {}
        values = [*map(field_text, self._key_values(fields, self.key_columns()))]
        is_mismatched = any(
            field_text(element) != value and (type(element) is int or field_text(element) in values)
            for element, value in zip(_array_key(self._latest.key) or (), values, strict=False)
        )
        if is_mismatched or len(elements) != len(values):
            raise Refused(f"cannot delete a row: record keys must have the form [{', '.join(self.key_columns())}]")


def _array_key(data: bytes | None) -> list[Any] | None:
    """The elements of a composite key in the notation of table sources."""
    try:
        return _decode_array(without_schema_id(data or b""))
    except msgspec.DecodeError, ValueError, ArithmeticError, RecursionError:
        return None


def _require_key(key: Collection[str], columns: Collection[str]) -> None:
    if missing := [column for column in key if column not in columns]:
        raise Refused(f"cannot upsert a record without a value for {', '.join(missing)}")


def _serialized(data: bytes | None, column_type: str) -> str | bytes | None:
    """A record's key or whole value: a string if it is text and the column is not binary."""
    return data if data is None or column_type in BINARY or 0 in data else text_or_bytes(data)


def _scalar_keys(data: bytes | None, binding: Binding) -> list[Any]:
    """The column values that a record key may stand for. A key does not distinguish 7 from "7"."""
    column = binding.column
    value = _serialized(data, column.type)
    if column.name != "key" and column.type not in BINARY:
        if not isinstance(value, str):
            return [None]
        with suppress(msgspec.DecodeError):
            return [msgspec.json.decode(value, type=str)]
    if isinstance(value, str) and not column.type and (number := parse_number(value)) is not None:
        return [value, number]  # an SQLite column without a type compares strictly
    return [value]
