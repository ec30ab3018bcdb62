"""Converts the time column of an export to instants, with the results of `TimeReader`.

Arrow and DuckDB parse the usual formats on days without a clock change, and the reader the rest.
"""

import re
from contextlib import suppress
from functools import lru_cache

import duckdb
import pyarrow as pa
import pyarrow.compute as pc

from headworks.errors import Refused
from headworks.historian.loads.cells import cast_at_once, stripped
from headworks.history.files.file_names import DAY_MS
from headworks.model.signals.device_values import NUMERIC, SECONDS_MAX, UNITS_PER_S, example
from headworks.tabular.columns import BadCell
from headworks.tabular.times import EPOCH, MS, TimeReader

UNIX_S_MIN = 10**9  # September 2001; an earlier result is more likely a date such as 260302080000, or .NET ticks
CACHED_DAYS_MAX = 40_000
SAMPLE_TIMES = 20_000
FEW_TIMES = 500  # the reader parses them before DuckDB has started
_LOCAL_EPOCH = EPOCH.replace(tzinfo=None)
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
Instants = tuple[pa.Array, pa.Array]  # in milliseconds; see `tabular/times.py`


class TimeParser:
    """Also refuses digits that are an implausible Unix time, because a load accepts times of any age."""

    def __init__(self, reader: TimeReader) -> None:
        self._reader, self._pattern = reader, reader.pattern
        self._offset_of_day = lru_cache(CACHED_DAYS_MAX)(self._constant_offset)

    def instants(self, cells: pa.Array) -> Instants:
        """Raises BadCell or Refused."""
        if cells.null_count:
            self._reader.instants("")
        encoded = cells.dictionary_encode()  # many devices share each time
        first, second = self._distinct_instants(encoded.dictionary)
        return first.take(encoded.indices), second.take(encoded.indices)

    def _distinct_instants(self, cells: pa.Array) -> Instants:
        moments = cells.cast(pa.timestamp("ms")) if pa.types.is_date(cells.type) else cells
        if not pa.types.is_timestamp(moments.type):
            texts = stripped(cells)
            self.check_texts(texts)
            if self._pattern in _COMPACT_PATTERNS:
                texts = _with_leading_zero(texts, self._pattern)
            if (moments := self._timestamps(texts)) is None:
                return _as_arrays(list(map(self._parsed, texts.to_pylist())))
        times_ms = moments.cast(pa.timestamp("ms", moments.type.tz), safe=False).cast(pa.int64())
        return (times_ms, times_ms) if moments.type.tz else self._localized(times_ms, cells)

    def check_texts(self, texts: pa.Array) -> None:
        """Raises BadCell for a date without separators. As a Unix time, 202603020800 would be in 1976."""
        for pattern in () if self._pattern else _COMPACT_PATTERNS:
            if _all_match(texts[:1], pattern) and _all_match(texts, pattern):
                hint = f"declare the format, as in {self._reader.remedy(pattern=pattern)}, or a unit such as format=s"
                raise BadCell(f"{example(texts[0].as_py())} could be a date or a Unix time", texts[0].as_py(), hint)

    def _timestamps(self, texts: pa.Array) -> pa.Array | None:
        if self._pattern and self._pattern not in UNITS_PER_S:
            return self._formatted(texts, self._pattern)
        with suppress(pa.ArrowInvalid):
            return self._unix_times(cast_at_once(texts, pa.int64()))
        for zone in () if self._pattern else (None, "UTC"):
            with suppress(pa.ArrowInvalid):
                return cast_at_once(texts, pa.timestamp("ns", zone))
        if not self._reader.detected_pattern:
            spread = texts.take(pa.array(range(0, len(texts), max(1, len(texts) // 1000)), pa.int64()))
            self._reader.detect(dict.fromkeys([*texts[:SAMPLE_TIMES].to_pylist(), *spread.to_pylist()]))
        pattern = self._reader.detected_pattern
        return self._formatted(texts, pattern) if pattern and len(texts) > FEW_TIMES else None

    def _unix_times(self, numbers: pa.Array) -> pa.Array | None:
        def unit_of(number: int) -> str:
            return next((unit for unit, per_s in UNITS_PER_S.items() if abs(number) < SECONDS_MAX * per_s), "ns")

        lowest, highest = pc.min_max(numbers).as_py().values()
        unit = self._pattern or unit_of(lowest)
        if not self._pattern and lowest < UNIX_S_MIN * UNITS_PER_S[unit]:
            raise self._not_unix_time(str(lowest))
        is_uniform = lowest >= 0 and highest < SECONDS_MAX * UNITS_PER_S[unit]
        return numbers.cast(pa.timestamp(unit, "UTC")) if is_uniform else None

    def _formatted(self, texts: pa.Array, pattern: str) -> pa.Array | None:
        """DuckDB accepts a year of any length, so the reader checks the extremes."""
        with suppress(duckdb.Error), duckdb.connect(config={"threads": 1}) as database:
            database.register("cells", pa.table({"text": texts}))
            query = database.sql("select strptime(text, ?) from cells", params=[pattern])
            parsed = query.to_arrow_table()[0].combine_chunks()
            numbers = parsed.cast(pa.int64())
            for extreme in (pc.min(numbers), pc.max(numbers)):
                self._parsed(texts[pc.index(numbers, extreme).as_py()].as_py())
            return parsed
        return None

    def _parsed(self, text: str) -> tuple[int, int]:
        instants = self._reader.instants(text)
        if not self._pattern and instants[0] < UNIX_S_MIN * 1000 and NUMERIC.fullmatch(text):
            raise self._not_unix_time(text)
        return instants

    def _localized(self, local_ms: pa.Array, cells: pa.Array) -> Instants:
        try:
            days = pc.divide(local_ms, DAY_MS).dictionary_encode()
            offsets_ms = pa.array(map(self._offset_of_day, days.dictionary.to_pylist()), pa.int64())
            times_ms = pc.subtract(local_ms, offsets_ms.take(days.indices))
            changes = times_ms.is_null()
            moments = (_LOCAL_EPOCH + time_ms * MS for time_ms in local_ms.filter(changes).to_pylist())
            texts = stripped(cells.filter(changes)).to_pylist()
            first, second = _as_arrays(list(map(self._reader.localized, moments, texts)))
        except OverflowError as error:
            raise Refused("a time is outside the years 1 to 9999") from error
        return pc.replace_with_mask(times_ms, changes, first), pc.replace_with_mask(times_ms, changes, second)

    def _constant_offset(self, day: int) -> int | None:
        start = _LOCAL_EPOCH + day * DAY_MS * MS
        return self._reader.constant_offset_ms(start, start + (DAY_MS - 1) * MS)

    def _not_unix_time(self, text: str) -> BadCell:
        hint = f"declare the format, or for Unix times before September 2001, {self._reader.remedy(pattern='s')}"
        if re.fullmatch(r"\d{5}([.,]\d*)?", text):
            hint = "if it is a spreadsheet's serial number, format the column as a date and save the file again"
        return BadCell(f"{example(text)} is not a plausible Unix time", text, hint)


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
