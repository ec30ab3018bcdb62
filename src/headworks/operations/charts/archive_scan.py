"""Reads the points of a Parquet archive: only the selected columns, of the row groups that overlap the period."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import tzinfo
from fnmatch import fnmatchcase
from functools import partial
from typing import Any

import msgspec
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from headworks.errors import Corrupt
from headworks.foundation.redact import Redactor
from headworks.operations.archives import ParquetArchive
from headworks.operations.charts.extraction import MISSING, QUALITY, Extract, column_at, extract
from headworks.operations.charts.request import RECORD_TIME, Selection
from headworks.operations.charts.topic_scan import GROUP_RECORDS, SAMPLES, decode_document

_encode = msgspec.json.Encoder(decimal_format="number").encode


def scan(
    archive: ParquetArchive, selection: Selection, period: range, zone: tzinfo, redactor: Redactor
) -> Iterator[Extract]:
    """The newest file supplies the samples. Without fields, no other is read."""
    paths = (*selection.fields, selection.time, selection.by, QUALITY)
    for index, (_, name, content) in enumerate(archive.files(period, newest_first=True)):
        try:
            with pq.ParquetFile(pa.BufferReader(content) if isinstance(content, bytes) else content) as file:
                yield Extract({}, samples=() if index else _samples(file, redactor))
                if not selection.fields:
                    return
                columns = {
                    "key",
                    "time",
                    *filter(None, (_column_for_path(file.schema_arrow.names, path) for path in paths)),
                }
                groups = [group for group in range(file.num_row_groups) if _overlaps(file, group, period)]
                for batch in file.iter_batches(GROUP_RECORDS, groups, columns, use_threads=False) if groups else ():
                    rows = _filter_batch(batch, selection.key, period, redactor)
                    yield extract(partial(_column, rows, redactor), selection, zone)
        except (pa.ArrowException, OSError) as error:
            raise Corrupt(f"cannot read {name}: {error}", hint="restore the file, or move it away") from error


def _overlaps(file: pq.ParquetFile, group: int, period: range) -> bool:
    times = file.metadata.row_group(group).column(file.schema.names.index("time")).statistics
    return not (times and times.has_min_max and (times.max_raw < period.start or times.min_raw >= period.stop))


def _filter_batch(batch: pa.RecordBatch, pattern: str, period: range, redactor: Redactor) -> pa.RecordBatch:
    times = batch["time"].cast(pa.int64())
    batch = batch.filter(pc.and_(pc.greater_equal(times, period.start), pc.less(times, period.stop)))
    if not pattern:
        return batch
    keys = [key for key in batch["key"].unique().drop_null().to_pylist() if fnmatchcase(redactor.known(key), pattern)]
    return batch.filter(pc.is_in(batch["key"], pa.array(keys, pa.string())))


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
        values = list(
            map(({text: _decode_nested(safe) for text, safe in texts.items()} if rest else texts).get, values)
        )
    return column_at([MISSING if value is None else value for value in values], rest)


def _decode_nested(value: Any) -> Any:
    is_document = type(value) is str and value.startswith(("{", "["))
    return document if is_document and (document := decode_document(value.encode())) is not MISSING else value


def _samples(file: pq.ParquetFile, redactor: Redactor) -> tuple[str, ...]:
    """The first rows, and one that reveals every numeric column."""
    fields = [field for field in file.schema_arrow if field.name not in ("key", "time", "headers")]
    tests = (pa.types.is_integer, pa.types.is_floating, pa.types.is_decimal, pa.types.is_boolean)
    rows: list[Any] = [{field.name: 0.5 for field in fields if any(test(field.type) for test in tests)}]
    if batch := next(file.iter_batches(SAMPLES, use_threads=False), None):
        rows += [{field.name: _decode_nested(row[field.name]) for field in fields} for row in batch.to_pylist()]
    return tuple(redactor.known(_encode(row).decode()) for row in rows)
