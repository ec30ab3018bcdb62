"""The results for a batch that are the same for every rule. The first rule that needs one computes it."""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from hashlib import blake2b
from typing import NamedTuple, TypeVar, cast

from headworks.errors import Refused
from headworks.records.event_order import RETAINED, order_ms
from headworks.records.record_groups import grouped
from headworks.records.truncation import marker_indexes
from headworks.stage.alarms.plain_limits import GroupExtents
from headworks.streams.client.dead_letters import has_redriven
from headworks.streams.log.record_batch import Record

SUBJECT_PREFIX = b":"
_T = TypeVar("_T")


class Subjects(NamedTuple):
    """The subject of each record, and the subjects whose timestamps decrease within the batch."""

    keys: Sequence[bytes]
    short_keys: Sequence[bytes]
    disordered: set[bytes]

    @classmethod
    def of(cls, keys: Sequence[bytes], times_ms: Sequence[int]) -> Subjects:
        """`keys` begin with `SUBJECT_PREFIX`."""
        newest_ms, disordered = dict[bytes, int](), set[bytes]()
        for key, time_ms in zip(keys, times_ms, strict=True):
            if time_ms < newest_ms.get(key, 0):
                disordered.add(key)
            newest_ms[key] = time_ms
        return cls(keys, list(map(shortened, keys)), disordered)


class DecodedBatch(list[Record]):
    """Records that several threads read, and none may change."""

    def __init__(self, records: Sequence[Record]) -> None:
        super().__init__(records)
        self._lock = threading.RLock()
        self._results = dict[str, object]()

    def once(self, name: str, compute: Callable[[], _T]) -> _T:
        """The result of the first call with this name."""
        with self._lock:
            if name not in self._results:
                self._results[name] = compute()
            return cast(_T, self._results[name])

    @property
    def groups(self) -> list[GroupExtents]:
        """The decoded values, with their extents."""
        return self.once("groups", lambda: list(map(GroupExtents, grouped(self))))

    @property
    def times_ms(self) -> list[int]:
        """The times that order the records."""
        return self.once("times", lambda: list(map(order_ms, self)))

    @property
    def has_markers(self) -> bool:
        """Whether a record withdraws all earlier ones."""
        return self.once("markers", lambda: bool(marker_indexes(self)))

    @property
    def retained(self) -> list[int]:
        """The indexes of the messages that a broker has retained."""
        return self.once("retained", lambda: [number for number, item in enumerate(self) if RETAINED in item.headers])

    @property
    def has_redriven(self) -> bool:
        """Whether a record is a redriven dead letter, which may be meant for another reader."""
        return self.once("redriven", lambda: has_redriven(self))

    @property
    def subjects(self) -> Subjects:
        """For a rule without `by`."""
        return self.once("subjects", lambda: Subjects.of(list(map(subject_of, self)), self.times_ms))

    def converted(self, convert: Callable[[Record], Record]) -> DecodedBatch | None:
        """The records in the current schema of their topic; None if one cannot be converted."""

        def convert_all() -> DecodedBatch | None:
            with suppress(Refused):
                return DecodedBatch(list(map(convert, self)))
            return None

        return self.once("converted", convert_all)


def subject_of(record: Record) -> bytes:
    """The subject of a record, for a rule without `by`."""
    return SUBJECT_PREFIX + (record.key or b"")


def shortened(key: bytes) -> bytes:
    """At most 32 bytes, so that the timestamps of all keys fit into one record."""
    return key if len(key) <= 32 else blake2b(key, digest_size=16).digest()
