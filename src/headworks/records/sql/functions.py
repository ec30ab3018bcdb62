"""The functions that queries have in addition to SQLite's. Their names and results follow PostgreSQL and DuckDB.

Null arguments give null. Any other unusable argument raises ValueError, which makes the record a dead letter.
"""

import base64
import re
import sqlite3
from array import array
from collections.abc import Callable
from functools import partial
from math import isnan, nan, sqrt
from typing import Any
from weakref import proxy

NUMERIC_AGGREGATES = ("stddev", "stddev_pop", "percentile", "median")
TIME_WEIGHTED_AVG = "time_weighted_avg"


class QueryDatabase(sqlite3.Connection):
    """Remembers why a function failed, since SQLite reports only that it did."""

    failure = ""
    window: tuple[float, float] | None = None  # the bounds of the window that is being queried, in seconds

    def reason(self, error: Exception) -> str:
        """The message for an error of a query."""
        return self.failure if str(error) == "user-defined function raised exception" else str(error)


def connect(file: str = ":memory:") -> QueryDatabase:
    """Open a database for queries. An empty name is a temporary file."""
    database = QueryDatabase(file, isolation_level=None, check_same_thread=False)
    weak: Any = proxy(database)  # a cycle would keep the connection open
    for (name, arguments), function in _SCALARS.items():
        database.create_function(name, arguments, partial(_call, weak, name, function), deterministic=True)
    for (name, arguments), aggregate in _AGGREGATES.items():
        database.create_aggregate(name, arguments, aggregate)
    weighted: Callable[[], Any] = partial(_TimeWeighted, weak)
    for arguments in (2, 3):
        database.create_aggregate(TIME_WEIGHTED_AVG, arguments, weighted)
    return database


def _call(database: QueryDatabase, name: str, function: Callable[..., Any], *arguments: Any) -> Any:
    try:
        return None if None in arguments else function(*arguments)
    except (ValueError, TypeError, re.error) as error:
        database.failure = f"{name}: {error}"
        raise


def _text(value: Any) -> str:
    return value.decode() if isinstance(value, bytes) else str(value)


def _split_part(text: Any, separator: Any, number: int) -> str:
    if not number:
        raise ValueError("parts are numbered from 1")
    parts = _text(text).split(_text(separator)) if separator != "" else [_text(text)]
    return parts[number - (number > 0)] if abs(number) <= len(parts) else ""


def _regexp_substr(text: Any, pattern: str) -> str | None:
    match = re.search(pattern, _text(text))
    return match and match[min(1, match.re.groups)]


def _from_base64(text: Any) -> bytes:
    digits = _text(text).strip().rstrip("=").replace("-", "+").replace("_", "/")  # either alphabet
    return base64.b64decode(digits + "=" * (-len(digits) % 4), validate=True)


class _Deviation:
    """Welford's algorithm, which stays accurate for large values that differ little."""

    def __init__(self, correction: int) -> None:
        self._correction, self._count, self._mean, self._squares = correction, 0, 0.0, 0.0

    def step(self, value: Any) -> None:
        if value is not None:
            self._count += 1
            difference = float(value) - self._mean
            self._mean += difference / self._count
            self._squares += difference * (float(value) - self._mean)

    def finalize(self) -> float | None:
        return sqrt(self._squares / (self._count - self._correction)) if self._count > self._correction else None


class _Percentile:
    def __init__(self) -> None:
        self._values, self._fraction = array("d"), 0.5

    def step(self, value: Any, fraction: float = 0.5) -> None:
        if not 0 <= fraction <= 1:
            raise ValueError("the fraction must be between 0 and 1")
        self._fraction = fraction
        if value is not None:
            self._values.append(float(value))

    def finalize(self) -> float | None:
        if not (values := sorted(self._values)):
            return None
        index, share = divmod(self._fraction * (len(values) - 1), 1)
        lower = values[int(index)]
        return lower + share * (values[int(index) + 1] - lower) if share else lower


class _Extreme:
    """The value with the earliest or latest time. Of equal times, the first or last row wins."""

    def __init__(self, *, latest: bool) -> None:
        self._latest, self._time, self._value = latest, None, None

    def step(self, value: Any, time: Any) -> None:
        if value is not None and time is not None and (self._time is None or (time >= self._time) == self._latest):
            self._time, self._value = time, value

    def finalize(self) -> Any:
        return self._value


class _TimeWeighted:
    """Each value holds until the next one, or the end of the window. `before` holds until the first one.

    The time in which the value is null does not count. Of equal times, the last row wins.
    """

    def __init__(self, database: QueryDatabase) -> None:
        if database.window is None:
            raise ValueError("it requires a window")
        self._start, self._end = database.window
        self._times = array("d", [self._start])
        self._values = array("d", [nan])
        self._earliest = self._end

    def step(self, value: Any, time: float, before: Any = None) -> None:
        if not self._start <= time < self._end:
            raise ValueError("the time is outside the window")
        if time < self._earliest:
            self._earliest = time
            self._values[0] = nan if before is None else float(before)
        self._times.append(time)
        self._values.append(nan if value is None else float(value))

    def finalize(self) -> float | None:
        area = covered_s = 0.0
        until = self._end
        order = sorted(range(len(self._times)), key=self._times.__getitem__)
        for index in reversed(order):
            held_s = round(until - self._times[index], 3)  # timestamps are whole milliseconds
            until = self._times[index]
            if held_s and not isnan(self._values[index]):
                area += self._values[index] * held_s
                covered_s += held_s
        return area / covered_s if covered_s else None


_SCALARS: dict[tuple[str, int], Callable[..., Any]] = {
    ("split_part", 3): _split_part,
    ("regexp", 2): lambda pattern, text: re.search(pattern, _text(text)) is not None,
    ("regexp_substr", 2): _regexp_substr,
    ("regexp_replace", 3): lambda text, pattern, new: re.sub(pattern, new, _text(text), count=1),
    ("regexp_replace", 4): lambda text, pattern, new, flags: re.sub(
        pattern, new, _text(text), count=0 if "g" in flags else 1, flags=re.IGNORECASE if "i" in flags else 0
    ),
    ("from_base64", 1): _from_base64,
    ("from_hex", 1): lambda text: bytes.fromhex(_text(text)),
}
_AGGREGATES: dict[tuple[str, int], Callable[[], Any]] = {
    ("stddev", 1): partial(_Deviation, 1),
    ("stddev_pop", 1): partial(_Deviation, 0),
    ("percentile", 2): _Percentile,
    ("median", 1): _Percentile,
    ("first", 2): partial(_Extreme, latest=False),
    ("last", 2): partial(_Extreme, latest=True),
}
