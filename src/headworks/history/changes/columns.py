"""The columns of an archive before and after a change.

A change gives all files the same columns and types, so that tools which take the schema from one file read them
correctly. Only `--retype` may alter a value for that. A column with strings in some files and numbers in others keeps
both types, and expressions see it as a string, as queries do.
"""

from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress

import pyarrow as pa
import pyarrow.compute as pc

from headworks.connector_api.fields import ARRIVAL
from headworks.errors import Refused
from headworks.history.database import RowDatabase
from headworks.history.files.odd_values import ODD_VALUES_OF
from headworks.history.files.parquet_columns import FITS_DOUBLE, TIME, arrow_type_of, exact_type, field_type_of
from headworks.model.signals.device_values import example

COLUMNS_MAX = 2000
_SMALL = {FITS_DOUBLE: b"true"}


class ArchiveColumns:
    """`before` is the schema of the stored rows. `mixed` and `retyped` have names of columns."""

    def __init__(self, database: RowDatabase, schemas: Iterable[pa.Schema]) -> None:
        self._database = database
        self._fields = {"key": pa.field("key", pa.string()), "time": pa.field("time", TIME)}  # by folded name
        self.mixed = set[str]()
        self.retyped = set[str]()
        self._dropped = list[pa.Field]()
        self.include(schemas)
        self.before = self.after

    @property
    def after(self) -> pa.Schema:
        """The schema that also holds the admitted rows."""
        return pa.schema(self._fields.values())

    @property
    def of_removed_rows(self) -> pa.Schema:
        """`after`, with the former types of retyped columns, and the dropped ones."""
        kept = (self.before.field(field.name) if field.name in self.retyped else field for field in self.after)
        return pa.schema([*kept, *self._dropped])

    @property
    def admitted(self) -> dict[str, str]:
        """The former type of each widened column, and an empty string for each new one."""
        former = {field.name: field.type for field in self.before}
        return {
            field.name: str(field_type_of(former[field.name])) if field.name in former else ""
            for field in self.after
            if field.type != former.get(field.name) and field.name not in self.retyped
        }

    def drop(self, name: str) -> None:
        """Remove a column that has no values from all files."""
        self._dropped.append(self._fields.pop(name.casefold()))
        self.mixed.discard(name)

    def fits(self, values: pa.ChunkedArray, target: pa.DataType | None) -> bool:
        """Whether a type holds these values exactly. Without a type, they must all be null."""
        return values.null_count == len(values) or (target is not None and _exactly(values, target) is not None)

    def of_file(self, stored: pa.Schema) -> pa.Schema:
        """The schema that a file must have afterwards."""
        own = {field.name.casefold(): field for field in stored}
        return pa.schema(
            own[folded].with_name(field.name) if field.name in self.mixed and folded in own else field
            for folded, field in self._fields.items()
        )

    def find(self, name: str) -> pa.Field:
        """Raises Refused."""
        if name.casefold() not in self._fields:
            hint = f"the columns are {', '.join(self.after.names)[:500]}"
            raise Refused(f"it has no column {example(name)}", hint=hint)
        return self._fields[name.casefold()]

    def include(self, schemas: Iterable[pa.Schema]) -> None:
        """Account for stored files."""
        variants = defaultdict[str, list[pa.Field]](list)
        for schema in (self.after, *schemas):
            for field in schema:
                variants[field.name.casefold()].append(field)
        for folded, fields in variants.items():
            if (united := _united_type(fields)) is None:
                self.mixed.add(fields[0].name)
                united = pa.string()
            is_small = all(FITS_DOUBLE in (field.metadata or {}) for field in fields)
            odd = next((field.metadata for field in fields if ODD_VALUES_OF in (field.metadata or {})), None)
            self._fields[folded] = pa.field(fields[0].name, united, metadata=_SMALL if is_small else odd)

    def retype(self, name: str, target: pa.DataType) -> None:
        """Give a column this type in all files."""
        field = self.find(name)
        if field.type != target or field.name in self.mixed:
            self._fields[name.casefold()] = _new_field(field.name, target)
            self.retyped.add(field.name)
            self.mixed.discard(field.name)

    def admit(self, rows: pa.Table) -> None:
        """Add and widen columns until they hold these rows. Raises Refused if no numeric type does."""
        for name, values in zip(rows.column_names, rows.columns, strict=True):
            if values.null_count == len(values):
                continue
            field = self._fields.get(name.casefold(), _new_field(name, _stored_type(values.type)))
            if field.type != pa.string():
                field = _widened(field, values)
            self._fields[name.casefold()] = field
        if len(self._fields) > COLUMNS_MAX:
            raise Refused(
                f"it would have more than {COLUMNS_MAX:,} columns", hint="store each signal under its own key"
            )

    def convert(self, rows: pa.Table, schema: pa.Schema) -> pa.Table:
        """Give rows another schema. Raises Refused if that would alter a value."""
        if rows.schema.equals(schema):
            return pa.Table.from_arrays(rows.columns, schema=schema)
        present = dict(zip(map(str.casefold, rows.column_names), rows.columns, strict=True))
        absent = pa.chunked_array([pa.nulls(len(rows))])
        arrays = [self._converted(present.get(field.name.casefold(), absent), field) for field in schema]
        return pa.Table.from_arrays(arrays, schema=schema)

    def convert_stored(self, rows: pa.Table, schema: pa.Schema) -> pa.Table:
        """`convert` for the rows that stay in a file. The edit has checked the values of retyped columns."""
        for index, name in enumerate(rows.column_names if self.retyped else ()):
            if (field := self._fields.get(name.casefold())) and field.name in self.retyped:
                as_queried = self._converted(rows[name], self.before.field(field.name))
                rows = rows.set_column(index, name, self._database.try_cast(as_queried, field.type))
        return self.convert(rows, schema)

    def _converted(self, values: pa.ChunkedArray, field: pa.Field) -> pa.ChunkedArray:
        if values.null_count == len(values):
            return pa.chunked_array([pa.nulls(len(values), field.type)])
        if field.type == pa.string() and values.type != field.type:
            return self._database.try_cast(values, field.type)
        if (converted := _exactly(values, field.type)) is None:
            raise _misfit(field, values)
        return converted


