"""Converts the times of an export to instants. Pure. Read next: `repeated_hour.py`.

A time has two instants in milliseconds, which are usually equal. The first is earlier if the clocks repeat that local
time, and later if they skip it.
"""

import re
import shlex
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta, tzinfo

from headworks.errors import Refused
from headworks.model.signals.device_values import NUMERIC, UNITS_PER_S, example, parse_time
from headworks.tabular.columns import BadCell
from headworks.tabular.dates import DATE_AND_TIME, is_same_day, parse_in_order, pattern_of, possible_orders
from headworks.tabular.headers import matching_title
from headworks.tabular.stated_zones import (
    StatedZone,
    has_offset,
    labelled_value,
    likely_zone,
    spelled_out,
    standard_offset,
    stated_zone,
    usual_zone,
    zone_named,
    zone_of_initials,
    zone_option,
)
from headworks.tabular.time_parts import DIRECTIVES, TimeParts

EPOCH, MS = datetime(1970, 1, 1, tzinfo=UTC), timedelta(milliseconds=1)
_END_OF_DAY = re.compile(r"(?<![\d:.])24(?=[:.]00)|24(?=(00){0,2}$)")
_ZONE_NAME = re.compile(r"(?<![A-Za-z])(?!AM|PM)([A-Z]{3,5})(?![A-Za-z])(?!.*[A-Z]{3})")
_TIMES_IN = re.compile(r"\b(time|timestamp|date)s? (are )?in\b|\ball times\b", re.IGNORECASE)
_LOCAL = re.compile(r"(local( time)?|lokal|ortszeit)?", re.IGNORECASE)
_PASS = re.compile(r"(?<= )0?(\d)([AB])(?=:\d\d)")  # German utilities write the repeated hour as 2A and 2B
HOUR_MS = 3_600_000


