"""The subject of each record of a frame: the key under which a rule keeps its state."""

from collections.abc import Sequence
from hashlib import blake2b
from itertools import compress, count
from typing import Any, NamedTuple

from headworks.records.frames import Frame
from headworks.streams.log.record_batch import Record
from headworks.streams.log.record_columns import picked

SUBJECT_PREFIX = b":"
SEARCHED_MAX = 2  # subjects; more are found faster in one pass
SHORT_BYTES_MAX = 32  # so that the timestamps of all keys fit into one record


class Subjects(NamedTuple):
    """The subject of each record, and the subjects whose timestamps decrease within the frame."""

    keys: Sequence[bytes]
    short_keys: Sequence[bytes]
    disordered: set[bytes]
    distinct: set[bytes]

    @classmethod
    def of(cls, keys: Sequence[bytes], times_ms: Sequence[int]) -> Subjects:
        """`keys` begin with `SUBJECT_PREFIX`."""
        newest_ms, disordered = dict[bytes, int](), set[bytes]()
        if len(distinct := set(keys)) < len(keys):
            for key, time_ms in zip(keys, times_ms, strict=True):
                if time_ms < newest_ms.get(key, 0):
                    disordered.add(key)
                newest_ms[key] = time_ms
        are_short = max(map(len, keys), default=0) <= SHORT_BYTES_MAX
        return cls(keys, keys if are_short else list(map(shortened, keys)), disordered, distinct)

    def indexes_of(self, subjects: set[bytes], start: int = 0) -> list[int]:
        """The records of these subjects from `start` on, in order."""
        if not (present := subjects & self.distinct):
            return []
        if len(present) <= SEARCHED_MAX and len(self.distinct) == len(self.keys):
            return sorted(index for index in map(self.keys.index, present) if index >= start)
        return list(compress(count(start), map(present.__contains__, self.keys[start:])))


class TimedRecords(NamedTuple):
    """The records whose timestamps a rule notes. `newest_ms` has the last timestamp of each short key."""

    keys: Sequence[bytes]
    short_keys: Sequence[bytes]
    times_ms: Sequence[int]
    newest_ms: dict[bytes, int]
    min_ms: int
    max_ms: int

    @classmethod
    def of(cls, keys: Sequence[bytes], short_keys: Sequence[bytes], times_ms: Sequence[int]) -> TimedRecords:
        """For at least one record."""
        newest_ms = dict(zip(short_keys, times_ms, strict=True))
        return cls(keys, short_keys, times_ms, newest_ms, min(times_ms), max(times_ms))


def timed_records(frame: Frame, subjects: Subjects, mask: bytearray) -> TimedRecords | None:
    """The records that a mask selects, if any. Rules on the fields of the same devices share the result."""
    if (start := mask.find(1)) < 0:
        return None
    end = mask.rfind(1) + 1

    def select() -> TimedRecords:
        columns: list[Sequence[Any]] = [subjects.keys, subjects.short_keys, frame.times_ms]
        columns = [column[start:end] for column in columns]
        if 0 in (inner := mask[start:end]):
            columns = [list(compress(column, inner)) for column in columns]
        return TimedRecords.of(*columns)

    return frame.once(("timed", bytes(mask)), select) if subjects is subjects_of(frame) else select()


def subjects_of(frame: Frame) -> Subjects:
    """For a rule without `by`."""
    return frame.once(
        "subjects", lambda: Subjects.of([SUBJECT_PREFIX + (key or b"") for key in frame.keys], frame.times_ms)
    )


def part_of(frame: Frame, indexes: Sequence[int]) -> Frame:
    """`Frame.part`, which also shares the subjects."""
    part, subjects = frame.part(indexes), subjects_of(frame)
    part.once("subjects", lambda: Subjects.of(picked(subjects.keys, indexes), part.times_ms))
    return part


def subject_of(record: Record) -> bytes:
    """The subject of a record, for a rule without `by`."""
    return SUBJECT_PREFIX + (record.key or b"")


def shortened(key: bytes) -> bytes:
    """At most `SHORT_BYTES_MAX` bytes."""
    return key if len(key) <= SHORT_BYTES_MAX else blake2b(key, digest_size=16).digest()
