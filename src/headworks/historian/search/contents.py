"""Lists the fields and labels that each key has in the files of an archive.

A footer has the columns of a file, but not which keys use them. So each file is read once, and the result is kept in
the query cache while the file has the same size and modification time. Most days have the same content.
"""

import zlib
from collections import defaultdict
from collections.abc import Generator, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import NamedTuple

import msgspec
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from headworks.history.files.file_index import group_bounds
from headworks.history.files.parquet_columns import odd_columns
from headworks.history.files.row_groups import opened
from headworks.history.files.series_keys import series_keys
from headworks.history.files.storage import Storage, StoredFile
from headworks.model.signals.catalog import SignalType
from headworks.model.signals.device_readings import DeviceUpdate, LatestRecord
from headworks.model.signals.devices import Labels
from headworks.signals.catalog import SIGNALS_MAX, CatalogField, type_of
from headworks.signals.labels import label_text
from headworks.signals.readings import readings_of

_NO_SOURCE = DeviceUpdate("", 0, "", "", {}, [])
_SeriesByField = dict[CatalogField, set[str]]
_LastLabels = dict[str, dict[str, tuple[int, str]]]  # by series and name: the time and value of the last one


class _Group(NamedTuple):
    """Fields that the same series have. `series` has a bit for each of the archive's series."""

    series: bytes
    fields: tuple[CatalogField, ...]


class _Stored(msgspec.Struct):
    series: list[str] = []
    contents: list[tuple[_Group, ...]] = []
    files: dict[str, int] = {}  # by `_identity`: the number of its content
    labels: _LastLabels = {}


class ArchiveContents:
    """`cached` is an earlier result of `encoded`. Series are named as in `history/files/series_keys.py`."""

    def __init__(self, cached: bytes, *, per_node: bool, label_names: Sequence[str] = ()) -> None:
        self._per_node, self._label_names = per_node, label_names
        stored = _Stored()
        with suppress(zlib.error, msgspec.DecodeError):
            stored = msgspec.msgpack.decode(zlib.decompress(cached), type=_Stored)
        self._labels = stored.labels
        self._numbers = {series: number for number, series in enumerate(stored.series)}
        self._files = {identity: stored.contents[number] for identity, number in stored.files.items()}
        self._distinct = {content: content for content in self._files.values()}

    def encoded(self) -> bytes:
        """The entry for the cache."""
        numbers = {content: number for number, content in enumerate(self._distinct)}
        files = {identity: numbers[content] for identity, content in self._files.items()}
        return zlib.compress(
            msgspec.msgpack.encode(_Stored(list(self._numbers), list(numbers), files, self._labels)), 1
        )

    def unread(self, files: Sequence[StoredFile]) -> list[StoredFile]:
        """Forget all files but these, and return those that need `read`, newest first."""
        listed = {_identity(file): file for file in files}
        if not self._files.keys() <= listed.keys():
            self._files = {identity: content for identity, content in self._files.items() if identity in listed}
            self._distinct = {content: content for content in self._files.values()}
            used = _union(group.series for content in self._distinct for group in content)
            if used.bit_count() < len(self._numbers) / 2:  # most series have expired
                self._numbers, self._files, self._distinct, self._labels = {}, {}, {}, {}
        return [file for identity, file in reversed(listed.items()) if identity not in self._files]

    def read(self, storage: Storage, file: StoredFile) -> Iterator[None]:
        """Yields after each row group. Raises Corrupt or FileNotFoundError."""
        by_field = yield from _series_by_field(storage, file, per_node=self._per_node)
        by_series = defaultdict[frozenset[str], list[CatalogField]](list)
        for field in sorted(by_field):
            by_series[frozenset(by_field[field])].append(field)
        content = tuple(_Group(self._bits(series), tuple(fields)) for series, fields in by_series.items())
        if self._label_names:
            yield from self._read_labels(storage, file)
        self._files[_identity(file)] = self._distinct.setdefault(content, content)

    def _read_labels(self, storage: Storage, file: StoredFile) -> Iterator[None]:
        with opened(storage, file) as reader:
            columns = reader.schema_arrow.names
            names = [name for name in self._label_names if name in columns[2:] and columns[:2] == ["key", "time"]]
            origin = ["headers"] if self._per_node and "headers" in columns else []
            for number in range(reader.metadata.num_row_groups if names else 0):
                rows = reader.read_row_group(number, ["key", "time", *origin, *names], use_threads=False)
                for name, series, time, value in _last_labels(rows, names, per_node=self._per_node):
                    if series in self._numbers and (text := label_text(value)):
                        labels = self._labels.setdefault(series, {})
                        if name not in labels or time >= labels[name][0]:
                            labels[name] = time, text
                yield

    def _bits(self, series: Iterable[str]) -> bytes:
        bits = bytearray()
        for name in series:
            if name in self._numbers or len(self._numbers) <= SIGNALS_MAX:  # one more makes the catalog incomplete
                byte, bit = divmod(self._numbers.setdefault(name, len(self._numbers)), 8)
                bits += bytes(max(0, byte + 1 - len(bits)))
                bits[byte] |= 1 << bit
        return bytes(bits)

    def fields(self) -> FieldsOfSeries:
        """The union of all files."""
        masks = defaultdict[CatalogField, set[bytes]](set)
        for group in (group for content in self._distinct for group in content):
            for field in group.fields:
                masks[field].add(group.series)
        labels = {series: {name: text for name, (_, text) in last.items()} for series, last in self._labels.items()}
        return FieldsOfSeries(list(self._numbers), {field: _union(series) for field, series in masks.items()}, labels)


