"""A frame is a run of records together with its columns, each of which is computed once for all of its readers.

It is a sequence, so code that needs rows, such as a plugin or a dead letter, takes it like any other batch.

Read next: `record_groups.py`, for the columns of the fields.
"""

import threading
from collections.abc import Callable, Hashable, Iterable, Sequence
from contextlib import suppress
from itertools import groupby
from operator import itemgetter
from typing import cast

from headworks.errors import Refused
from headworks.records.event_order import ORDER_HEADER, RETAINED, order_ms
from headworks.records.record_groups import GroupLocations, RecordGroup, grouped
from headworks.records.truncation import TRUNCATE, marker_indexes
from headworks.streams.client.dead_letters import REDRIVEN
from headworks.streams.client.handover import handover
from headworks.streams.client.interface import RecordBatch, StoredBatch
from headworks.streams.log.record_batch import Columns, Headers, Record, unpack_columns
from headworks.streams.log.record_columns import RecordColumns, picked


class Frame(RecordColumns):
    """Several threads may read it, and none may change it or its columns."""

    def __init__(self, records: Iterable[Record] = ()) -> None:
        super().__init__(records)
        self._lock = threading.RLock()
        self._results = dict[Hashable, object]()

    @classmethod
    def from_fields(
        cls, keys: list[bytes | None], values: list[bytes | None], headers: list[Headers], timestamps_ms: list[int]
    ) -> Frame:
        """Records that have no offsets yet."""
        return cls.from_columns(Columns(keys, values, headers, timestamps_ms, [-1] * len(keys)))

    @classmethod
    def decoded(cls, batches: Sequence[RecordBatch]) -> Frame:
        """The records of fetched batches."""
        stored = [batch for batch in batches if isinstance(batch, StoredBatch)]
        if len(stored) < len(batches):
            return cls.joined([batch.records for batch in batches])
        parts = list[Columns]()
        handed = [(batch.data, handover.columns_of(batch.header, batch.data)) for batch in stored if batch.counts]
        for is_missing, run in groupby(handed, lambda item: item[1] is None):
            if is_missing:
                parts.append(unpack_columns(data for data, _ in run))
            else:
                parts += (columns for _, columns in run if columns is not None)
        whole = parts[0] if parts else Columns([], [], [], [], [])
        for part in parts[1:]:
            for column, added in zip(whole, part, strict=True):
                column.extend(added)  # type: ignore[attr-defined]
        return cls.from_columns(whole)

    def part(self, indexes: Sequence[int]) -> Frame:
        """The records at ascending indexes, which are not decoded again. The part does not refer to the frame."""
        columns = self.columns
        locations = self.once("locations", lambda: GroupLocations(self.groups, len(self)))
        part = Frame._derived(len(indexes), lambda field: picked(columns[field], indexes))
        part._results["groups"] = locations.groups_of(indexes)
        if len(self.distinct_headers) == 1 and indexes:
            part._results["headers"] = self.distinct_headers
        return part

    def once[T](self, name: Hashable, compute: Callable[[], T]) -> T:
        """The result of the first call with this name."""
        if name not in self._results:
            with self._lock:
                if name not in self._results:
                    self._results[name] = compute()
        return cast(T, self._results[name])

    @property
    def distinct_headers(self) -> set[Headers]:
        """Usually only one for each source."""
        return self.once("headers", lambda: {headers for headers, _ in groupby(self.headers)})

    @property
    def header_names(self) -> set[str]:
        """Those that occur in any record."""
        return self.once("header names", lambda: {name for headers in self.distinct_headers for name, _ in headers})

    @property
    def groups(self) -> list[RecordGroup]:
        """The decoded values. They do not refer to the frame, because a cycle would keep it until a collection."""
        return self.once("groups", lambda: grouped(RecordColumns.from_columns(self.columns)))

    @property
    def times_ms(self) -> list[int]:
        """The times that order the records of each key."""
        if ORDER_HEADER not in self.header_names:
            return self.timestamps_ms
        return self.once("times", lambda: list(map(order_ms, self)))

    @property
    def has_markers(self) -> bool:
        """Whether a record withdraws all earlier ones."""
        return TRUNCATE in self.header_names and self.once("markers", lambda: bool(marker_indexes(self)))

    @property
    def retained(self) -> list[int]:
        """The indexes of the messages that a broker has retained."""
        if RETAINED[0] not in self.header_names:
            return []
        return self.once("retained", lambda: [number for number, own in enumerate(self.headers) if RETAINED in own])

    @property
    def has_redriven(self) -> bool:
        """Whether a record is a redriven dead letter, which may be meant for another reader."""
        return self.once("redriven", lambda: any(name.startswith(REDRIVEN) for name in self.header_names))

    def converted(self, convert: Callable[[Record], Record]) -> Frame | None:
        """The records in the current schema of their topic; None if one cannot be converted."""

        def convert_all() -> Frame | None:
            with suppress(Refused):
                return Frame(map(convert, self))
            return None

        return self.once("converted", convert_all)


def value_bytes(records: Iterable[Record]) -> int:
    """The total size of the values."""
    values = records.values if isinstance(records, RecordColumns) else map(itemgetter(1), records)
    return sum(map(len, filter(None, values)))