class TimeReader:
    """`parts` has the columns. `zone` and `pattern` are those of `--field time=`, and `default` is the platform's zone.

    Set `has_ends` if the times are the ends of intervals: the last one before a clock change may then still have the
    old offset, as in 01:45, 02:00, 03:15. Methods raise BadCell.
    """

    def __init__(
        self, parts: TimeParts, default: tzinfo, zone: tzinfo | None, pattern: str, preamble: Sequence[str] = ()
    ) -> None:
        columns = parts.columns
        self._parts, self._declared, self.pattern = parts, zone, pattern
        self.zone, self.has_ends, self.warning = zone or default, False, ""
        self.detected_pattern = ""  # of the first time, without a `pattern`
        self._orders = list[str]()  # several while all dates so far are like 01/01/2026
        self._statement, self._stated = "", self.zone  # the two zones must agree on each time
        literals = re.sub("(?<![A-Z])Z$", " UTC", re.sub("%.", " ", pattern))
        self._counted_days = dict[str, int]()  # the number of hours, if they may not be those of the clock
        self._unknown_note = self._unused_note = ""
        if parts.omitted:  # a format cannot be applied to further columns by itself
            message = f"the column {example(next(iter(parts.omitted)))} is part of the time"
            raise Refused(message, hint=f"use {self._joining(parts.omitted)}")
        for title in () if zone else columns:
            if zone_of_initials(title) not in (None, default):
                self._unknown_note = title
        notes = () if zone else (*preamble, *parts.notes)
        titles = ", ".join(columns)
        spelled = {literals: literals, titles: ", ".join(map(spelled_out, columns))}
        for text in (literals, titles, *notes):
            is_note = text not in spelled
            if not (stated := self._zone_of_note(text) if is_note else stated_zone(spelled[text], self.zone)):
                continue
            self._unknown_note = self._unused_note = ""
            if is_note and stated.zone == standard_offset(self.zone, datetime.now(UTC).year) != UTC:
                stated = stated._replace(local=self.zone)  # portals name a zone by its offset in winter
            if zone and text is literals:  # some devices append a Z to local times
                self.warning = "" if stated.zone == zone else f"the times state a zone, but are read in {zone}"
            elif not (zone and stated.local):
                self._statement, self._stated = (pattern if text is literals else text), stated.zone
                self.zone = zone or stated.local or stated.zone
            break

    def _zone_of_note(self, note: str) -> StatedZone | None:
        """Only a label shows that a zone applies to the rows, and not to the time of the export, for example."""
        value = labelled_value(note)
        text = spelled_out(value or note) if value or _TIMES_IN.search(note) else note
        stated = stated_zone(text, self.zone) if value != "" else None
        if value is not None and not stated and not _LOCAL.fullmatch(value):
            self._unknown_note = self._unknown_note or note
        if value is None and stated and not _TIMES_IN.search(note):
            self._unused_note = self._unused_note if self.zone in stated else note
            return None
        return stated

    def column_warnings(self) -> Iterator[str]:
        """Which columns were added to the time, and which might belong to it."""
        if self._parts.added:
            yield f"the time includes {_columns_text(self._parts.added)}"
        if option := self.joining_option():
            subject = _columns_text(self._parts.doubtful)
            yield f"the time does not include {subject}; if it should, use {option}"

    def joining_option(self) -> str:
        """The option that adds the doubtful columns to the time, if there is one."""
        doubtful = self._parts.doubtful
        is_covered = any(DIRECTIVES[role] in self.pattern for role in doubtful.values())
        return self._joining(doubtful) if doubtful and not is_covered else ""

    def _joining(self, roles: Mapping[str, str]) -> str:
        pattern = self.pattern and " ".join([self.pattern, *map(DIRECTIVES.__getitem__, roles.values())])
        return self.remedy(pattern=pattern.replace("%H", "%I") if "%p" in pattern else pattern, further=roles)

    def count_hours(self, texts: Iterable[str]) -> bool:
        """Takes all times of a file with hour numbers, and returns whether they run from 1 to 24.

        On the day of a clock change, they may run to 23 or 25. They then count the hours since midnight.
        """
        by_day = defaultdict[str, set[int]](set)
        for match in filter(None, (re.fullmatch(r"(.+) (\d\d?):00", text) for text in texts)):
            by_day[match[1]].add(int(match[2]))
        first = 0 if any(0 in hours for hours in by_day.values()) else 1
        for day, hours in by_day.items():
            if max(hours) == 24 + first or hours == set(range(first, 23 + first)):
                self._counted_days[day] = max(hours) + 1 - first
        return bool(first) and any(max(hours) >= 24 or len(hours) == 23 for hours in by_day.values())

    def _counted(self, text: str) -> tuple[int, int] | None:
        day, _, clock = text.rpartition(" ")
        if not (count := self._counted_days.get(day)):
            return None
        midnight = self._parsed(day)[0]
        start_ms, end_ms = (self.localized(midnight + timedelta(days), day)[0] for days in (0, 1))
        return (
            (start_ms + int(clock.partition(":")[0]) * HOUR_MS,) * 2 if end_ms - start_ms == count * HOUR_MS else None
        )

    def detect(self, texts: Collection[str]) -> None:
        """Call this with some distinct times first. They should show which part of a date is the day."""
        if self.pattern or len(self._orders) == 1:
            return
        if not (orders := possible_orders(texts := [_PASS.sub(r"0\1", text) for text in texts])):
            return
        self._orders = orders
        if len(orders) == 1:
            self.detected_pattern = pattern_of(next(filter(DATE_AND_TIME.fullmatch, texts)), orders[0])

    def instants(self, text: str) -> tuple[int, int]:
        """See the module's docstring."""
        if not text:
            raise BadCell("the time is missing", text, "fill it in, or delete the row")
        try:
            if counted := self._counted(text):
                return counted
            if not self.pattern and (match := _PASS.search(text)):
                return (self.instants(_PASS.sub(r"0\1", text))[match[2] == "B"],) * 2
            moment, name = self._parsed(text)
            if name == "DST":  # marks either pass of the repeated hour, depending on the program
                return self.localized(moment, text)
            if name and not (named := zone_named(name, self.zone, moment.year)):
                raise self._unknown_zone(text, name)
            if moment.tzinfo:
                return (_milliseconds(moment),) * 2
            return _both(moment, named) if name and named else self.localized(moment, text)
        except (ValueError, OverflowError) as error:
            raise BadCell(f"{example(text)} is not a valid time", text, self._format_hint(text)) from error

    def _parsed(self, text: str) -> tuple[datetime, str]:
        """The time, and the name of any zone that still applies to it."""
        if self.pattern in UNITS_PER_S or (not self.pattern and NUMERIC.fullmatch(text)):
            return parse_time(text, UTC, 0, self.pattern), ""
        if not self.pattern:
            with suppress(ValueError):
                return datetime.fromisoformat(text.replace(" UTC", "Z")), ""
            if len(self._orders) > 1 and not is_same_day(text, self._orders):
                hint = f"use {' or '.join(self.remedy(pattern=pattern_of(text, order)) for order in self._orders)}"
                raise BadCell(f"the order of day and month in {example(text)} is ambiguous", text, hint)
            return parse_in_order(text, self._orders[0] if self._orders else "ymd")
        name = ""
        if "%z" in self.pattern and (match := _ZONE_NAME.search(text)):
            name, text = match[0], f"{text[: match.start()]}+0000{text[match.end() :]}"
        try:
            moment = datetime.strptime(text, self.pattern)
        except ValueError:
            moment = datetime.strptime(_END_OF_DAY.sub("00", text, 1), self.pattern)
            if moment.hour or moment.minute or moment.second:
                raise
            moment += timedelta(days=1)
        return moment.replace(tzinfo=None) if name else moment, name

    def localized(self, moment: datetime, text: str) -> tuple[int, int]:
        """The instants of a local time. Raises OverflowError."""
        if self._unknown_note:
            hint = "add `zone=` to the --field `time`, with a name of the form Area/City or an offset"
            if likely := likely_zone(self._unknown_note):
                hint = f"name the zone of the times, as in {self.remedy(zone=likely)}"
            raise BadCell(f"the zone in {example(self._unknown_note)} is not understood", text, hint)
        self._warn_of_unused_note()
        if counted := self._counted(text):
            return counted
        first_ms, second_ms = _both(moment, self.zone)
        if self._stated is not self.zone and _both(moment, self._stated) != (first_ms, second_ms):
            hint = f"use {self.remedy(zone=self._stated)}"
            if self._declared:
                hint += ", or if the title is wrong, rename the column with --columns"
            elif not has_offset(self.zone, self._stated, moment.year):
                hint += ", or for local times, the name of their zone in the form Area/City"
            elif first_ms <= second_ms:
                hint += f", or for local times {self.remedy(zone=self.zone)}"
            message = f"the file states {example(self._statement)}, but {self.zone} has another offset at {text}"
            raise BadCell(message, text, hint)
        if self.has_ends and first_ms >= second_ms:
            earlier_ms, later_ms = _both(moment - MS, self.zone)
            if earlier_ms <= later_ms:
                return earlier_ms + 1, later_ms + 1
        return first_ms, second_ms

    def _warn_of_unused_note(self) -> None:
        if self._unused_note and not self.warning:
            self.warning = f"the file mentions {example(self._unused_note)}, but its times are read in {self.zone}; "
            self.warning += "for another zone, add `zone=` to the --field `time`"

    def is_end_of_repetition(self, second_ms: int) -> bool:
        """Whether a time with two instants is the end of the repeated hour, which `has_ends` makes ambiguous."""
        return not (EPOCH + second_ms * MS).astimezone(self.zone).fold

    def constant_offset_ms(self, start: datetime, end: datetime) -> int | None:
        """The offset of a period of local time, or None if its times need `localized`."""
        edges = (edge.replace(fold=fold) for edge in (start - MS, end) for fold in (0, 1))
        offset, *others = {zone.utcoffset(edge) for edge in edges for zone in (self.zone, self._stated)}
        self._warn_of_unused_note()
        return None if others or offset is None or self._unknown_note else offset // MS

    def remedy(self, *, zone: tzinfo | None = None, pattern: str | None = None, further: Iterable[str] = ()) -> str:
        """The option that changes one setting, and keeps the others."""
        words = [quoted_path("+".join([*self._parts.columns, *further]))]
        if pattern := self.pattern if pattern is None else pattern:
            words.append(f'format="{pattern}"' if " " in pattern else f"format={pattern}")
        if zone := zone or self._declared:
            words.append(f"zone={zone_option(zone)}")
        return f"`--field {shlex.quote('time=' + ' '.join(words))}`"

    def fixed_offset_hint(self, time_ms: int) -> str:
        """The remedy for a file without clock changes."""
        fixed = standard_offset(self.zone, (EPOCH + time_ms * MS).year)
        return f"if the device ignores daylight saving time, use {self.remedy(zone=fixed)}"

    def skipped(self, text: str, time_ms: int, *, can_shift: bool = True) -> BadCell:
        """The refusal of a time that the clocks skip."""
        hint = f"{self.fixed_offset_hint(time_ms)}; otherwise omit such rows with `--skipped-hour skip`"
        hint += ", or move them an hour on with `--skipped-hour shift`" if can_shift else ""
        return BadCell(f"{example(text)} does not exist in {self.zone}", text, hint)

    def _unknown_zone(self, text: str, name: str) -> BadCell:
        hint = "add `zone=` to the --field `time`, with a zone that has this abbreviation"
        if usual := stated_zone(usual_zone(name), self.zone):
            hint = f"name a zone that has it, as in {self.remedy(zone=usual.zone)}"
        return BadCell(f"{example(name)} is not an abbreviation of {self.zone}", text, hint)

    def _format_hint(self, text: str) -> str:
        for order in possible_orders([text]) if self.pattern else ():
            with suppress(ValueError):
                parse_in_order(text, order)
                return f"correct it, or let the format be detected with {self.remedy(pattern='')}"
        if DATE_AND_TIME.fullmatch(text) or self._orders:
            return "correct it, or delete the row"
        return """declare its format in the codes of strptime, such as --field 'time=COLUMN format="%d.%m.%Y %Hh%M"'"""


