"""Warns of keys whose records are all late, as after a device's clock was set back. A burst of late ones is normal."""

import time
from collections.abc import Iterator

from headworks.model.signals.device_values import example
from headworks.stage.notices import Notices
from headworks.stage.signals.clock_offsets import ClockOffsets

TOLERATED_S = 300.0
KEYS_MAX = 1000


class LateKeys:
    """The keys whose last record was late."""

    def __init__(self, notices: Notices) -> None:
        self._notices = notices
        self._since = dict[bytes, float]()

    def __iter__(self) -> Iterator[bytes]:
        return iter(self._since)

    def observe(self, key: bytes, *, is_late: bool) -> None:
        """Note a record of a key."""
        if not is_late:
            self._since.pop(key, None)
            return
        now = time.monotonic()
        if now - self._since.setdefault(key, now) > TOLERATED_S:
            name = example(key.decode(errors="replace"))
            self._notices.add("late", f"all recent records of the key {name} were skipped as late; check its clock")
        if len(self._since) > KEYS_MAX:
            del self._since[next(iter(self._since))]


class ClocksSetBack:
    """The keys whose clock a rule has followed into the past, until their timestamps are current again."""

    def __init__(self) -> None:
        self._keys = dict[bytes, None]()
        self._offsets = ClockOffsets(0.0)

    def __iter__(self) -> Iterator[bytes]:
        return iter(self._keys)

    def __str__(self) -> str:
        return str(self._offsets)

    def add(self, key: bytes, time_ms: int, age_s: float) -> None:
        """Note the latest timestamp of such a key, which arrived `age_s` ago."""
        self._keys[key] = None
        self.observe(key, time_ms, age_s)
        if len(self._keys) > KEYS_MAX:
            del self._keys[next(iter(self._keys))]

    def observe(self, key: bytes, time_ms: int, age_s: float = 0.0) -> None:
        """Note a record of any key."""
        if key in self._keys:
            name = key.decode(errors="replace")
            self._offsets.observe(name, time_ms, round((time.time() - age_s) * 1000))
            if name not in self._offsets:
                del self._keys[key]
