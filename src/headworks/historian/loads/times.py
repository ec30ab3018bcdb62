"""Converts the time column of an export to instants, with the results of `parse_time`.

Arrow and DuckDB parse the usual formats, and Python the rest. A local time that occurs twice gets both instants.
"""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta, tzinfo
from functools import lru_cache

import duckdb
import pyarrow as pa
import pyarrow.compute as pc

from headworks.errors import Refused
from headworks.historian.loads.cells import cast_at_once
from headworks.history.files.file_names import DAY_MS
from headworks.model.signals.device_values import SECONDS_MAX, UNITS_PER_S, example, in_utc, parse_time

LATEST_MS = 2**62
UNIX_S_MIN = 10**9  # September 2001; an earlier result is more likely a date such as 260302080000, or .NET ticks
CACHED_DAYS_MAX = 40_000
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MS = timedelta(milliseconds=1)
_FORMAT_HINT = """declare the format, as in --field 'time=Date format="%d.%m.%Y %H:%M"'"""
_DIGITS = {
    "%Y": r"(19[7-9]\d|20\d\d)",
    "%y": r"\d\d",
    "%m": r"(0[1-9]|1[0-2])",
    "%d": r"(0[1-9]|[12]\d|3[01])",
    "%H": r"([01]\d|2[0-4])",
    "%M": r"[0-5]\d",
    "%S": r"[0-5]\d",
}
_COMPACT_PATTERNS = [
    date + clock
    for date in ("%Y%m%d", "%d%m%Y", "%m%d%Y", "%y%m%d", "%d%m%y", "%m%d%y")
    for clock in ("", "%H", "%H%M", "%H%M%S")
]
Instants = tuple[pa.Array, pa.Array]  # in milliseconds; equal except in a repeated hour


