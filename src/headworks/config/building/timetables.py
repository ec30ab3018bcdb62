"""Builds `shifts:`, and the `bands` and prices of a report. Read next: `history/reports/periods.py`."""

import math
import re
from collections.abc import Mapping, Sequence
from datetime import date
from operator import or_

from headworks.config.building.calendars import is_over, parse_each
from headworks.config.building.declared import Declared, KeyPath
from headworks.config.schema.reports import ANY, WeeklyHours
from headworks.model.history.reports import DAY_MINUTES, HOURS_MAX, OTHER, PRICES_MAX, SHIFTS_MAX, PriceSpec, ShiftSpec
from headworks.schedules.calendar import EVERY_DAY, NO_DAY, Window, combined

_TIME_OF_DAY = re.compile(r"([01]?[0-9]|2[0-3]):([0-5][0-9])")


def build_timetable(
    declared: Declared, path: KeyPath, entries: Mapping[str, Sequence[WeeklyHours]]
) -> tuple[ShiftSpec, ...]:
    """The windows in the order of the file, and then whatever fills the remaining time."""
    noun = str(path[-1]).removesuffix("s")
    if len(entries) > SHIFTS_MAX:
        declared.refuse(path, f"too many {noun}s (the limit is {SHIFTS_MAX})", key=True)
    if sum(map(len, entries.values())) > HOURS_MAX:
        declared.refuse(path, f"the {noun}s have too many entries (the limit is {HOURS_MAX})", key=True)
    windows, rest, daily = list[ShiftSpec](), list[ShiftSpec](), dict[int, ShiftSpec]()
    for name, items in entries.items():
        if not (0 < len(name) <= 64 and name.isprintable()):
            declared.refuse((*path, name), f"the name of a {noun} has 1 to 64 printable characters", key=True)
        if not items:
            declared.refuse((*path, name), f"the {noun} has no hours", 'write its start, such as "06:00"')
        for index, hours in enumerate(items):
            if (spec := _entry(declared, (*path, name, index) if items[1:] else (*path, name), name, hours)) is None:
                continue
            if spec.length_minutes:
                (rest if spec.is_rest else windows).append(spec)
            elif daily.setdefault(spec.minute, spec) != spec:
                declared.refuse((*path, name), f"`{daily[spec.minute].name}` begins at the same time")
    fillers = [*(daily[minute] for minute in sorted(daily)), *rest]
    if rest and fillers[1:]:
        declared.refuse((*path, rest[-1].name), f"`{fillers[0].name}` already takes all remaining time")
    if windows and not fillers:
        fillers = [ShiftSpec(OTHER, 0, DAY_MINUTES)]
    return (*windows, *fillers)


def build_windows(declared: Declared, path: KeyPath, entries: Sequence[WeeklyHours]) -> tuple[Window, ...]:
    """The hours of a rule's `calendar`."""
    if len(entries) > HOURS_MAX:
        declared.refuse(path, f"the calendar has too many entries (the limit is {HOURS_MAX})", key=True)
    windows = list[Window]()
    for index, hours in enumerate(entries[:HOURS_MAX]):
        at = (*path, index) if entries[1:] else path
        if (spec := _entry(declared, at, "calendar", hours)) is None:
            continue
        if not spec.length_minutes:
            declared.refuse(at, "`calendar` needs `start` and `stop`", 'add a time such as `stop: "18:00"`')
        elif is_over(spec.days):
            declared.warn(at, "these hours have no future day, so the rule raises no alarm in them", "add more dates")
        stop_minute = (spec.minute + spec.length_minutes) % DAY_MINUTES
        windows.append(Window(spec.days, (60 * spec.minute,), (60 * stop_minute,), zone=declared.zone))
    return tuple(windows)


def _entry(declared: Declared, path: KeyPath, name: str, hours: WeeklyHours) -> ShiftSpec | None:
    if hours.start is not None and hours.stop is None and not (hours.days or hours.except_):
        minute = minute_of_day(declared, (*path, "start"), hours.start)
        return None if minute is None else ShiftSpec(name, minute)
    if (hours.start is None) != (hours.stop is None):
        hint = 'write both, as in {days: Mo-Fr, start: "06:00", stop: "14:00"}, or neither for whole days'
        declared.refuse(path, f"`{name}` needs `start` and `stop`", hint)
        return None
    included = combined(or_, parse_each(declared, (*path, "days"), hours.days, declared.calendars.days))
    excluded = combined(or_, parse_each(declared, (*path, "except"), hours.except_, declared.calendars.days))
    days = (included or EVERY_DAY) - (excluded or NO_DAY)
    start = 0 if hours.start is None else minute_of_day(declared, (*path, "start"), hours.start)
    stop = 0 if hours.stop is None or hours.stop == "24:00" else minute_of_day(declared, (*path, "stop"), hours.stop)
    if start is None or stop is None:
        return None
    return ShiftSpec(name, start, (stop - start) % DAY_MINUTES or DAY_MINUTES, days)


def minute_of_day(declared: Declared, path: KeyPath, text: str) -> int | None:
    """None if the time is invalid."""
    if not (match := _TIME_OF_DAY.fullmatch(text)):
        declared.refuse(path, f"invalid time of day `{text[:40]}`", 'write it like "06:00"')
        return None
    return 60 * int(match[1]) + int(match[2])


def build_prices(
    declared: Declared, path: KeyPath, by_date: Mapping[str, Mapping[str, float]], bands: Sequence[ShiftSpec]
) -> tuple[PriceSpec, ...]:
    """In the order of their dates. A date has one price, or one for each band."""
    if not 1 <= len(by_date) <= PRICES_MAX:
        declared.refuse(path, f"`price` needs 1 to {PRICES_MAX:,} dates", key=True)
    names, prices = list(dict.fromkeys(band.name for band in bands)), list[PriceSpec]()
    for text, by_band in sorted(by_date.items()):
        at = path if text == ANY else (*path, text)
        try:
            since = None if text == ANY else date.fromisoformat(text)
        except ValueError:
            since = None
        if text != ANY and not (since and since.isoformat() == text and 1970 <= since.year < 3000):
            declared.refuse(at, f"invalid date `{text[:40]}`", "write it like 2026-03-15", key=True)
        if not all(map(math.isfinite, by_band.values())):
            declared.refuse(at, "a price must be finite")
        if list(by_band) != [ANY]:
            _check_bands(declared, at, list(by_band), names)
        prices += (PriceSpec(since, band, amount) for band, amount in by_band.items())
    return tuple(prices)


def _check_bands(declared: Declared, path: KeyPath, priced: Sequence[str], names: Sequence[str]) -> None:
    if unknown := [name for name in priced if name not in names]:
        hint = f"its bands are {', '.join(names)}" if names else "add `bands` to the report, or write a number"
        declared.refuse((*path, unknown[0]), f"the report has no band `{unknown[0][:64]}`", hint, key=True)
    elif lacking := [name for name in names if name not in priced]:
        hint = f"add it; `{OTHER}` is the time outside all bands" if lacking[0] == OTHER else "add it"
        declared.refuse(path, f"the band `{lacking[0]}` has no price", hint)
    elif not priced:
        declared.refuse(path, "the price is missing", "write a number, such as 0.32")
