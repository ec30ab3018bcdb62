"""Parsing and formatting of durations (`1h30m` as input, `1 h 30 min` for display), and exponential backoff. Pure."""

from __future__ import annotations

import re

DURATION_S_MAX = 100 * 365 * 86400.0
CLOCK_UNSET_BEFORE = 1e9  # September 2001: a clock without a battery starts in 1970 or 2000
_SECONDS = {"ms": 0.001, "s": 1.0, "m": 60.0, "h": 3600.0, "d": 86400.0, "w": 604800.0}
_LONG_UNIT = re.compile(
    r"(?<=\d) ?(?:(s)(?:ec(?:ond)?s?)?|(m)(?:in(?:ute)?s?)?|(h)(?:(?:ou)?rs?)?|(d)(?:ays?)?|(w)(?:eeks?)?)(?![a-z])"
)
_SPACES = re.compile(r"(?<![\d. ]) +| +(?![\d. ])")  # not within a number: `1 5m` is not 15 minutes
_PART = re.compile(r"(\d+(?:\.\d+)?)(ms|s|m|h|d|w)", re.ASCII)


def duration(text: str) -> float:
    """`100ms`, `5m`, `1h30m`, `7d` → seconds; also `1 hour 30 minutes`."""
    if text == "0":
        return 0.0
    normalized = text
    if not _PART.fullmatch(text):  # most durations are a single number and unit
        normalized = _LONG_UNIT.sub(lambda unit: unit[unit.lastindex or 0], text)
        normalized = _SPACES.sub("", normalized)
    if _PART.sub("", normalized) or not normalized:
        raise ValueError(
            f"`{text}` is not a duration: write a number with a unit (ms s m h d w), such as 100ms, 5m or 7d"
        )
    seconds = sum(float(number) * _SECONDS[unit] for number, unit in _PART.findall(normalized))
    if seconds > DURATION_S_MAX:
        raise ValueError(f"`{text}` is longer than 100 years")
    return round(seconds, 6)


def duration_text(seconds: float) -> str:
    """300.0 → `5m`: uses the largest unit that divides the duration evenly."""
    for unit, length in (("d", 86400), ("h", 3600), ("m", 60), ("s", 1)):
        if seconds >= length and seconds % length == 0:
            return f"{int(seconds // length)}{unit}"
    return f"{seconds * 1000:.12g}ms" if seconds < 1 else f"{seconds:.12g}s"


def span(seconds: float | None) -> str:
    """A duration in at most two units: `8 ms`, `12 s`, `3 min 5 s`, `2 h 10 min`, `4 d 3 h`."""
    if seconds is None:
        return "-"
    if seconds < 1:
        return f"{max(0, round(seconds * 1000))} ms"
    whole_seconds = int(seconds)
    for size, unit, minor_size, minor_unit in ((86400, "d", 3600, "h"), (3600, "h", 60, "min"), (60, "min", 1, "s")):
        if whole_seconds >= size:
            rest = whole_seconds % size // minor_size
            return f"{whole_seconds // size} {unit}" + (f" {rest} {minor_unit}" if rest else "")
    return f"{whole_seconds} s"


def backoff_s(failures: int, initial_s: float, max_s: float) -> float:
    """The delay after consecutive failures: `initial_s` after the first, then doubling up to `max_s`."""
    return min(max_s, initial_s * 2.0 ** min(max(0, failures - 1), 64))