class FieldsOfSeries(NamedTuple):
    """Each of the `masks` has a bit for each of the `series`."""

    series: list[str]
    masks: dict[CatalogField, int]
    labels: dict[str, Labels]  # by series

    def by_series(self) -> Generator[None, None, dict[str, dict[str, CatalogField]]]:
        """The fields of each series, by name. If a column was widened, its narrowest type counts."""
        fields = defaultdict[str, dict[str, CatalogField]](dict)
        for field in sorted(self.masks, key=lambda field: (field.type != "unknown", field.type != "text", field.unit)):
            bits = f"{self.masks[field]:b}"[::-1]
            number = -1
            while (number := bits.find("1", number + 1)) >= 0:
                fields[self.series[number]][field.name] = field
            yield
        return fields


def _identity(file: StoredFile) -> str:
    return f"{file.name.text} {file.size_bytes} {file.modified_ns}"


def _union(masks: Iterable[bytes]) -> int:
    union = 0
    for mask in masks:
        union |= int.from_bytes(mask, "little")
    return union


def _series_by_field(storage: Storage, file: StoredFile, *, per_node: bool) -> Generator[None, None, _SeriesByField]:
    by_field = defaultdict[CatalogField, set[str]](set)
    with opened(storage, file) as reader:
        if reader.schema_arrow.names[:2] != ["key", "time"]:
            return by_field
        types = _column_types(reader.schema_arrow)
        for number, bounds in enumerate(group_bounds(reader.metadata, "key")):
            only_key = bounds[0] if bounds and bounds[0] == bounds[1] and not per_node else None
            for field, series in _group_fields(reader, number, types, only_key, per_node=per_node):
                by_field[field].update(series)
            yield
    return by_field


