"""Reads the points of a topic. Chunks are cached by their content, so an update or a zoom decodes few records."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import tzinfo
from operator import itemgetter
from typing import Any, NamedTuple

import msgspec

from headworks.client import Client
from headworks.foundation.redact import Redactor
from headworks.operations.charts.extraction import MISSING, Extract, column_at, extract
from headworks.operations.charts.request import RECORD_TIME, ChartRequest, Selection
from headworks.operations.topics.chunks import Chunk, chunks_of
from headworks.operations.topics.connection import connected
from headworks.operations.topics.records import partitions_of
from headworks.streams.log.record_batch import Fields, Record
from headworks.streams.record_fields import record_filter, redacted_record
from headworks.streams.typed_records import decode_fields

CACHE_BYTES_MAX, POINT_BYTES, OVERHEAD_BYTES = 64 << 20, 16, 500
GROUP_RECORDS = 4000  # decoded at once
_key, _value, _timestamp = itemgetter(0), itemgetter(1), itemgetter(3)
SAMPLES, SAMPLE_BYTES_MAX = 10, 16_384  # of each group
_decode = msgspec.json.Decoder().decode


class _Entry(NamedTuple):
    oldest_ms: int
    newest_ms: int
    extracts: list[Extract] | None  # None if the period did not contain the whole chunk
    size_bytes: int


class TopicScanner:
    """Serves all requests of the process."""

    def __init__(self, client: Client, zone: tzinfo) -> None:
        self._client, self._zone = client, zone
        self._cache: dict[tuple[bytes, int, Selection], _Entry] = {}  # least recently used first
        self._cached_bytes = 0

    def scan(self, request: ChartRequest, period: range, redactor: Redactor) -> Iterator[Extract]:
        """Yields at least once for each chunk."""
        with connected(self._client) as (cluster, _):
            numbers = [number for _, number in partitions_of(cluster, request.topic)]
            for number in (number for number in numbers if request.partition in (None, number)):
                for chunk in chunks_of(cluster, request.topic, period.start, only=number):
                    extracts = self._extracts(chunk, number, request.selection, period, redactor=redactor)
                    yield from extracts or [Extract({})]

    def _extracts(
        self, chunk: Chunk, partition: int, selection: Selection, period: range, *, redactor: Redactor
    ) -> list[Extract]:
        key = chunk.digest, partition, selection
        if entry := self._cache.get(key):
            self._store(key, entry)
            if entry.newest_ms < period.start or entry.oldest_ms >= period.stop:
                return []
            if entry.extracts is not None and entry.oldest_ms in period and entry.newest_ms in period:
                return entry.extracts
        extracts, bounds, test = [], list[int](), record_filter(selection.key, selection.where)
        for group in chunk.groups(GROUP_RECORDS):
            records, times = group, list(map(_timestamp, group))
            bounds += min(times), max(times)
            if bounds[-2] not in period or bounds[-1] not in period:
                records = [record for record in records if _timestamp(record) in period]
            if selection.where or _has_secret(records, redactor):  # a filter must not reveal a secret either
                records = [redacted_record(Record(*record), redactor) for record in records]
            if records := [record for record in records if test(partition, Record(*record))] if test else records:
                extracts.append(self._extract(records, selection))
        kept = extracts if all(bound in period for bound in bounds) else None
        size_bytes = OVERHEAD_BYTES + sum(map(_size_bytes, kept or ()))
        self._store(key, _Entry(min(bounds, default=0), max(bounds, default=0), kept, size_bytes))
        return extracts

    def _extract(self, records: Sequence[Fields], selection: Selection) -> Extract:
        values = list(map(_value, records))
        try:
            documents = list(map(_decode, values))
        except (ValueError, TypeError, RecursionError):
            documents = list(map(decode_document, values))

        def column(path: str) -> Sequence[Any]:
            if path in ("key", RECORD_TIME):
                return list(map(_key if path == "key" else _timestamp, records))
            return column_at(documents, path.partition(".")[2])

        samples = [value for value in values[-SAMPLES:] if value and len(value) <= SAMPLE_BYTES_MAX]
        texts = tuple(sample.decode(errors="replace") for sample in samples)
        return extract(column, selection, self._zone)._replace(samples=texts)

    def _store(self, key: tuple[bytes, int, Selection], entry: _Entry) -> None:
        if previous := self._cache.pop(key, None):
            self._cached_bytes -= previous.size_bytes
        self._cache[key] = entry
        self._cached_bytes += entry.size_bytes
        while self._cached_bytes > CACHE_BYTES_MAX:
            self._cached_bytes -= self._cache.pop(next(iter(self._cache))).size_bytes


def decode_document(value: bytes | None) -> Any:
    """Any JSON value, or MISSING."""
    with suppress(ValueError, RecursionError):
        return _decode(value or b"")
    return decode_fields(value) or MISSING


def _has_secret(records: Sequence[Fields], redactor: Redactor) -> bool:
    data = b"\0".join(filter(None, [*set(map(_key, records)), *map(_value, records)]))
    return redactor.known_bytes(data) != data


def _size_bytes(part: Extract) -> int:
    lengths = [len(points.values) for fields in part.series.values() for points in fields.values()]
    return POINT_BYTES * sum(lengths) + OVERHEAD_BYTES * len(lengths) + sum(map(len, part.samples))
