"""Reads the records of a topic back from its Parquet archive.

Each file stores the offsets that it ends at, so the topic continues exactly where the newest file ends. Merged
days precede the original files, and are sorted by time again.
"""

from __future__ import annotations

import heapq
import json
import os
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from itertools import groupby, islice
from operator import attrgetter
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from headworks.errors import Conflict, Refused
from headworks.history.files.external_sort import sorted_tables
from headworks.history.files.file_names import stage_names
from headworks.history.files.lineage import lineage_path, read_lineage
from headworks.history.files.origin import NO_TOPIC
from headworks.history.files.original_files import file_prefix
from headworks.history.files.parquet_columns import field_type_of
from headworks.history.files.rewrite import Rewrite
from headworks.model.field_types import TEXT, FieldType
from headworks.records.sql.statements import METADATA_COLUMNS
from headworks.records.typed_records import (
    CACHED_HEADERS_MAX,
    binary_field,
    decode_exact,
    encode_exact,
    types_header,
)
from headworks.stage.recompute import archive_range
from headworks.stage.recompute.archive_range import (
    file_number,
    reading,
    row_groups,
    span_of,
    times_of,
    translated_errors,
)
from headworks.stage.recompute.messages import OVERTAKEN, Archive
from headworks.stage.recompute.ranges import TimeRange
from headworks.stage.recompute.spool import CHUNK_RECORDS
from headworks.stage.recompute.topic_snapshot import Coverage, TopicSnapshot
from headworks.stage.transforms.transform import value_bytes
from headworks.streams.log.record_batch import Headers, Record

_INFERRED = ("boolean", "int64", "float64", "text")  # a field of another type must have declared it
_FIELD_NAMES = {f"value_{name}": name for name in METADATA_COLUMNS}


class ArchiveInput:
    """The newest files of an archive that have neither a gap nor a replay between them."""

    def __init__(self, archive: Archive) -> None:
        self._directory, self._prefix = Path(archive.directory), file_prefix(archive.group)
        self._load()

    def _load(self) -> None:
        with reading(self._directory):
            names = stage_names(self._prefix, os.listdir(self._directory))
            if not names:
                raise self._refusal("it has no files")
            if any(name.writer for name in names):
                raise self._refusal("it was recomputed or restored, or has several writers, so its order is unknown")
            if Rewrite(self._directory, self._prefix).is_incomplete:
                raise self._refusal("a merge or recompute of it was interrupted")
            self._lineage = read_lineage(lineage_path(self._directory, self._prefix))
            self._lineage.note_missing({name.text for name in names})
            self._merged = {
                self._directory / name.text: name.day for name in names if name.text in self._lineage.merged
            }
            self._paths, self._complete_from_ms = list[Path](), self._lineage.complete_from_ms
            for name in names:
                if name.is_original:
                    self._add(self._directory / name.text)
            if not (first := [*self._merged, *self._paths]):
                raise self._refusal("it has only merged files of unknown origin")
            self._oldest_ms = min(span_of(path).start_ms for path in first[: len(self._merged) + 1])

    def _add(self, path: Path) -> None:
        """A missing file may overlap with the next one."""
        with translated_errors(path):
            footer = pq.read_metadata(path)
            follows = self._lineage.add(file_number(path), footer, 0)
        if not footer.num_rows:
            raise self._refusal(f"the rows of {path.name} were removed")
        if not follows:
            self._merged.clear()
            self._paths.clear()
            self._complete_from_ms = span_of(path).end_ms
        self._paths.append(path)

    def _has_changed(self) -> bool:
        return not all(path.exists() for path in (*self._merged, *self._paths))

    def ends_in(self, topic: TopicSnapshot) -> dict[int, int]:
        """The offsets of the first records that are not archived yet."""
        ends = self._lineage.ends
        if any(topic_id != topic.id for _, topic_id in ends.values()):
            raise self._refusal(f"its files are not from the current topic {topic.name}")
        if self._lineage.origin == NO_TOPIC:
            raise self._refusal("its newest file was written while the stage changed the records")
        offsets = dict.fromkeys(topic.starts, 0) | {number: offset for number, (offset, _) in ends.items()}
        if any(offsets[number] < start for number, start in topic.starts.items()):
            raise self._refusal(f"{topic.name} has deleted records that it does not have yet")
        return offsets

    def coverage(self) -> Coverage:
        """The time from which the archive has all records."""
        if self._has_changed():
            self._load()
        return Coverage(self._oldest_ms, self._complete_from_ms, [])

    def read(self, period: TimeRange) -> Iterator[list[Record]]:
        """At least the records of a range: merged days by time, and the others in the order of their arrival."""
        with reading(self._directory):
            if self._has_changed():
                message = f"cannot read the archive {self._directory}: its files have just been merged or deleted"
                raise Conflict(message, hint="try again", code=OVERTAKEN)
            usable = period._replace(start_ms=max(period.start_ms, self._complete_from_ms))
            for _, day in groupby(archive_range.overlapping(list(self._merged), usable), self._merged.get):
                runs = [_by_time(list(paths), usable) for _, paths in groupby(day, pq.read_schema)]
                records = heapq.merge(*runs, key=attrgetter("timestamp_ms"))
                while chunk := list(islice(records, CHUNK_RECORDS)):
                    yield chunk
            for path in archive_range.overlapping(self._paths, period):
                with translated_errors(path):
                    yield from map(_records, row_groups(path))

    def _refusal(self, reason: str) -> Refused:
        return Refused(f"cannot read the archive {self._directory}: {reason}", hint="omit --archive to read the topic")