def reading_fields(schema: pa.Schema) -> list[str]:
    """The columns that two deliveries of one reading have in common, besides `key` and `time`."""

    def describes_delivery(field: pa.Field) -> bool:
        return bool(field.name == "headers" or (field.name == ARRIVAL and pa.types.is_timestamp(field.type)))

    return [field.name for field in schema if field.name not in ("key", "time") and not describes_delivery(field)]


def is_number(kind: pa.DataType) -> bool:
    """Whether a type is numeric."""
    return _is_binary_number(kind) or pa.types.is_decimal(kind)


def _is_binary_number(kind: pa.DataType) -> bool:
    return bool(pa.types.is_integer(kind) or pa.types.is_floating(kind))


def _united_type(fields: list[pa.Field]) -> pa.DataType | None:
    """Old files do not record whether their integers fit a double, but `convert` checks that."""
    if all(field.type == fields[0].type for field in fields):
        return fields[0].type
    exact = exact_type(fields)
    if exact is None and all(_is_binary_number(field.type) for field in fields):
        return pa.float64()
    return exact


def _stored_type(kind: pa.DataType) -> pa.DataType:
    if pa.types.is_integer(kind):
        return pa.int64()
    if pa.types.is_timestamp(kind):
        return pa.timestamp("us", kind.tz and "UTC")
    return arrow_type_of(field_type_of(kind))


def _new_field(name: str, kind: pa.DataType) -> pa.Field:
    return pa.field(name, kind, metadata=_SMALL if pa.types.is_integer(kind) else None)


def _widened(field: pa.Field, values: pa.ChunkedArray) -> pa.Field:
    wider = [pa.int64()] if pa.types.is_integer(field.type) else []
    wider += [pa.float64()] if _is_binary_number(field.type) else []
    for candidate in (field.type, *wider):
        if (converted := _exactly(values, candidate)) is not None:
            stays_small = pa.types.is_integer(candidate) and _exactly(converted, pa.float64()) is not None
            return pa.field(field.name, candidate, metadata=field.metadata if stays_small else None)
    raise _misfit(field, values)


def _exactly(values: pa.ChunkedArray, target: pa.DataType) -> pa.ChunkedArray | None:
    """The values in another type; None if one would change. Fractions are equal if they are printed alike."""
    source = values.type
    if source == target:
        return values
    with suppress(pa.ArrowInvalid, pa.ArrowNotImplementedError):
        if source == pa.string():
            return values.cast(target)
        if pa.types.is_temporal(source) != pa.types.is_temporal(target):
            return None
        if pa.types.is_decimal(source) or pa.types.is_decimal(target):
            converted = (values if pa.types.is_integer(target) else values.cast(pa.string())).cast(target)
            return converted if _are_equal(converted.cast(pa.string()).cast(source), values) else None
        converted = values.cast(target)
        if pa.types.is_list(source) or _are_equal(converted.cast(source), values):
            return converted
        if target == pa.float32() and _are_equal(converted.cast(pa.string()).cast(source), values):
            return converted
    return None


def _are_equal(left: pa.ChunkedArray, right: pa.ChunkedArray) -> bool:
    both_nan = pc.and_(pc.not_equal(left, left), pc.not_equal(right, right))
    return bool(pc.all(pc.or_(pc.equal(left, right), both_nan), min_count=0).as_py())


def _misfit(field: pa.Field, values: pa.ChunkedArray) -> Refused:
    while len(values) > 1:
        half = values[: len(values) // 2]
        fits = half.null_count == len(half) or _exactly(half, field.type) is not None
        values = values[len(half) :] if fits else half
    return Refused(
        f"the {field_type_of(field.type)} column `{field.name}` cannot hold {example(values[0].as_py())}",
        hint="convert or round the value, or change the column's type with `hw topic correct --retype`",
    )
