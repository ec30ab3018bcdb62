"""Builds named calendars and blackouts from the lists and files in a configuration.

A calendar may refer to others in any order, so each is built at its first use. An error is reported once, at the
calendar, and triggers that use it fall back to every day.

Read next: `triggers.py`, which uses them; `schedules/calendar.py`, which defines the types.
"""

import os
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from operator import and_, or_

from headworks.config.building.declared import Declared, NamedCalendars
from headworks.config.reading.regular_files import read_regular_file
from headworks.foundation.text_encoding import Undecodable, decode_utf8
from headworks.schedules.calendar import (
    EVERY_DAY,
    NO_DAY,
    Blackout,
    Calendar,
    blackouts,
    combined,
    dates,
    weekdays,
)
lazy from headworks.config.schema.triggers import Blackout as BlackoutSection
lazy from headworks.config.schema.triggers import Calendar as CalendarSection

FILE_BYTES_MAX = 1024 * 1024
_LINE = re.compile(r"cannot read line (\d+) of the \w+: (.*?)(?:; (.*))?", re.DOTALL)
Path = tuple[str | int, ...]


def build_calendars(
    declared: Declared,
    calendars: Mapping[str, CalendarSection],
    times: Mapping[str, BlackoutSection],
    above: NamedCalendars,
) -> NamedCalendars:
    """Build an app's calendars and blackouts, and merge them over those inherited from `above`."""
    builder = _Calendars(declared, calendars, above)
    own = {name: builder.named(name) for name in calendars}
    blocked = {name: _blackouts(declared, name, settings) for name, settings in times.items()}
    return NamedCalendars({**above.calendars, **own}, {**above.blackouts, **blocked})


class _Calendars:
    """Builds each calendar once, resolving references on demand."""

    def __init__(self, declared: Declared, sections: Mapping[str, CalendarSection], above: NamedCalendars) -> None:
        self.declared, self.sections, self.above = declared, sections, above
        self.known: dict[str, Calendar] = {}
        self.open: list[str] = []

    def named(self, name: str) -> Calendar:
        if name not in self.known:
            path = ("calendars", name)
            if _is_weekday(name):
                self.declared.refuse(
                    path, f"the name `{name}` is reserved for weekdays", "choose another name", key=True
                )
            self.open.append(name)
            self.known[name] = self._build_calendar(path, self.sections[name])
            self.open.pop()
        return self.known[name]

    def _build_calendar(self, path: Path, settings: CalendarSection) -> Calendar:
        parts = [
            *parse_each(self.declared, (*path, "weekdays"), settings.weekdays, weekdays),
            *parse_each(self.declared, (*path, "dates"), settings.dates, dates),
            *self._resolve_references((*path, "with"), settings.with_),
        ]
        if settings.file is not None:
            from_file = _file(self.declared, (*path, "file"), settings.file, dates)
            if from_file == Calendar():
                self.declared.warn(
                    (*path, "file"),
                    f"`{settings.file}` contains no dates",
                    "write one date per line, such as 2026-12-25",
                )
            elif from_file is not None and is_over(from_file):
                self.declared.warn(
                    (*path, "file"), f"all dates in `{settings.file}` are in the past", "add upcoming dates"
                )
            parts.append(from_file or Calendar())
        days = combined(or_, parts) or EVERY_DAY
        only = combined(and_, self._resolve_references((*path, "only"), settings.only)) or EVERY_DAY
        excluded = combined(or_, self._resolve_references((*path, "without"), settings.without)) or NO_DAY
        return (days & only) - excluded

    def _resolve_references(self, path: Path, names: Sequence[str]) -> Iterator[Calendar]:
        for index, name in enumerate(names):
            if name in self.open:
                cycle = " → ".join([*self.open[self.open.index(name) :], name])
                self.declared.refuse(
                    (*path, index), f"circular calendar reference: {cycle}", "remove one of the references"
                )
            elif name in self.sections:
                yield self.named(name)
            else:
                known = NamedCalendars({**self.above.calendars, **dict.fromkeys(self.sections, EVERY_DAY)})
                yield from parse_each(self.declared, (*path, index), [name], known.days)


def _blackouts(declared: Declared, name: str, settings: BlackoutSection) -> tuple[Blackout, ...]:
    path = ("blackouts", name)
    periods = [
        period for parsed in parse_each(declared, (*path, "times"), settings.times, blackouts) for period in parsed
    ]
    if settings.file is not None:
        from_file = _file(declared, (*path, "file"), settings.file, blackouts)
        if from_file == ():
            declared.warn(
                (*path, "file"), f"`{settings.file}` contains no periods", "write one date per line, such as 2026-12-25"
            )
        periods += from_file or ()
    return tuple(Blackout(period.start, period.until, period.name or name) for period in periods)


def is_over(days: Calendar) -> bool:
    """Whether all these days have passed, in every time zone."""
    return not days.has_day_from(datetime.now(UTC).date() - timedelta(days=1))


def _is_weekday(name: str) -> bool:
    try:
        weekdays(name)
    except ValueError:
        return False
    return True


def parse_each[T](declared: Declared, path: Path, words: Sequence[str], read: Callable[[str], T]) -> Iterator[T]:
    """Parse each word, reporting and skipping the invalid ones."""
    for index, word in enumerate(words):
        try:
            yield read(word)
        except ValueError as error:
            refuse_text(declared, (*path, index), error)


def refuse_text(declared: Declared, path: Path, error: ValueError, file: str = "") -> None:
    """Report a ValueError from a schedule parser. Its line number is shown only if the text came from a file."""
    line = _LINE.fullmatch(str(error))
    if line is None:
        message, _, hint = str(error).partition(": ")
    else:
        message, hint = f"{file}, line {line[1]}: {line[2]}" if file else line[2], line[3] or ""
    declared.refuse(path, message, hint)


def _file[T](declared: Declared, path: Path, name: str, read: Callable[[str], T]) -> T | None:
    """Parse a file. It is read at load time, so changing it changes the configuration."""
    full_path = os.path.join(declared.folder(*path), name)
    try:
        data = read_regular_file(full_path, FILE_BYTES_MAX + 1)
        if len(data) > FILE_BYTES_MAX:
            declared.refuse(path, f"`{name}` is larger than {FILE_BYTES_MAX // 1024} KiB", "remove past years")
            return None
        return read(decode_utf8(data))
    except OSError as error:
        reason = (error.strerror or "unknown error").lower()
        declared.refuse(path, f"cannot read `{name}`: {reason}", "paths are relative to the file that contains them")
    except Undecodable as error:
        declared.refuse(path, f"cannot read `{name}`: {error.message}", error.hint)
    except ValueError as error:
        refuse_text(declared, path, error, name)
    return None
