"""Finds the columns that have the time of an export's rows, by their titles or else by their cells."""

import re
import shlex
from collections.abc import Collection, Sequence

from headworks.errors import Refused
from headworks.tabular.dates import CLOCK
from headworks.tabular.time_parts import MINUTE, Sample, has_date, is_compact_clock
from headworks.tabular.times import quoted_path

PANDAS_INDEX = "__index_level_0__"  # the unnamed index of a table
ENDING = re.compile(r"(hour|interval|period).?end(ing)?\b|^HE$", re.IGNORECASE)
_TITLES = ("time", "timestamp", "datetime", "date", "_time", "t_stamp")
_START = re.compile(r"(?<![a-z])(?i:start|from|beginn?|von|van)(?![a-z])|[a-z](Start|From)")
_CLOCK_TITLE = re.compile(r"(time|uhrzeit|zeit|tijd)( ?[,(\[].*| (utc|gmt).*)?", re.IGNORECASE)
_HOUR = re.compile(r"hour|hr|stunde|hora|heure|uur|ora", re.IGNORECASE)


def has_time_column(sample: Sample) -> bool:
    """Whether any column may have the time, even if `find_time_columns` cannot tell which."""
    return any(name.lower() in _TITLES or _dates(cells) for name, cells in sample.items())


def find_time_columns(sample: Sample, reserved: Collection[str]) -> list[str]:
    """A time, or a date and a time of day that is not `reserved`. Raises Refused."""
    titled = {name.lower(): name for name in sample if name.lower() in _TITLES}
    if titled.keys() == {"date", "time"} and "key" not in sample:
        return [titled["date"], titled["time"]]
    if not titled and PANDAS_INDEX in sample:
        return [PANDAS_INDEX]
    candidates = ["time"] if "time" in sample else list(titled.values()) or _dated(sample)
    if len(candidates) == 1 and _are_clocks(sample[candidates[0]]):
        return [*_dated(sample)[:1], candidates[0]]
    if len(candidates) == 1 or (candidates and _START.search(candidates[0])):
        first, *clock = _with_clock(candidates[0], sample)
        return [first, *(name for name in clock if name not in reserved)]
    options = [shlex.quote(f"time={quoted_path('+'.join(_with_clock(name, sample)))}") for name in candidates[:3]]
    remedy = " or ".join(f"`--field {option}`" for option in options) or "--field time=COLUMN"
    raise Refused(
        "its time column is unknown", hint=f"name it with {remedy}; the columns are {', '.join(sample)[:500]}"
    )


def _dated(sample: Sample) -> list[str]:
    return [name for name, cells in sample.items() if _dates(cells)]


def _dates(cells: Sequence[str]) -> bool:
    return bool(cells and has_date(cells[0]))


def _are_clocks(cells: Sequence[str]) -> bool:
    return bool(cells and re.match(CLOCK, cells[0]))


def _with_clock(name: str, sample: Sample) -> list[str]:
    """A time of day follows a bare date. It is a field, such as the sunrise, if no date has several."""
    names = list(sample)
    if not (_dates(sample[name]) and not re.search(r":|[Kk]l\.", sample[name][0])):
        return [name]
    for following in names[names.index(name) + 1 :][:2]:
        cells = sample[following]
        if is_compact_clock(following, cells):
            return [name, following]
        is_hour = (ENDING.search(following) or _HOUR.fullmatch(following)) and cells[0].isdecimal()
        has_several = len(set(zip(sample[name], cells, strict=True))) > len(set(sample[name]))
        has_minutes = is_hour and any(map(MINUTE.fullmatch, names[names.index(following) + 1 :][:1]))
        is_evident = has_several or has_minutes or _CLOCK_TITLE.fullmatch(following)
        if (is_hour or _are_clocks(cells)) and (is_evident or name.lower() not in _TITLES):
            return [name, following]
    return [name]
