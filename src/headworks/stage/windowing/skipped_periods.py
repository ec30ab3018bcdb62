"""Warns when the results of `time_weighted_avg` do not add up to a total.

A window without a record has no result, although the key's last value still holds. The means that exist are correct,
so this is advice. Nothing is stored, and a period that spans a restart goes unnoticed.
"""

from collections.abc import Iterable, Sequence
from datetime import datetime

from headworks.model.signals.device_values import example
from headworks.records.sql.advice import Remedy, advice
from headworks.records.sql.functions import TIME_WEIGHTED_AVG
from headworks.records.sql.text import tokens_of
from headworks.records.sql.tokens import NUMBER
from headworks.schedules.zones import zone_info
from headworks.stage.notices import Notices
from headworks.stage.windowing.window_grid import DAY_MS, WindowGrid
from headworks.streams.log.record_batch import Record

KEYS_MAX = 10_000  # further keys are not watched
_DAY_LENGTHS = frozenset({"24", "1440", "86400"})  # in hours, minutes and seconds
_HOUR_MS = 3_600_000


class SkippedPeriods:
    """Watches the closed windows of one query. One thread observes, and any may read."""

    def __init__(self, sql: str, grid: WindowGrid) -> None:
        words = {token.casefold() for token in tokens_of(sql)}
        self._is_weighted = TIME_WEIGHTED_AVG in words
        digits = {part for number in filter(NUMBER.fullmatch, words) for part in number.split(".")}
        self._assumes_day_length = grid.length_ms == DAY_MS and not digits.isdisjoint(_DAY_LENGTHS)
        self._zone = grid.zone
        self._last_ends_ms = dict[bytes, int]()
        self._notices = Notices(more=advice("and {} more about windows", Remedy.READ_LOG))

    def __str__(self) -> str:
        return str(self._notices)

    def observe(self, start_ms: int, end_ms: int, results: Sequence[Record], inputs: Iterable[Record]) -> None:
        """Note a closed window. The keys of its results follow WHERE and GROUP BY; without any, `inputs` is read."""
        if not (self._is_weighted and results):
            return
        keys = [result.key for result in results if result.key] or (record.key or b"" for record in inputs)
        for key in dict.fromkeys(keys):
            if (last_end_ms := self._last_ends_ms.get(key, start_ms)) < start_ms:
                self._report_skip(key, last_end_ms, start_ms)
            if key in self._last_ends_ms or len(self._last_ends_ms) < KEYS_MAX:
                self._last_ends_ms[key] = end_ms
        if self._assumes_day_length and end_ms - start_ms != DAY_MS:
            hours = (end_ms - start_ms) / _HOUR_MS
            finding = f"the window from {self._clock(start_ms)} has {hours:g} hours, but the query seems to assume 24"
            self._notices.add("length", advice(finding, Remedy.USE_REPORT))

    def _report_skip(self, key: bytes, from_ms: int, until_ms: int) -> None:
        name = example(key.decode(errors="replace"))
        period = f"from {self._clock(from_ms)} to {self._clock(until_ms)}"
        finding = f"{TIME_WEIGHTED_AVG} skipped the windows of {name} {period}, which have no record"
        self._notices.add(f"key {name}", advice(finding, Remedy.USE_REPORT))

    def _clock(self, time_ms: int) -> str:
        return datetime.fromtimestamp(time_ms / 1000, zone_info(self._zone)).isoformat(timespec="seconds")