def _by_time(paths: list[Path], period: TimeRange) -> Iterator[Record]:
    """The records of a range in merged files that have the same columns."""

    def select(table: pa.Table) -> pa.Table:
        times = table["time"].cast(pa.int64())
        is_selected = pc.and_(pc.greater_equal(times, period.start_ms), pc.less(times, period.end_ms))
        return table.set_column(1, "time", times).filter(is_selected)

    for table in sorted_tables((select(group) for path in paths for group in row_groups(path)), ["time"], None):
        for start in range(0, len(table), CHUNK_RECORDS):
            yield from _records(table.slice(start, CHUNK_RECORDS))


def _records(table: pa.Table) -> list[Record]:
    columns, declared = dict[str, list[Any]](), dict[str, FieldType]()
    for field in table.schema:
        if field.name not in METADATA_COLUMNS:
            name, field_type = _FIELD_NAMES.get(field.name, field.name), field_type_of(field.type)
            columns[name] = _values(table[field.name].to_pylist(), field_type)
            if field_type.is_array or field_type.kind not in _INFERRED:
                declared[name] = field_type
    types, blanks = types_header(declared), [None] * len(table)
    headers = table["headers"].to_pylist() if "headers" in table.column_names else blanks
    rows = zip(table["key"].to_pylist(), times_of(table), headers, *columns.values(), strict=True)
    return [
        Record(
            None if key is None else key.encode(),
            encode_exact(dict(zip(columns, values, strict=True))),
            _headers(text) + types,
            time_ms,
        )
        for key, time_ms, text, *values in rows
    ]


def _values(values: list[Any], field_type: FieldType) -> list[Any]:
    if field_type == TEXT:
        return [_document(text) if text and text[0] in "{[" else text for text in values]
    return list(map(_binary, values)) if field_type.kind == "bytes" else values


def _binary(value: Any) -> Any:
    if isinstance(value, list):
        return list(map(_binary, value))
    return None if value is None else binary_field(value)


def _document(text: str) -> Any:
    """Objects and arrays are archived as compact JSON."""
    with suppress(ValueError, ArithmeticError, RecursionError):
        if encode_exact(document := decode_exact(text)).decode() == text:
            return document
    return text


@lru_cache(maxsize=CACHED_HEADERS_MAX)
def _headers(text: str | None) -> Headers:

    headers = json.loads(text or "{}").items()
    return tuple((name, value_bytes(value)) for name, value in headers)
