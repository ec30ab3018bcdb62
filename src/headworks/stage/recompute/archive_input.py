"""Reads the records of a topic back from its Parquet archive.

Each file stores the offsets that it ends at, so the topic continues exactly where the newest file ends.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Any

import msgspec
import pyarrow as pa
import pyarrow.parquet as pq

from headworks.errors import Refused
from headworks.model.field_types import TEXT, FieldType
from headworks.stage.archives.parquet import POSITIONS, file_prefix
from headworks.stage.archives.parquet_columns import field_type_of
from headworks.stage.recompute import archive_range
from headworks.stage.recompute.archive_range import file_number, row_groups, times_of, translated_errors
from headworks.stage.recompute.messages import Archive
from headworks.stage.recompute.ranges import TimeRange
from headworks.stage.recompute.topic_snapshot import Coverage, TopicSnapshot
from headworks.stage.transforms.transform import value_bytes
from headworks.streams.log.record_batch import Headers, Record
from headworks.streams.sql_statements import METADATA_COLUMNS
from headworks.streams.typed_records import (
    CACHED_HEADERS_MAX,
    binary_field,
    decode_exact,
    encode_exact,
    types_header,
)

_INFERRED = ("boolean", "int64", "float64", "text")  # a field of another type must have declared it
_FIELD_NAMES = {f"value_{name}": name for name in METADATA_COLUMNS}


class ArchiveInput:
    """The newest files of an archive that have neither a gap nor a replay between them."""

    def __init__(self, archive: Archive) -> None:
        self._directory, prefix = Path(archive.directory), file_prefix(archive.group)
        paths = archive_range.stage_files(self._directory, prefix)
        if not paths:
            raise self._refusal("it has no files")
        if any(path.name.rpartition("-")[0] != prefix for path in paths):
            raise self._refusal("it was recomputed or restored, or has several writers, so its order is unknown")
        self._paths = list[Path]()
        self._ends = dict[int, tuple[int, str]]()
        for path in paths:
            self._add(path)

    def _add(self, path: Path) -> None:
        with translated_errors(path):
            metadata = pq.read_metadata(path)
            ends = msgspec.json.decode((metadata.metadata or {})[POSITIONS], type=dict[int, tuple[int, str]])
        if not metadata.num_rows:
            raise self._refusal(f"the rows of {path.name} were removed")
        advance = sum(offset for offset, _ in ends.values()) - sum(offset for offset, _ in self._ends.values())
        if self._paths and (file_number(path) != file_number(self._paths[-1]) + 1 or advance < metadata.num_rows):
            self._paths.clear()
        self._paths.append(path)
        self._ends = ends

    def ends_in(self, topic: TopicSnapshot) -> dict[int, int]:
        """The offsets of the first records that are not archived yet."""
        if any(topic_id != topic.id for _, topic_id in self._ends.values()):
            raise self._refusal(f"its files are not from the current topic {topic.name}")
        offsets = dict.fromkeys(topic.starts, 0) | {number: offset for number, (offset, _) in self._ends.items()}
        if any(offsets[number] < start for number, start in topic.starts.items()):
            raise self._refusal(f"{topic.name} has deleted records that it does not have yet")
        return offsets

    def coverage(self) -> Coverage:
        """The time from which the archive has all records. A missing file may overlap with the next one."""
        first = archive_range.span_of(self._paths[0])
        is_whole = file_number(self._paths[0]) == 1
        return Coverage(first.start_ms, 0 if is_whole else first.end_ms, [])

    def read(self, period: TimeRange) -> Iterator[list[Record]]:
        """At least the records of a range, in the order in which they were archived."""
        for path in archive_range.overlapping(self._paths, period):
            with translated_errors(path):
                yield from map(_records, row_groups(path))

    def _refusal(self, reason: str) -> Refused:
        return Refused(f"cannot read the archive {self._directory}: {reason}", hint="omit --archive to read the topic")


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
