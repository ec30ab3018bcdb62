"""Keeps the points of recently read chunks and files, so that an update or a zoom decodes few records."""

from collections.abc import Hashable
from typing import NamedTuple

from headworks.historian.charts.extraction import Extract

CACHE_BYTES_MAX, POINT_BYTES, OVERHEAD_BYTES = 64 << 20, 16, 500


class _Entry(NamedTuple):
    oldest_ms: int
    newest_ms: int
    extracts: list[Extract] | None  # None if the period did not contain all records
    size_bytes: int


class ExtractCache:
    """A key must identify both the records and the selection."""

    def __init__(self) -> None:
        self._entries: dict[Hashable, _Entry] = {}  # least recently used first
        self._size_bytes = 0

    def get(self, key: Hashable, period: range) -> list[Extract] | None:
        """The points in a period, if they are known."""
        if (entry := self._entries.get(key)) is None:
            return None
        self._store(key, entry)
        if entry.newest_ms < period.start or entry.oldest_ms >= period.stop:
            return []
        return entry.extracts if entry.oldest_ms in period and entry.newest_ms in period else None

    def put(self, key: Hashable, period: range, bounds: tuple[int, int], extracts: list[Extract]) -> None:
        """`bounds`: the oldest and the newest timestamp, including the records outside the period."""
        kept = extracts if all(bound in period for bound in bounds) else None
        self._store(key, _Entry(*bounds, kept, OVERHEAD_BYTES + sum(map(_size_bytes, kept or ()))))

    def _store(self, key: Hashable, entry: _Entry) -> None:
        if previous := self._entries.pop(key, None):
            self._size_bytes -= previous.size_bytes
        self._entries[key] = entry
        self._size_bytes += entry.size_bytes
        while self._size_bytes > CACHE_BYTES_MAX:
            self._size_bytes -= self._entries.pop(next(iter(self._entries))).size_bytes


def _size_bytes(part: Extract) -> int:
    lengths = [
        len(points.values) for fields in (*part.series.values(), *part.ends.values()) for points in fields.values()
    ]
    return POINT_BYTES * sum(lengths) + OVERHEAD_BYTES * len(lengths) + sum(map(len, part.samples))
