"""Reads the points of a Parquet archive: only the selected columns, of the row groups with the period and keys."""

from array import array
from collections import defaultdict
from collections.abc import Iterator, Sequence
from datetime import tzinfo
from fnmatch import fnmatchcase
from functools import lru_cache, partial
from math import nan
from typing import Any

import msgspec
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from headworks.foundation.redact import Redactor
from headworks.historian.charts.arrow_extraction import extract_numbers
from headworks.historian.charts.cache import ExtractCache
from headworks.historian.charts.extraction import Extract, Points, extract
from headworks.historian.charts.request import RECORD_TIME, Selection
from headworks.historian.charts.topic_scan import GROUP_RECORDS, SAMPLES
from headworks.history.files.external_sort import regrouped
from headworks.history.files.invalid_rows import ends_all_signals, has_invalid, is_retained, is_void, trace_columns
from headworks.history.files.row_groups import opened, row_groups, within
from headworks.history.files.row_records import records_of
from headworks.history.files.secret_numbers import without_numbers
from headworks.history.files.series_keys import origins
from headworks.history.files.storage import StoredFile
from headworks.history.series.documents import MISSING, column_at, decode_nested
from headworks.history.series.points import DEFAULT_RULES, Rules
from headworks.history.snapshot import ArchiveSnapshot
from headworks.records.record_fields import record_filter, redacted_record

EXTRACT_BYTES = 4 << 20  # of the rows that are converted at once
MATCHED_KEYS_MAX = 100_000  # whose result is remembered
_encode = msgspec.json.Encoder(decimal_format="number").encode


class ArchiveScanner:
    """Serves one request. Raises FileNotFoundError if a file has been merged or deleted meanwhile."""

    def __init__(
        self,
        selection: Selection,
        zone: tzinfo,
        redactor: Redactor,
        cache: ExtractCache,
        rules: Rules = DEFAULT_RULES,
    ) -> None:
        self._null_marking_keys = pa.array(rules.null_marking_keys, pa.string())
        self._per_node, self._identity = rules.per_node, (selection, hash(rules))
        self._selection, self._zone, self._redactor, self._cache = selection, zone, redactor, cache
        self._matches = lru_cache(MATCHED_KEYS_MAX)(lambda key: fnmatchcase(redactor.known(key), selection.key))
        self._where = record_filter("", selection.where)
        self._prefixes = selection.key_prefixes
        self._keys = pa.array(selection.exact_keys, pa.string())
        is_exact = selection.exact_keys == (selection.key,) and self._matches(selection.key)
        self._skips_pattern = is_exact or not selection.key

    def scan(self, archive: ArchiveSnapshot, period: range) -> Iterator[Extract]:
        """The newest file supplies the samples. Without fields, no other is read."""
        candidates = archive.candidates()
        yield Extract({}, samples=archive_samples(archive, self._redactor))
        if not self._selection.fields:
            return
        yield from (Extract({}) for _ in archive.fill_index())
        for file in candidates:
            if archive.is_needed(file, self._prefixes):
                yield from self._extracts(archive, file, period)

    def _extracts(self, archive: ArchiveSnapshot, file: StoredFile, period: range) -> Iterator[Extract]:
        """The series in a file, in parts. An empty part lets the caller end its time slice."""
        cache_key = file, self._identity
        cached = self._cache.get(cache_key, period)
        if cached is not None:
            yield from cached
            return
        is_cacheable = not file.name.day  # original files are small, and a key's rows are spread over all of them
        extracts = list[Extract]()
        groups = self._rows(archive, file, period)
        if not self._where:  # a condition is slow, so it keeps the groups small
            groups = regrouped(groups, EXTRACT_BYTES)
        for rows in groups:
            yield Extract({})
            for part in self._extract_by_node(rows):
                if is_cacheable:
                    extracts.append(part)
                yield part
        if is_cacheable:
            summary = archive.index.summary(file)
            self._cache.put(cache_key, period, (summary.oldest_ms, summary.newest_ms), extracts)
        yield Extract({})

    def _rows(self, archive: ArchiveSnapshot, file: StoredFile, period: range) -> Iterator[pa.Table]:
        selection, schema = self._selection, archive.index.schema(file)
        paths = (*selection.fields, selection.time, selection.by)
        used = set(filter(None, (_column_for_path(schema.names, path) for path in paths)))
        columns = list({"key", "time", *used, *trace_columns(schema, set(map(str.lower, used)))})
        for _, rows in row_groups(archive.storage, file, None if self._where else columns, period, self._prefixes):
            selected = self._matching(within(self._with_keys(rows), period))
            yield selected.select(columns)

    def _matching(self, rows: pa.Table) -> pa.Table:
        """The rows that meet the condition. It must not reveal a secret."""
        if self._where is None:
            return rows
        records = (redacted_record(record, self._redactor) for record in records_of(rows))
        return rows.filter(pa.array([self._where(0, record) for record in records], pa.bool_()))

    def _with_keys(self, rows: pa.Table) -> pa.Table:
        if len(self._keys) == 1:
            rows = rows.filter(pc.equal(rows["key"], self._keys[0]))
        elif len(self._keys):
            rows = rows.filter(pc.is_in(rows["key"], self._keys))
        elif self._prefixes[0]:
            rows = rows.filter(pc.starts_with(rows["key"], self._prefixes[0]))
        if self._skips_pattern:
            return rows
        keys = list(filter(self._matches, rows["key"].unique().drop_null().to_pylist()))
        return rows.filter(pc.is_in(rows["key"], pa.array(keys, pa.string())))

    def _extract_by_node(self, rows: pa.Table) -> Iterator[Extract]:
        if not self._per_node:
            yield from self._extract(rows)
            return
        nodes = origins(rows).fill_null("")
        for node in nodes.unique().to_pylist():
            if self._selection.node in (None, node):
                yield from (part._replace(node=node) for part in self._extract(rows.filter(pc.equal(nodes, node))))

    def _extract(self, rows: pa.Table) -> Iterator[Extract]:
        if pc.any(retained := is_retained(rows)).as_py():
            rows = rows.filter(pc.invert(retained))
        if not len(rows):
            return
        rows = rows.combine_chunks()
        if numbers := self._redactor.numbers:
            columns = [without_numbers(column.chunk(0), numbers) for column in rows.columns]
            rows = pa.table(columns, schema=rows.schema)
        ends = self._ends(rows)
        qualities = pc.if_else(is_void(rows, self._null_marking_keys), "bad", pa.scalar(None, pa.string()))
        texts = [field.name for field in rows.schema if field.name.lower() == "quality" and field.type == pa.string()]
        if texts or (qualities.null_count < len(rows) and "quality" not in rows.column_names):
            others = [name for name in rows.column_names if name not in texts]
            rows = rows.select(others).append_column("quality", qualities).combine_chunks()
        if (part := extract_numbers(rows, self._selection, self._redactor)) is not None:
            yield part
        else:
            for batch in rows.to_batches(GROUP_RECORDS):
                yield extract(partial(_column, batch, self._redactor), self._selection, self._zone)
        if ends:
            yield Extract({}, ends=ends)

    def _ends(self, rows: pa.Table) -> dict[str, dict[str, Points]]:
        """The invalid readings that are null."""
        selection, ends = self._selection, defaultdict[str, dict[str, Points]](dict)
        if selection.time != RECORD_TIME or selection.by not in ("key", "none"):
            return ends
        for field in selection.fields:
            if (name := _column_for_path(rows.column_names, field)) is None or not rows[name].null_count:
                continue
            is_invalid = pc.or_(ends_all_signals(rows), has_invalid(rows, {name.lower()}))
            invalid = rows.select(["key", "time"]).filter(pc.and_(is_invalid, rows[name].is_null()))
            times_ms = defaultdict[str, list[int]](list)
            for key, time_ms in zip(
                invalid["key"].to_pylist(), invalid["time"].cast(pa.int64()).to_pylist(), strict=True
            ):
                times_ms[self._redactor.known(key or "") if selection.by == "key" else ""].append(time_ms)
            for series, times in times_ms.items():
                ends[series][field] = Points(array("q", sorted(times)), array("d", [nan]) * len(times))
        return ends


