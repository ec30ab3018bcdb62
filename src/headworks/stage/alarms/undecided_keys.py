"""Names the keys that a rule cannot judge, because their records have a reading but lack its limit.

A record without the reading, such as a failed poll, is no evidence either way. Times are on the rule's clock.
"""

import heapq
import zlib
from collections.abc import Sequence

from headworks.stage.alarms.alarm_text import key_text
from headworks.stage.alarms.measurements import Measurements
from headworks.stage.alarms.verdicts import UNDECIDED, VERDICTS, BatchVerdicts
from headworks.streams.log.record_batch import Record

KEYS_MAX = 20_000
NAMED_MAX = 10  # for each set of missing fields
GROUPS_MAX = 3
CHECKSUMS_MAX = 200
RECHECK_S = 10.0
EXPIRY_S = 86400.0


class UndecidedKeys:
    """One thread observes, and any may read `warning` and `checksums`."""

    def __init__(self, measurements: Measurements) -> None:
        self._measurements = measurements
        self.checked_at = dict[bytes, float]()  # the keys whose verdict was null
        self._missing = dict[bytes, tuple[str, ...]]()
        self.warning = ""
        self.checksums: tuple[int, ...] = ()  # of the keys and their missing fields, which may contain secrets

    def observe(self, key: bytes, record: Record, violates: int | None, now: float) -> None:
        """Note the result of `when` for the newest record of a key."""
        if violates == 0:
            self.forget(key)
        elif violates is None and self._is_due(key, now):
            self.checked_at[key] = now
            if missing := self._measurements.missing_limits(record):
                self._missing[key] = tuple(missing)

    def revise(self, key: bytes, record: Record, violates: int | None, now: float) -> None:
        """`observe` again, after held fields have completed the record."""
        self.forget(key)
        self.observe(key, record, violates, now)

    def _is_due(self, key: bytes, now: float) -> bool:
        if key in self.checked_at:
            return now - self.checked_at[key] >= RECHECK_S
        return self._measurements.has_limit_fields and len(self.checked_at) < KEYS_MAX

    def observe_batch(self, verdicts: BatchVerdicts, records: Sequence[Record], now: float) -> None:
        """`observe` for the newest record of each key."""
        if self.checked_at or verdicts.indexes(*UNDECIDED):
            newest = dict(zip(verdicts.subjects.keys, range(len(records)), strict=True))
            for key, number in newest.items():
                if verdict := VERDICTS.get(verdicts.codes[number]):
                    self.observe(key, records[number], verdict.violates, now)

    def forget(self, key: bytes) -> None:
        """The key has a verdict, or was retired."""
        self.checked_at.pop(key, None)
        self._missing.pop(key, None)

    def update_warning(self, now: float) -> None:
        """Describe the keys that have reported recently."""
        for key in [key for key, at in self.checked_at.items() if now - at > EXPIRY_S]:
            self.forget(key)
        groups = dict[tuple[str, ...], list[bytes]]()
        for key, fields in self._missing.items():
            groups.setdefault(fields, []).append(key)
        pairs = (key + b"\0" + field.encode() for key, fields in self._missing.items() for field in fields)
        self.checksums = tuple(heapq.nsmallest(CHECKSUMS_MAX, map(zlib.crc32, pairs)))  # before the warning
        worst_first = sorted(groups, key=lambda fields: (-len(fields), fields))[:GROUPS_MAX]
        self.warning = "; ".join(_describe(fields, sorted(groups[fields])) for fields in worst_first)


def _describe(fields: tuple[str, ...], keys: list[bytes]) -> str:
    names = ", ".join(key_text(key[1:]) or "records without a key" for key in keys[:NAMED_MAX])
    if len(keys) > NAMED_MAX:
        names += f" and {len(keys) - NAMED_MAX:,} more"
    limits = " and ".join(f"`{field}`" for field in fields)
    verb = "is" if len(fields) == 1 else "are"
    return f"the rule cannot check {names} against {limits}, which {verb} missing or invalid"
