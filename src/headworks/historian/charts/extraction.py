"""Turns the columns of some records into time series. Pure."""

import re
from array import array
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime, tzinfo
from decimal import Decimal
from math import isfinite, nan
from operator import itemgetter
from typing import Any, NamedTuple

from headworks.historian.charts.request import NAME_CHARS_MAX, RECORD_TIME, SERIES_MAX, TIME_S_MAX, Selection
from headworks.history.series.documents import MISSING
from headworks.model.signals.device_values import UNSET_BEFORE_MS, number_or_text, seconds_of

QUALITY = "value.quality"
EPOCH_S_MIN = 10**8  # smaller numbers are unlikely to be timestamps
_DAY_FIRST = re.compile(r"^(\d\d?)\.(\d\d?)\.(\d{4})")
_ONE_DIGIT = re.compile(r"(?<=[- T])\d(?=[- T:]|$)")


class Points(NamedTuple):
    """Sorted by time. NaN stands for a value that is not a number."""

    times_ms: Sequence[int]
    values: Sequence[float]


class Extract(NamedTuple):
    """The points of some records, by series and field. `samples` are JSON values in which the page finds fields.

    `ends` are invalid readings that may belong to a device without this field, so they begin no series.
    """

    series: dict[str, dict[str, Points]]
    skipped: int = 0
    has_more_series: bool = False
    samples: tuple[str, ...] = ()
    ends: Mapping[str, dict[str, Points]] = {}
    node: str = ""  # that sent all of these records, if the topic is `per_node`


def extract(column: Callable[[str], Sequence[Any]], selection: Selection, zone: tzinfo) -> Extract:
    """`column` returns the keys, the record timestamps or the values at a path. `QUALITY` is "bad" for a void row."""
    times = column(selection.time)
    if selection.time != RECORD_TIME:
        times = [_time_ms(value, zone) for value in times]
    fields = {field: column(field) for field in selection.fields}
    sparse = {field for field, values in fields.items() if MISSING in values}
    usable: Sequence[int] = range(len(times))
    if times and not UNSET_BEFORE_MS <= min(times) <= max(times) < TIME_S_MAX * 1000:
        usable = [
            row for row in usable if abs(times[row]) < TIME_S_MAX * 1000 and not -1 <= times[row] < UNSET_BEFORE_MS
        ]
    if len(sparse) == len(fields):
        usable = [row for row in usable if any(values[row] is not MISSING for values in fields.values())]
    if "bad" in (qualities := column(QUALITY)):
        for field, values in fields.items():
            pairs = zip(values, qualities, strict=True)
            fields[field] = [None if quality == "bad" and value is not MISSING else value for value, quality in pairs]
    groups = _groups([None] * len(times) if selection.by == "none" else column(selection.by), usable)
    if selection.names:
        groups = {name: groups[name] for name in selection.names if name in groups}
    series = defaultdict[str, dict[str, Points]](dict)
    for name in sorted(groups)[:SERIES_MAX]:
        group = sorted(groups[name], key=times.__getitem__)
        for field, values in fields.items():
            if rows := [row for row in group if values[row] is not MISSING] if field in sparse else group:
                pick = itemgetter(*rows, 0)  # with one index, it would not return a tuple
                series[name][field] = Points(array("q", pick(times)[:-1]), _numbers(pick(values)[:-1]))
    return Extract(series, len(times) - len(usable), len(groups) > SERIES_MAX)


def _groups(labels: Sequence[Any], rows: Sequence[int]) -> dict[str, list[int]]:
    by_label, by_name = defaultdict[Any, list[int]](list), defaultdict[str, list[int]](list)
    try:
        for row in rows:
            by_label[labels[row]].append(row)
    except TypeError:
        return _groups([None if type(label) in (dict, list) else label for label in labels], rows)
    for label, members in by_label.items():
        name = label.decode(errors="backslashreplace") if type(label) is bytes else str(label)
        by_name["" if label in (None, MISSING) else name[:NAME_CHARS_MAX]] += members
    return by_name


def _numbers(values: Sequence[Any]) -> Sequence[float]:
    with suppress(TypeError, OverflowError):
        if isfinite(sum(numbers := array("d", values))):
            return numbers
    return array("d", map(_number, values))


def _number(value: Any) -> float:
    """An archive stores numbers as strings once their column has had a word."""
    value = number_or_text(value) if type(value) is str else value
    with suppress(OverflowError):
        if isinstance(value, int | float | Decimal) and isfinite(value):
            return float(value)
    return nan


def _time_ms(value: Any, zone: tzinfo) -> int:
    """0 for an invalid time."""
    try:
        if type(value) in (int, float, Decimal):
            return round(seconds_of(value) * 1000) if value >= EPOCH_S_MIN else 0
        try:
            moment = datetime.fromisoformat(text := str(value))
        except ValueError:
            text = _DAY_FIRST.sub(r"\3-\2-\1", text).replace("/", "-").replace("UTC", "Z")
            moment = datetime.fromisoformat(_ONE_DIGIT.sub(r"0\g<0>", text))
        if moment.year < 1900 or moment.year == 1970:
            return 0
        return round((moment if moment.tzinfo else moment.replace(tzinfo=zone)).timestamp() * 1000)
    except ValueError, OverflowError:
        return 0
