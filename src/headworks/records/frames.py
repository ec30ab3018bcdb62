"""A frame is a run of records together with its columns, each of which is computed once for all of its readers.

It is a list, so code that needs rows, such as a plugin or a dead letter, takes it like any other batch.

Read next: `record_groups.py`, for the columns of the fields.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from itertools import count, repeat
from operator import itemgetter
from typing import TypeVar, cast

from headworks.errors import Refused
from headworks.records.event_order import ORDER_HEADER, RETAINED, order_ms
from headworks.records.record_groups import RecordGroup, grouped
from headworks.records.truncation import marker_indexes
from headworks.streams.client.dead_letters import REDRIVEN
from headworks.streams.log.record_batch import Headers, Record

_T = TypeVar("_T")


class Frame(list[Record]):
    """Several threads may read it, and none may change it or its columns."""

    def __init__(self, records: Iterable[Record] = ()) -> None:
        super().__init__(records)
        self._lock = threading.RLock()
        self._results = dict[str, object]()

    @classmethod
    def of(cls, records: Sequence[Record]) -> Frame:
        """The records themselves, if they are a frame already."""
        return records if isinstance(records, Frame) else cls(records)

    @classmethod
    def from_columns(
        cls,
        keys: list[bytes | None],
        values: list[bytes | None],
        headers: Iterable[Headers],
        timestamps_ms: list[int],
        first_offset: int | None = None,
    ) -> Frame:
        """Without `first_offset`, the records have no offsets."""
        offsets = repeat(-1) if first_offset is None else count(first_offset)
        rows = zip(keys, values, headers, timestamps_ms, offsets, strict=False)
        frame = cls(map(tuple.__new__, repeat(Record), rows))
        frame._results.update(keys=keys, values=values, timestamps=timestamps_ms)
        return frame

    def numbered(self, first_offset: int) -> Frame:
        """The same records with consecutive offsets."""
        return Frame.from_columns(self.keys, self.values, map(itemgetter(2), self), self.timestamps_ms, first_offset)

    def once(self, name: str, compute: Callable[[], _T]) -> _T:
        """The result of the first call with this name."""
        if name not in self._results:
            with self._lock:
                if name not in self._results:
                    self._results[name] = compute()
        return cast(_T, self._results[name])

    @property
    def keys(self) -> list[bytes | None]:
        return self.once("keys", lambda: list(map(itemgetter(0), self)))

    @property
    def values(self) -> list[bytes | None]:
        return self.once("values", lambda: list(map(itemgetter(1), self)))

    @property
    def timestamps_ms(self) -> list[int]:
        return self.once("timestamps", lambda: list(map(itemgetter(3), self)))

    @property
    def distinct_headers(self) -> set[Headers]:
        """Usually only one for each source."""
        return self.once("headers", lambda: set(map(itemgetter(2), self)))

    @property
    def header_names(self) -> set[str]:
        """Those that occur in any record."""
        return self.once("header names", lambda: {name for headers in self.distinct_headers for name, _ in headers})

    @property
    def groups(self) -> list[RecordGroup]:
        """The decoded values."""
        return self.once("groups", lambda: grouped(self))

    @property
    def times_ms(self) -> list[int]:
        """The times that order the records of each key."""
        if ORDER_HEADER not in self.header_names:
            return self.timestamps_ms
        return self.once("times", lambda: list(map(order_ms, self)))

    @property
    def has_markers(self) -> bool:
        """Whether a record withdraws all earlier ones."""
        return self.once("markers", lambda: None in self.values and bool(marker_indexes(self)))

    @property
    def retained(self) -> list[int]:
        """The indexes of the messages that a broker has retained."""
        if RETAINED[0] not in self.header_names:
            return []
        return self.once("retained", lambda: [number for number, item in enumerate(self) if RETAINED in item.headers])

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
    return sum(map(len, filter(None, map(itemgetter(1), records))))
