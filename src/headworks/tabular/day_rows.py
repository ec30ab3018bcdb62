"""Reads the layout of utilities: one row per day, with a column for each interval. Pure.

Titles may be the starts of the intervals (`00:00`), their ends (`00:15` to `24:00`), ranges or numbers. On the day of
a clock change, some programs leave cells empty, and others write fewer or more of them.
"""

import re
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime, timedelta, tzinfo
from functools import lru_cache
from itertools import groupby
from typing import NamedTuple

from headworks.tabular.columns import BLANKS, BadCell
from headworks.tabular.dates import CLOCK, since_midnight
from headworks.tabular.layout import CsvOptions
from headworks.tabular.times import TimeReader

DAY_MINUTES = 1440
_STEPS_MINUTES = (60, 30, 15, 10, 5)
_CLOCK = re.compile(rf"[^\d]{{0,12}}{CLOCK}(?P<end> ?[-\u2013] ?\d\d?:\d\d.{{0,6}})?[^\d]{{0,12}}")
_NUMBER = re.compile(r"(?:h|hh|he|hr|hour|p|period|interval|kwh)?[ _]?(\d{1,3})", re.IGNORECASE)
_Slot = tuple[int, int]  # the minute of the day at which an interval starts, and 1 for its second occurrence


class DayColumns(NamedTuple):
    """The columns from `start` on have the intervals. Numbered ones count the elapsed intervals, not the clock's."""

    start: int
    slots: list[_Slot]
    step_minutes: int
    is_numbered: bool
    has_ends: bool

    @property
    def stop(self) -> int:
        """The index after the last interval."""
        return self.start + len(self.slots)

    def readings(
        self, day: str, cells: list[str], times: TimeReader, options: CsvOptions
    ) -> tuple[Sequence[int], list[str]]:
        """The start and the cell of each interval. `cells` are those of the intervals. Raises BadCell."""
        midnight_ms = times.instants(day)[0]
        instants = _instants_of_day(midnight_ms, times.zone, self.step_minutes)
        usual, count = DAY_MINUTES // self.step_minutes, len(instants)
        filled = next((at for at in range(len(cells), 0, -1) if cells[at - 1].strip() not in BLANKS), 0)
        if count == usual == len(self.slots) == len(cells) or not filled:
            return list(instants.values())[: len(cells)], cells[:count]
        slots = self.slots[: len(cells)]
        strays = [slot for slot, cell in zip(slots, cells) if slot not in instants and cell.strip() not in BLANKS]  # noqa: B905
        if count > usual and self.is_numbered:
            is_in_sequence = filled > usual
        else:
            is_in_sequence = len(cells) == count != len(self.slots) or (count < usual and bool(strays))
        if is_in_sequence and filled <= count:
            return list(instants.values())[: len(cells)], cells[:count]
        is_omitted = count < usual and options.skipped_hour == "skip"
        if len(cells) != len(self.slots) or (strays and not is_omitted):
            hint = f"{times.fixed_offset_hint(midnight_ms)}; otherwise omit the hour with `--skipped-hour skip`"
            message = f"{day} has {count} intervals in {times.zone}, but the row has {filled} values"
            raise BadCell(message, day, hint if count < usual == filled else "correct the row, or the zone")
        by_slot = dict(zip(slots, cells, strict=True))
        repeated = [minute for minute, occurrence in instants if occurrence and (minute, 1) not in by_slot]
        if repeated and not options.repeated_hour:
            hint = f"{times.fixed_offset_hint(midnight_ms)}; otherwise add `--repeated-hour first`, second or skip"
            raise BadCell(f"{day} has {count} intervals in {times.zone}, but the row has {usual}", day, hint)
        for minute in repeated if options.repeated_hour != "first" else ():
            cell = by_slot.pop((minute, 0))
            by_slot |= {(minute, 1): cell} if options.repeated_hour == "second" else {}
        return list(instants.values()), [by_slot.get(slot, "") for slot in instants]


@lru_cache(maxsize=1024)
def _instants_of_day(midnight_ms: int, zone: tzinfo, step_minutes: int) -> dict[_Slot, int]:
    instants = dict[_Slot, int]()
    day, time_ms = datetime.fromtimestamp(midnight_ms / 1000, zone).date(), midnight_ms
    while (moment := datetime.fromtimestamp(time_ms / 1000, zone)).date() == day:
        instants[moment.hour * 60 + moment.minute, moment.fold] = time_ms
        time_ms += step_minutes * 60_000
    return instants


def day_columns(titles: Sequence[str]) -> DayColumns | None:
    """None unless adjacent titles cover a day."""
    for form in (_CLOCK, _NUMBER):
        start = 0
        for is_match, group in groupby((form.fullmatch(title.strip()) for title in titles), bool):
            matches = list(group)
            if is_match and len(matches) >= 24:
                with suppress(ValueError):
                    return (_by_clock if form is _CLOCK else _by_number)(start, list(filter(None, matches)))
            start += len(matches)
    return None


def _by_clock(start: int, matches: list[re.Match[str]]) -> DayColumns:
    minutes = [since_midnight(match) // timedelta(minutes=1) for match in matches]
    step = minutes[1] - minutes[0]
    has_ends = minutes[0] > 0
    minutes = [(minute - minutes[0]) % DAY_MINUTES for minute in minutes] if minutes[0] in (0, step) else []
    if step not in _STEPS_MINUTES or set(minutes) != set(range(0, DAY_MINUTES, step)) or minutes.count(0) > 1:
        raise ValueError("the titles do not cover a day")
    seen, slots = Counter[int](), list[_Slot]()
    for minute in minutes:
        slots.append((minute, seen[minute]))
        seen[minute] += 1
    if sorted(set(minutes)) != [minute for minute, occurrence in slots if not occurrence]:
        raise ValueError("the titles are not in order")
    return DayColumns(start, slots, step, is_numbered=False, has_ends=has_ends)


def _by_number(start: int, matches: list[re.Match[str]]) -> DayColumns:
    numbers = [int(match[1]) for match in matches]
    steps = [step for step in _STEPS_MINUTES if len(numbers) * step in (DAY_MINUTES, DAY_MINUTES + 60)]
    if not steps or numbers[0] > 1 or numbers != list(range(numbers[0], numbers[0] + len(numbers))):
        raise ValueError("the titles do not count the intervals of a day")
    slots = [(index * steps[0], 0) for index in range(len(numbers))]
    return DayColumns(start, slots, steps[0], is_numbered=True, has_ends=numbers[0] == 1)
