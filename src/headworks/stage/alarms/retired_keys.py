"""Finds the subjects that a rule must forget when devices are retired. Pure. Read first: `alert_rule.py`."""

from collections.abc import Mapping

import msgspec

from headworks.stage.alarms.alarm_text import key_text
from headworks.stage.alarms.frame_subjects import SUBJECT_PREFIX
from headworks.stage.alarms.key_times import KeyTimes
from headworks.stage.alarms.subjects import KeySubject


def keys_to_retire(
    retired_at: Mapping[str, float],
    entries: Mapping[bytes, bytes],
    arrived_at: Mapping[bytes, float],
    times: KeyTimes,
    started_at: float,
) -> list[bytes]:
    """The subjects of devices, given by their keys or as alarms display them, that have no reading since then."""

    def last_arrival(key: bytes) -> float:
        """After a restart, only timestamps are known, and a device's clock may be ahead."""
        since_ms = msgspec.msgpack.decode(entries[key], type=KeySubject).since_ms if key in entries else 0
        newest_ms = max(since_ms, times.newest_ms(key))
        return arrived_at.get(key, min(newest_ms / 1000, started_at))

    subjects = [key for key in entries if key.startswith(SUBJECT_PREFIX)] if retired_at else []
    names = [(SUBJECT_PREFIX + name.encode(), name) for name in retired_at]
    names += [(key, name) for key in subjects if (name := key_text(key[1:])) in retired_at]
    return sorted({key for key, name in names if last_arrival(key) <= retired_at[name]})
