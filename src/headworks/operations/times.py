"""Parses and formats times such as `10m`, `14:05` and `2026-12-24 18:00`. Pure, except for the default time zone."""

import re
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from datetime import datetime, timedelta, tzinfo

from headworks.errors import Refused
from headworks.foundation.durations import duration

_DATE = re.compile(r"\d{4}-?\d\d-?\d\d")
# `21` is an hour. No UTC offset is -21:00, so `20:00-21:00` is a range rather than a time.
_TIME = re.compile(r"\d\d(:\d\d(?!-(1[3-9]|2\d):\d\d$)|$)")
_DAYS = {"yesterday": -1, "today": 0, "tomorrow": 1}
_ONE_DIGIT = re.compile(r"(^|[T ])(?=\d:)")
# Finds the zone of the running command. None is the machine's zone.
ZONE_LOOKUP = ContextVar[Callable[[], tzinfo | None]]("zone_lookup", default=lambda: None)


def default_zone() -> tzinfo | None:
    """The zone of times for which the caller names none."""
    return ZONE_LOOKUP.get()()


def seconds_of(text: str) -> float | None:
    """Parse `2h30m` or `2 hours` into seconds; None if the string is not a duration."""
    try:
        return duration(text.strip())
    except ValueError:
        return None


def instant(text: str, now: float, zone: tzinfo | None = None) -> float:
    """Parse a duration ago (`10m`), a time of today or a date into seconds since the epoch."""
    span_s = seconds_of(text.removesuffix(" ago"))
    if span_s is not None:
        return now - span_s
    zone = zone or default_zone()
    typed = _ONE_DIGIT.sub(r"\g<1>0", _resolve_relative_day(text, now, zone))  # 9:00
    if _TIME.match(typed):
        typed = f"{datetime.fromtimestamp(now, zone):%Y-%m-%d} {typed}"
    if _DATE.match(typed):  # otherwise `12-20`, `2027` and `2026-12` would parse as times of today
        with suppress(ValueError):
            moment = datetime.fromisoformat(typed)
            return moment.replace(tzinfo=moment.tzinfo or zone).timestamp()
    raise Refused(f"cannot parse {text!r} as a time", hint="use `10m`, `2h30m`, `14:05` or `2026-05-01 08:00`")


def _resolve_relative_day(text: str, now: float, zone: tzinfo | None) -> str:
    """Replace the day in a string such as `yesterday 18:00` with its date."""
    day, _, time = text.strip().partition(" ")
    if day not in _DAYS:
        return text.strip()
    return f"{datetime.fromtimestamp(now, zone) + timedelta(days=_DAYS[day]):%Y-%m-%d} {time}".strip()


def ahead(text: str, now: float) -> float:
    """Parse a future instant: `10m` from now, the next `14:05`, or a date with or without a time."""
    span_s = seconds_of(text)
    if span_s is not None:
        return now + span_s
    at = instant(text, now)
    if at <= now and is_time(text):
        at = (datetime.fromtimestamp(at, default_zone()) + timedelta(days=1)).timestamp()
    if at <= now:
        raise Refused(f"cannot use {text!r}: the time is in the past", hint="use `10m`, `14:05` or `2026-12-24 18:00`")
    return at


def is_time(text: str) -> bool:
    """Whether this is a time without a date, such as `14:05`."""
    return ":" in text and "-" not in text


def end(text: str, begin: float, now: float) -> float:
    """The end of a range: `2h` from now, the first `14:05` after `begin`, or a date; a date alone is the whole day."""
    span_s = seconds_of(text)
    at = now + span_s if span_s is not None else ahead(text, begin) if is_time(text) else last_moment(text, now)
    if at < begin:
        raise Refused(
            f"cannot end at {clock(at)}: the range begins at {clock(begin)}", hint="specify an earlier --since"
        )
    return at


def last_moment(text: str, now: float) -> float:
    """The end of a past range; a date alone includes the whole day."""
    text = _resolve_relative_day(text, now, default_zone())
    return instant(f"{text} 23:59:59" if len(text) == 10 and text.count("-") == 2 else text, now)


def clock(at: float | None, *, now: float | None = None, zone: tzinfo | None = None) -> str:
    """Format an instant, with the date unless it is today."""
    if at is None:
        return "-"
    zone = zone or default_zone()
    moment = datetime.fromtimestamp(at, zone)
    same_day = now is not None and datetime.fromtimestamp(now, zone).date() == moment.date()
    return moment.strftime("%H:%M:%S" if same_day else "%Y-%m-%d %H:%M:%S")
