"""Reads the points of a topic. Chunks are cached by their content, so an update or a zoom decodes few records."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from datetime import tzinfo
from itertools import compress
from operator import itemgetter
from typing import Any

from headworks.foundation.redact import Redactor
from headworks.historian.charts.cache import ExtractCache
from headworks.historian.charts.extraction import QUALITY, Extract, extract
from headworks.historian.charts.request import RECORD_TIME, Selection
from headworks.history.series.documents import column_at, decode_documents
from headworks.history.series.points import DEFAULT_RULES, Rules
from headworks.history.series.record_points import is_void, node_of
from headworks.history.topic_chunks import Chunk, IsMissing, OffsetRanges, chunks_in
from headworks.model.signals.validity import declared_quality
from headworks.records.doubtful_readings import has_doubt, inherited_quality
from headworks.records.event_order import RETAINED
from headworks.records.record_fields import record_filter, redacted_record
from headworks.streams.client.interface import KafkaClient
from headworks.streams.log.record_batch import Fields, Record
lazy from headworks.history.snapshot import ArchiveSnapshot

GROUP_RECORDS = 4000  # decoded at once
SEARCHED_KEYS_MAX = 16  # each takes a pass over the bytes
_key, _value, _headers, _timestamp = map(itemgetter, range(4))
SAMPLES, SAMPLE_BYTES_MAX = 10, 16_384  # of each group


class TopicScanner:
    """Serves one request."""

    def __init__(
        self,
        selection: Selection,
        zone: tzinfo,
        redactor: Redactor,
        cache: ExtractCache,
        rules: Rules = DEFAULT_RULES,
    ) -> None:
        self._rules = rules
        self._filter = record_filter(selection.key, selection.where)
        self._selection, self._zone, self._redactor, self._cache = selection, zone, redactor, cache

    def scan(
        self, cluster: KafkaClient, ranges: OffsetRanges, period: range, is_missing: IsMissing | None = None
    ) -> Iterator[Extract]:
        """Yields at least once for each chunk."""
        for partition, offsets in ranges.items():
            for chunk in chunks_in(cluster, {partition: offsets}, is_missing):
                yield from self._extracts(chunk, partition[1], period) or [Extract({})]

    def scan_unarchived(self, cluster: KafkaClient, topic: str, archive: ArchiveSnapshot) -> Iterator[Extract]:
        """`scan` for the records that an archive lacks."""
        for part in archive.topic_parts(cluster, topic):
            yield from self.scan(cluster, *part)

    def _extracts(self, chunk: Chunk, partition: int, period: range) -> list[Extract]:
        """The series in a chunk, from the cache if possible: one extract for each group of records and each node."""
        cache_key = chunk.digest, partition, self._selection, hash(self._rules)
        cached = self._cache.get(cache_key, period)
        if cached is not None:
            return cached
        keys = [key.encode() for key in self._selection.exact_keys]
        searched_keys = keys if len(keys) <= SEARCHED_KEYS_MAX else ()
        extracts = list[Extract]()
        extreme_times = list[int]()  # the oldest and the newest of each group
        for group in chunk.groups(GROUP_RECORDS, searched_keys):
            times = list(map(_timestamp, group))
            oldest_ms, newest_ms = min(times), max(times)
            extreme_times += oldest_ms, newest_ms
            records = group
            if oldest_ms not in period or newest_ms not in period:
                records = [record for record in group if _timestamp(record) in period]
            selected = self._selected(records, partition, set(keys))
            if selected:
                for node, own in self._by_node(selected).items():
                    extracts.append(self._extract(own, self._selection)._replace(node=node))
        if chunk.is_cacheable:
            bounds = min(extreme_times, default=0), max(extreme_times, default=0)
            self._cache.put(cache_key, period, bounds, extracts)
        return extracts

    def _selected(self, records: Sequence[Fields], partition: int, keys: set[bytes]) -> Sequence[Fields]:
        """The records that have one of the keys, if there are any, and pass the filter. They are redacted."""
        if keys:
            records = list(compress(records, map(keys.__contains__, map(_key, records))))
        if self._selection.where or _has_secret(records, self._redactor):  # a filter must not reveal a secret either
            records = [redacted_record(Record(*record), self._redactor) for record in records]
        if self._filter is None:
            return records
        return [record for record in records if self._filter(partition, Record(*record))]

    def _by_node(self, records: Sequence[Fields]) -> Mapping[str, Sequence[Fields]]:
        if not self._rules.per_node:
            return {"": records}
        groups = defaultdict[str, list[Fields]](list)
        for record in records:
            groups[node_of(record)].append(record)
        return {node: own for node, own in groups.items() if self._selection.node in (None, node)}

    def _extract(self, records: Sequence[Fields], selection: Selection) -> Extract:
        """A retained MQTT message has no point, because its age is unknown."""
        samples = [value for value in map(_value, records[-SAMPLES:]) if value and len(value) <= SAMPLE_BYTES_MAX]
        if any(RETAINED in headers for headers in set(map(_headers, records))):
            records = [record for record in records if RETAINED not in _headers(record)]
        values = list(map(_value, records))
        documents = decode_documents(values)

        def column(path: str) -> Sequence[Any]:
            if path in ("key", RECORD_TIME):
                return list(map(_key if path == "key" else _timestamp, records))
            if path == QUALITY:
                return self._void(records, documents, values)
            return column_at(documents, path.partition(".")[2])

        texts = tuple(sample.decode(errors="replace") for sample in samples)
        return extract(column, selection, self._zone)._replace(samples=texts)

    def _void(self, records: Sequence[Fields], documents: Sequence[Any], values: Sequence[Any]) -> Sequence[Any]:
        """The column `QUALITY`."""
        is_inherited = any(map(inherited_quality, set(map(_headers, records))))
        if not is_inherited and not has_doubt(values):
            return ()
        declared = (declared_quality(document) if type(document) is dict else None for document in documents)
        pairs = zip(records, declared, strict=True)
        return ["bad" if is_void(record, quality, self._rules) else None for record, quality in pairs]


def _has_secret(records: Sequence[Fields], redactor: Redactor) -> bool:
    data = b"\0".join(filter(None, [*set(map(_key, records)), *map(_value, records)]))
    return redactor.known_bytes(data) != data