def with_zone_names(definition: str) -> str:
    """A `--field` for `parse_rule`, which refuses `%Z`. In a file, `%z` also matches the abbreviation of a zone."""
    return definition.replace("%Z", "%z")


def time_columns_of(path: str, names: Collection[str]) -> list[str]:
    """`Day+Clock` stands for two columns. A title may have a plus itself, as in `Time, GMT+02:00`."""
    pieces, columns = path.split("+"), list[str]()
    while pieces:
        titles = {count: matching_title("+".join(pieces[:count]), names) for count in range(len(pieces), 0, -1)}
        count = next((count for count, title in titles.items() if title in names), 1)
        columns.append(titles[count])
        del pieces[:count]
    return columns


def quoted_path(column: str) -> str:
    """A column as the path of a `--field`."""
    if re.fullmatch(r"\w[\w+/]*", column):
        return column
    return f"'{column}'" if '"' in column else f'"{column}"'


def _columns_text(names: Collection[str]) -> str:
    return f"the column{'s' if len(names) > 1 else ''} {' and '.join(map(example, names))}"


def _both(moment: datetime, zone: tzinfo) -> tuple[int, int]:
    return _milliseconds(moment.replace(tzinfo=zone)), _milliseconds(moment.replace(tzinfo=zone, fold=1))


def _milliseconds(moment: datetime) -> int:
    return (moment - EPOCH) // MS