def _group_fields(
    reader: pq.ParquetFile, number: int, types: dict[str, SignalType], only_key: str | None, *, per_node: bool
) -> Iterator[tuple[CatalogField, Sequence[str]]]:
    """The statistics suffice for a column of numbers that all rows have, or if all rows have the same key."""
    group, names = reader.metadata.row_group(number), reader.schema_arrow.names
    statistics = {name: group.column(index).statistics for index, name in enumerate(names)}
    nulls = {name: item.null_count if item and item.has_null_count else None for name, item in statistics.items()}
    only_key = only_key if nulls["key"] == 0 else None
    used = [name for name in types if nulls[name] != group.num_rows]
    has_units = "value" in used and "unit" in used and types["unit"] == "text"
    known = {name for name in used if types[name] != "text" and (nulls[name] == 0 or (only_key and nulls[name]))}
    known -= {"value"} if has_units else set()
    needed = [name for name in used if name not in known]
    if only_key and not needed:
        yield from ((CatalogField(name, types[name], ""), [only_key]) for name in known)
        return
    origin = ["headers"] if per_node and "headers" in names else []
    rows = reader.read_row_group(number, ["key", *origin, *needed], use_threads=False)
    series = series_keys(rows, per_node=per_node)
    all_series = series.unique().to_pylist()
    yield from ((CatalogField(name, types[name], ""), all_series) for name in known)
    for name in needed:
        if has_units and name == "unit":
            continue
        detail = rows["unit"] if has_units and name == "value" else _documents(rows[name])
        present = pa.table({"series": series, "detail": detail}).filter(rows[name].is_valid())
        last = present.group_by("series", use_threads=False).aggregate([("detail", "last")])
        by_detail = defaultdict[str | None, list[str]](list)
        for key, text in zip(last["series"].to_pylist(), last["detail_last"].to_pylist(), strict=True):
            by_detail[text].append(key)
        for text, keys in by_detail.items():
            is_unit = has_units and name == "value"
            nested = () if is_unit or text is None else _nested_fields(name, text)
            plain = CatalogField(name, types[name], (text or "")[:200] if is_unit else "")
            yield from ((field, keys) for field in nested or [plain])


def _last_labels(rows: pa.Table, names: Sequence[str], *, per_node: bool) -> Iterator[tuple[str, str, int, object]]:
    """The name, series, time and value of each series' last value in these columns."""
    rows = rows.filter(rows["time"].is_valid()).sort_by("time")
    series, times = series_keys(rows, per_node=per_node), rows["time"].cast(pa.int64())
    for name in (name for name in names if not pa.types.is_null(rows[name].type)):
        present = pa.table({"series": series, "time": times, "value": rows[name]}).filter(rows[name].is_valid())
        last = present.group_by("series", use_threads=False).aggregate([("time", "last"), ("value", "last")])
        yield from ((name, row["series"], row["time_last"], row["value_last"]) for row in last.to_pylist())


def _documents(column: pa.ChunkedArray) -> pa.ChunkedArray | pa.Array:
    """The values that may be JSON objects or arrays, and null for the others."""
    if column.type != pa.string():
        return pa.nulls(len(column), pa.string())
    return pc.if_else(pc.or_(pc.starts_with(column, "{"), pc.starts_with(column, "[")), column, None)


def _nested_fields(name: str, document: str) -> Sequence[CatalogField]:
    try:
        record = _record({name: msgspec.json.decode(document)})
    except ValueError, RecursionError:
        return ()
    return [CatalogField(item.field, type_of(item.value), "") for item in readings_of(record, _NO_SOURCE)]


def _column_types(schema: pa.Schema) -> dict[str, SignalType]:
    types, odd = dict[str, SignalType](), odd_columns(schema)
    for column in schema:
        if column.name in ("key", "time", "headers") or column.name in odd:
            continue
        if pa.types.is_boolean(column.type):
            types[column.name] = "boolean"
        elif pa.types.is_integer(column.type) or pa.types.is_floating(column.type) or pa.types.is_decimal(column.type):
            types[column.name] = "number"
        elif column.type == pa.string() and _is_reading(column.name):
            types[column.name] = "text"
    return types


@lru_cache(maxsize=4096)
def _is_reading(name: str) -> bool:
    """False for metadata such as `quality`."""
    return any(readings_of(_record({name: "text"}), _NO_SOURCE))


def _record(fields: dict[str, object]) -> LatestRecord:
    return LatestRecord("", 0, msgspec.json.encode(fields), 0, 0)