class TimeParser:
    """`pattern` is that of `parse_time`."""

    def __init__(self, zone: tzinfo, pattern: str) -> None:
        self.zone, self._pattern = zone, pattern
        self._offset_of_day = lru_cache(CACHED_DAYS_MAX)(self._constant_offset)

    def instants(self, cells: pa.Array) -> Instants:
        """Raises Refused."""
        if cells.null_count:
            raise _no_time()
        encoded = cells.dictionary_encode()  # many devices share each time
        first, second = self._distinct_instants(encoded.dictionary)
        return first.take(encoded.indices), second.take(encoded.indices)

    def _distinct_instants(self, cells: pa.Array) -> Instants:
        if pa.types.is_date(cells.type):
            cells = cells.cast(pa.timestamp("ms"))
        if not pa.types.is_timestamp(cells.type):
            texts = pc.utf8_trim_whitespace(cells.cast(pa.string()))
            self._check_texts(texts)
            if self._pattern in _COMPACT_PATTERNS:
                texts = _with_leading_zero(texts, self._pattern)
            if (cells := self._timestamps(texts)) is None:
                return _as_arrays(list(map(self._parsed, texts.to_pylist())))
        times_ms = cells.cast(pa.timestamp("ms", cells.type.tz), safe=False).cast(pa.int64())
        return (times_ms, times_ms) if cells.type.tz else self._localized(times_ms)

    def _check_texts(self, texts: pa.Array) -> None:
        """As a Unix time, 202603020800 would be in 1976."""
        if pc.equal(texts, "").true_count:
            raise _no_time()
        if self._pattern:
            return
        for pattern in _COMPACT_PATTERNS:
            if _all_match(texts[:1], pattern) and _all_match(texts, pattern):
                hint = f"declare the format, as in --field 'time=Date format={pattern}', or a unit such as format=s"
                raise Refused(f"{example(texts[0].as_py())} could be a date or a Unix time", hint=hint)

    def _timestamps(self, texts: pa.Array) -> pa.Array | None:
        if self._pattern and self._pattern not in UNITS_PER_S:
            return self._formatted(texts)
        with suppress(pa.ArrowInvalid):
            return self._unix_times(cast_at_once(texts, pa.int64()))
        for zone in () if self._pattern else (None, "UTC"):
            with suppress(pa.ArrowInvalid):
                return cast_at_once(texts, pa.timestamp("ns", zone))
        return None

    def _unix_times(self, numbers: pa.Array) -> pa.Array | None:
        def unit_of(number: int) -> str:
            return next((unit for unit, per_s in UNITS_PER_S.items() if abs(number) < SECONDS_MAX * per_s), "ns")

        lowest, highest = pc.min_max(numbers).as_py().values()
        unit = self._pattern or unit_of(lowest)
        if not self._pattern and lowest < UNIX_S_MIN * UNITS_PER_S[unit]:
            raise _not_unix_time(str(lowest))
        is_uniform = lowest >= 0 and highest < SECONDS_MAX * UNITS_PER_S[unit]
        return numbers.cast(pa.timestamp(unit, "UTC")) if is_uniform else None

    def _formatted(self, texts: pa.Array) -> pa.Array | None:
        """DuckDB accepts a year of any length, so Python checks the extremes."""
        with suppress(duckdb.Error), duckdb.connect(config={"threads": 1}) as database:
            database.register("cells", pa.table({"text": texts}))
            query = database.sql("select strptime(text, ?) from cells", params=[self._pattern])
            parsed = query.to_arrow_table()[0].combine_chunks()
            numbers = parsed.cast(pa.int64())
            for extreme in (pc.min(numbers), pc.max(numbers)):
                self._parsed(texts[pc.index(numbers, extreme).as_py()].as_py())
            return parsed
        return None

    def _parsed(self, text: str) -> tuple[int, int]:
        try:
            first, second = (parse_time(text, self.zone, near_ms, self._pattern) for near_ms in (0, LATEST_MS))
        except ValueError as error:
            if "does not exist" in str(error):
                raise _skipped_time(error) from error
            raise Refused(f"{example(text)} is not a valid time", hint=_FORMAT_HINT) from error
        if not self._pattern and first.timestamp() < UNIX_S_MIN and "-" not in text:
            raise _not_unix_time(text)
        return (first - _EPOCH) // _MS, (second - _EPOCH) // _MS

    def _localized(self, local_ms: pa.Array) -> Instants:
        try:
            days = pc.divide(local_ms, DAY_MS).dictionary_encode()
            offsets_ms = pa.array(map(self._offset_of_day, days.dictionary.to_pylist()), pa.int64())
            times_ms = pc.subtract(local_ms, offsets_ms.take(days.indices))
            changes = times_ms.is_null()
            first, second = _as_arrays(list(map(self._local_instants, local_ms.filter(changes).to_pylist())))
        except OverflowError as error:
            raise Refused("a time is outside the years 1 to 9999") from error
        return pc.replace_with_mask(times_ms, changes, first), pc.replace_with_mask(times_ms, changes, second)

    def _constant_offset(self, day: int) -> int | None:
        """None if the clocks change on a local day."""
        edges = (_EPOCH + time_ms * _MS for time_ms in (day * DAY_MS, (day + 1) * DAY_MS - 1))
        offset, *others = {edge.replace(tzinfo=self.zone, fold=fold).utcoffset() for edge in edges for fold in (0, 1)}
        return None if others or offset is None else offset // _MS

    def _local_instants(self, local_ms: int) -> tuple[int, int]:
        moment = (_EPOCH + local_ms * _MS).replace(tzinfo=None)
        try:
            first, second = (in_utc(moment, self.zone, near_ms) for near_ms in (0, LATEST_MS))
        except ValueError as error:
            raise _skipped_time(error) from error
        return (first - _EPOCH) // _MS, (second - _EPOCH) // _MS


def _with_leading_zero(texts: pa.Array, pattern: str) -> pa.Array:
    """A numeric column stores 01022026 as 1022026, which `strptime` would read as 10 February."""
    if pattern.startswith("%Y"):
        return texts
    width = len(pattern.replace("%Y", "YYYY"))
    return pc.replace_substring_regex(texts, rf"^(\d{{{width - 1}}})$", r"0\1")


def _all_match(texts: pa.Array, pattern: str) -> bool:
    digits = "".join(_DIGITS[directive] for directive in re.findall("%.", pattern))
    return not pc.match_substring_regex(_with_leading_zero(texts, pattern), rf"^{digits}(\.\d*)?$").false_count


def _as_arrays(pairs: list[tuple[int, int]]) -> Instants:
    return pa.array([first for first, _ in pairs], pa.int64()), pa.array([second for _, second in pairs], pa.int64())


def _no_time() -> Refused:
    return Refused("a row has no time", hint="omit a row of units with --data-line, or a footer with --last-line")


def _skipped_time(error: ValueError) -> Refused:
    hint = "if the device ignores daylight saving time, use a fixed offset, as in --field 'time=Date zone=+01:00'"
    return Refused(str(error), hint=hint)


def _not_unix_time(text: str) -> Refused:
    hint = f"{_FORMAT_HINT}, or a unit such as format=s for Unix times before September 2001"
    if re.fullmatch(r"\d{5}([.,]\d*)?", text):
        hint = "if it is a spreadsheet's serial number, format the column as a date and export the file again"
    return Refused(f"{example(text)} is not a plausible Unix time", hint=hint)
