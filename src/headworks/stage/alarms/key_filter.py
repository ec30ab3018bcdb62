"""Applies the `key` pattern of a rule, and warns if it is probably wrong."""

from fnmatch import fnmatchcase
from itertools import repeat

from headworks.records.frames import Frame
from headworks.stage.alarms.alarm_text import key_text
from headworks.stage.alarms.frame_subjects import subjects_of
from headworks.stage.alarms.subjects import TIMED_KEYS_MAX, Timers
from headworks.stage.notices import LASTS_S, Notices
from headworks.streams.log.record_batch import Record

UNMATCHED_S = 60.0  # a pattern is reported once other keys have been arriving for this long
_UNKNOWN = 2  # in a mask


class KeyFilter:
    """An empty pattern matches every key. The first match sets `has_matched` in the rule's timers."""

    def __init__(self, pattern: str, notices: Notices) -> None:
        self._pattern, self._notices = pattern, notices
        self.warning = ""
        self._ignored_at: float | None = None  # when the first record did not match
        self._known = dict[bytes, bool]()  # by shortened key
        self._known_since = 0.0

    def clear(self) -> None:
        """Match each key again, because the timers were replaced."""
        self._known.clear()

    def select(self, batch: Frame, timers: Timers) -> bytes:
        """For each record, whether it matches."""
        if not self._pattern:
            return b"\1" * len(batch)
        known, keys = self._known, subjects_of(batch).short_keys
        if len(known) > 2 * TIMED_KEYS_MAX or timers.now - self._known_since > LASTS_S / 2:  # renews the notices
            known.clear()
            self._known_since = timers.now
        mask = bytearray(map(known.get, keys, repeat(_UNKNOWN)))
        number = -1
        while (number := mask.find(_UNKNOWN, number + 1)) >= 0:
            mask[number] = known[keys[number]] = self.matches(batch[number], timers)
        if not timers.has_matched:  # the warning depends on the time
            self.matches(batch[0], timers)
        return bytes(mask)

    def matches(self, record: Record, timers: Timers) -> bool:
        """Whether one record matches."""
        if not self._pattern:
            return True
        key, pattern = (record.key or b"").decode(errors="replace"), self._pattern
        if fnmatchcase(key, pattern):
            timers.has_matched = True
            self.warning = ""
            return True
        if fnmatchcase(key.casefold(), pattern.casefold()):
            self._notices.add("key", f"the rule ignores keys that differ from `{pattern}` only in case")
        elif not (timers.has_matched or self.warning):
            if self._ignored_at is None:
                self._ignored_at = timers.now
            if timers.now - self._ignored_at >= UNMATCHED_S or fnmatchcase(key, f"*/{pattern}"):
                sample = key_text(record.key or b"")
                self.warning = f"no key so far matches `{pattern}`; the topic has keys such as `{sample}`"
        return False


def cleared(mask: bytes, indexes: set[int]) -> bytes:
    """A selection without some of its records."""
    return bytes(bit and number not in indexes for number, bit in enumerate(mask)) if indexes else mask