def _column_for_path(columns: Sequence[str], path: str) -> str | None:
    """The column that has the value at a path. Nested values are stored as JSON."""
    return max((name for name in columns if f"{path}.".startswith(f"value.{name}.")), key=len, default=None)


def _column(batch: pa.RecordBatch, redactor: Redactor, path: str) -> Sequence[Any]:
    """Parquet does not distinguish null from a missing field."""
    if path == RECORD_TIME:
        return list(batch["time"].cast(pa.int64()).to_pylist())
    if (name := path if path == "key" else _column_for_path(batch.schema.names, path)) is None:
        return [MISSING] * batch.num_rows
    values, rest = batch[name].to_pylist(), path[len(f"value.{name}.") :]
    if batch[name].type == pa.string():
        texts = {text: redactor.known(text) for text in set(values) - {None}}
        values = list(map(({text: decode_nested(safe) for text, safe in texts.items()} if rest else texts).get, values))
    return column_at([MISSING if value is None else value for value in values], rest)


def archive_samples(archive: ArchiveSnapshot, redactor: Redactor) -> tuple[str, ...]:
    """JSON values that show the fields of the newest file."""
    for newest in archive.candidates()[-1:]:
        with opened(archive.storage, newest) as reader:
            return _samples(reader, redactor)
    return ()


def _samples(file: pq.ParquetFile, redactor: Redactor) -> tuple[str, ...]:
    """The first rows, and one that reveals every numeric column."""
    fields = [field for field in file.schema_arrow if field.name not in ("key", "time", "headers")]
    tests = (pa.types.is_integer, pa.types.is_floating, pa.types.is_decimal, pa.types.is_boolean)
    rows: list[Any] = [{field.name: 0.5 for field in fields if any(test(field.type) for test in tests)}]
    if batch := next(file.iter_batches(SAMPLES, use_threads=False), None):
        rows += [{field.name: decode_nested(row[field.name]) for field in fields} for row in batch.to_pylist()]
    return tuple(redactor.known(_encode(row).decode()) for row in rows)
