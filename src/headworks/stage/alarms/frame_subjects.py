"""The subject of each record of a frame: the key under which a rule keeps its state."""

from __future__ import annotations

from collections.abc import Sequence
from hashlib import blake2b
from typing import NamedTuple

from headworks.records.frames import Frame
from headworks.streams.log.record_batch import Record

SUBJECT_PREFIX = b":"
SHORT_BYTES_MAX = 32  # so that the timestamps of all keys fit into one record


class Subjects(NamedTuple):
    """The subject of each record, and the subjects whose timestamps decrease within the frame."""

    keys: Sequence[bytes]
    short_keys: Sequence[bytes]
    disordered: set[bytes]

    @classmethod
    def of(cls, keys: Sequence[bytes], times_ms: Sequence[int]) -> Subjects:
        """`keys` begin with `SUBJECT_PREFIX`."""
        newest_ms, disordered = dict[bytes, int](), set[bytes]()
        if len(set(keys)) < len(keys):
            for key, time_ms in zip(keys, times_ms, strict=True):
                if time_ms < newest_ms.get(key, 0):
                    disordered.add(key)
                newest_ms[key] = time_ms
        are_short = max(map(len, keys), default=0) <= SHORT_BYTES_MAX
        return cls(keys, keys if are_short else list(map(shortened, keys)), disordered)


def subjects_of(frame: Frame) -> Subjects:
    """For a rule without `by`."""
    return frame.once(
        "subjects", lambda: Subjects.of([SUBJECT_PREFIX + (key or b"") for key in frame.keys], frame.times_ms)
    )


def subject_of(record: Record) -> bytes:
    """The subject of a record, for a rule without `by`."""
    return SUBJECT_PREFIX + (record.key or b"")


def shortened(key: bytes) -> bytes:
    """At most `SHORT_BYTES_MAX` bytes."""
    return key if len(key) <= SHORT_BYTES_MAX else blake2b(key, digest_size=16).digest()
