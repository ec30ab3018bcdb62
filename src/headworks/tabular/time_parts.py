"""Joins the cells that make up the time of a row, such as `06/13/2025`, `1`, `15`, `PM` and `EDT`. Pure.

Read next: `times.py`.
"""

import re
from collections.abc import Collection, Mapping, Sequence
from datetime import UTC

from headworks.tabular.dates import CLOCK, DATE_AND_TIME
from headworks.tabular.stated_zones import ZONE_LABEL, is_zone, offset_text

Sample = Mapping[str, Sequence[str]]  # the cells of the first rows, by column
MINUTE = re.compile(r"minute|minuto|minuut|min|mn", re.IGNORECASE)
_HHMM = re.compile(r"(.*[ _(\[])?hh_?mm[)\]]?", re.IGNORECASE)
DIRECTIVES = {  # by role, in the order of a time
    "text": "%H",
    "minute": "%M",
    "second": "%S",
    "millisecond": "%f",
    "half": "%p",
    "zone": "%z",
}
_UNITS = {  # each has a title and a limit, and continues a time with a certain ending
    "minute": (re.compile(rf"{MINUTE.pattern}|mm|min(ute)?s|minuten", re.IGNORECASE), 60, r" \d\d?(:00)?$"),
    "second": (re.compile(r"sec(ond)?s?|sekunden?|ss", re.IGNORECASE), 60, r"[ T]\d\d?:\d\d(:00)?$"),
    "millisecond": (re.compile(r"milli(seconds?|sec|tm)|msec", re.IGNORECASE), 1000, r":\d\d:\d\d$"),
}
_CERTAIN_UNIT = re.compile(r"minute|minuto|minuut|second|sec|sekunde|milli(second|sec|tm)|msec", re.IGNORECASE)
_HOUR = re.compile(r"(.*[a-z_ ])?hour( ?\(.*)?|hh|hr", re.IGNORECASE)
_HALF = re.compile(r"[ap]\.?m\.?", re.IGNORECASE)
_HALF_TITLE = re.compile(r"a\.?m.{0,4}p\.?m\.?|meridie[mn]", re.IGNORECASE)
_LOCAL_CLOCK = re.compile(r"[ T](\d\d?)(:[\d:.]+)?( ?[AaPp][Mm])?$")
_RANGE = re.compile(
    r"(?P<start>.{6,30}?[ T]\d\d?:\d\d[\d:.]*(?: ?[AP]M|Z|[-+]\d\d:\d\d(?=/))?)(?P<dash> ?[-\u2013/] ?| to )"
    r"(?P<end>(?:\d+[-./]\d+[-./]\d+[ T])?\d\d?:\d\d[-+\d:.Z]*(?: ?[AP]M)?)(?: \((?P<zone>[^()]+)\))?"
)
_NORDIC_RANGE = re.compile(r" [Kk]l\. (\d\d)-(\d\d)$")


class TimeParts:
    """`columns` adds to the `named` ones those that can only be a part of the time, unless they are `reserved`.

    These are `added`, or with `has_format`, `omitted`. `doubtful` has those that may as well be readings. `notes` has
    the statements of a zone that `join` does not apply, in the form of a preamble.
    """

    def __init__(
        self, named: Sequence[str], sample: Sample, reserved: Collection[str], *, has_format: bool, has_zone: bool
    ) -> None:
        self._sample, self._reserved, self._has_format = sample, reserved, has_format
        has_clock = any(":" in cell for cell in sample[named[0]][:1])
        self.columns = list(named if has_format else named[: 1 if has_clock else 2])
        self._roles = ["text"] * len(self.columns)
        self.notes, self.added, self.is_range = list[str](), list[str](), False
        self.omitted, self.doubtful = dict[str, str](), dict[str, str]()  # the role of each column
        self._has_compact_clock = not has_format and any(
            is_compact_clock(name, sample[name]) for name in self.columns[1:]
        )
        self._find_ranges()
        for name in named[len(self.columns) :]:
            self._roles.append(self._role_of_named(name))
            self.columns.append(name)
        self.is_date = all(map(_is_date, self._texts()))
        self._find_hour()
        self._find_units()
        self._find_half()
        if not has_zone and "zone" not in self._roles:
            self._find_zone()
        hours = sample[self.columns[1]][:1] if self._roles == ["text", "text"] and not has_format else []
        self.has_hour_numbers = any(map(str.isdecimal, hours)) and not self._has_compact_clock

    @property
    def is_plain(self) -> bool:
        """Whether `join` only puts spaces between the cells, and `:00` after a bare hour."""
        is_rewritten = self.is_range or self._has_compact_clock
        return not is_rewritten and (self._has_format or set(self._roles) == {"text"})

    def join(self, cells: Sequence[str]) -> str:
        """The time, from the stripped cells of `columns`. A range is reduced to its start."""
        parts = dict(zip(self._roles, cells, strict=True))
        texts = [cell for role, cell in zip(self._roles, cells, strict=True) if role == "text" or self._has_format]
        if self._has_compact_clock and re.fullmatch(r"\d{1,4}", texts[1]):
            digits = texts[1].zfill(4)
            texts[1] = f"{digits[:2]}:{digits[2:]}"
        elif texts[1:] and not self._has_format and re.fullmatch(r"\d\d?", texts[1]):
            texts[1] = f"{texts[1]:0>2}:00"
        text = " ".join(texts).strip()
        if self.is_range and (match := _range(text)):
            text = _start_of(match)
        if self._has_format or not text:
            return text
        if "minute" in parts:
            text = f"{text.removesuffix(':00')}:{parts['minute'].zfill(2) if parts['minute'] else ''}"
        if "second" in parts:
            text = re.sub(r"(:\d\d):00$", r"\1", text) + f":{parts['second'].zfill(2) if parts['second'] else ''}"
        if "millisecond" in parts:
            text += f".{parts['millisecond']:0>3}"
        if "half" in parts:
            half = parts["half"].replace(".", "").upper() or "?"
            is_redundant = half == "PM" and (clock := _LOCAL_CLOCK.search(text)) and int(clock[1]) > 12
            text += "" if is_redundant else f" {half}"
        return f"{text} {offset_text(parts['zone']) or parts['zone']}".strip() if "zone" in parts else text

    def _texts(self) -> list[str]:
        return list(filter(None, map(self.join, zip(*(self._sample[name] for name in self.columns), strict=True))))

    def _find_ranges(self) -> None:
        """`10:00-11:00` could have an offset, but then the end would not keep changing."""
        matches = list(filter(None, map(_range, self._texts())))
        if not matches:
            return
        first = matches[0]
        is_like_offset = first["dash"] in ("-", " -") and not DATE_AND_TIME.fullmatch(first["end"])
        is_chained = any(match["start"].endswith(first["end"]) for match in matches[1:2])
        is_chained = is_chained and matches[1]["end"] != first["end"]
        self.is_range = not is_like_offset or is_chained or len({match["end"] for match in matches}) > 8
        self.notes += [f"time zone: {first['zone']}"] if first["zone"] else []

    def _role_of_named(self, name: str) -> str:
        if self._are_halves(name):
            return "half"
        roles = (role for role, (title, _, _) in _UNITS.items() if title.fullmatch(name) and role not in self._roles)
        is_number = any(map(str.isdecimal, self._sample[name][:1])) and not ZONE_LABEL.search(name.replace("_", " "))
        return next(roles, "text" if is_number else "zone")  # an hour must not pass for an offset

    def _others(self) -> list[str]:
        return [name for name in self._sample if name not in (*self.columns, *self.omitted, *self.doubtful)]

    def _follows_time(self, name: str) -> bool:
        names = list(self._sample)
        return names.index(name) - 1 in map(names.index, (*self.columns, *self.omitted))

    def _find_hour(self) -> None:
        """Beside a date, it may be a reading such as the time of sunrise."""
        for name in self._others() if self.is_date else ():
            cells = self._sample[name]
            is_clock = self._follows_time(name) and any(re.fullmatch(CLOCK, cell) for cell in cells[:1])
            if is_clock or (_HOUR.fullmatch(name) and _are_below(cells, 26)):
                self.doubtful[name] = "text"
                return

    def _find_units(self) -> None:
        """Only a bare hour lacks its minutes. Smaller units are certain if they continue such columns."""
        rows = zip(*(self._sample[name] for name in self.columns), strict=True)
        is_open = not self.is_date and all(re.search(r" \d\d?$", " ".join(row)) for row in rows if any(row))
        has_maximum = any(name.lower() == "max" for name in self._sample)
        for role, (title, limit, ending) in _UNITS.items():
            titled = (name for name in self._others() if title.fullmatch(name) and role not in self._roles)
            name = next((name for name in titled if _are_below(self._sample[name], limit)), "")
            if not name or (name.lower() == "min" and has_maximum):
                continue
            if self.omitted or self.doubtful or all(re.search(ending, text) for text in self._texts()):
                is_next = role == "minute" or (self._follows_time(name) and bool(self.added or self.omitted))
                is_certain = is_open and is_next and not self.doubtful and bool(_CERTAIN_UNIT.fullmatch(name))
                self._add(name, role, is_certain=is_certain)

    def _find_half(self) -> None:
        clocks = [_LOCAL_CLOCK.search(text) for text in self._texts()]
        if not clocks or not all(clock and not clock[3] for clock in clocks):
            return
        hours = [int(clock[1]) for clock in clocks if clock]
        for name in filter(self._are_halves, self._others()) if max(hours) <= 12 else ():
            is_untitled = re.fullmatch(r"column_\d+", name) and self._follows_time(name)
            self._add(name, "half", is_certain=bool(is_untitled or _HALF_TITLE.fullmatch(name)))
            return

    def _add(self, name: str, role: str, *, is_certain: bool) -> None:
        if name in self._reserved or not is_certain:
            if is_certain or name not in self._reserved:
                self.doubtful[name] = role
        elif self._has_format:
            self.omitted[name] = role
        else:
            self.added.append(name)
            self.columns.append(name)
            self._roles.append(role)

    def _are_halves(self, name: str) -> bool:
        cells = self._sample[name]
        return any(cells) and all(map(_HALF.fullmatch, filter(None, cells)))

    def _find_zone(self) -> None:
        has_clock = any(":" in text for text in self._texts()[:1])
        is_local = has_clock and bool(_LOCAL_CLOCK.search(self._texts()[0])) and not self._has_format
        for name, cells in self._sample.items():
            if name in self.columns or not (first := next(filter(None, cells), "")):
                continue
            is_labelled = bool(ZONE_LABEL.search(name.replace("_", " ")))
            is_known = is_zone(first, UTC) or (is_labelled and bool(offset_text(first)))
            if is_local and is_known and (is_labelled or name.lower() in ("zone", "offset")):
                self._add(name, "zone", is_certain=is_labelled)
                if is_labelled:
                    return
                continue
            if is_labelled:
                may_change = is_known and first not in ("UTC", "GMT") and "/" not in first  # later in the year
                is_constant = len(set(cells)) == 1 and not (may_change and has_clock)
                self.notes.append(f"time zone: {first}" if is_constant else f"time zone: see the column {name}")
            elif is_known and first[0].isalpha() and name not in self._reserved:
                self.notes.append(f"{name}: {first}")


def has_date(text: str) -> bool:
    """Whether a cell is a date, a time or a range of times."""
    return bool(DATE_AND_TIME.fullmatch(match["start"] if (match := _range(text)) else text))


def is_compact_clock(name: str, cells: Sequence[str]) -> bool:
    """Whether a column has times such as `0015`. Spreadsheets drop the zeros, so only its title tells 15 from 15:00."""
    return bool(_HHMM.fullmatch(name)) and any(map(str.isdecimal, cells[:1]))


def _is_date(text: str) -> bool:
    return bool((match := DATE_AND_TIME.fullmatch(text)) and not match["H"])


def _start_of(match: re.Match[str]) -> str:
    """In `11:00 - 1:00 PM`, the start is in the other half of the day, and in `2:00 - 3:00 PM` in the same."""
    start, end = (re.search(rf"(?<![\d:]){CLOCK}$", match[name]) for name in ("start", "end"))
    if not (start and end and end["p"]) or start["p"] or not 0 < int(start["H"]) <= 12:
        return match["start"]
    first, last = ((int(clock["H"]) % 12, clock["M"]) for clock in (start, end))
    return f"{match['start']} {'PM' if (first <= last) == (end['p'] == 'PM') else 'AM'}"


def _range(text: str) -> re.Match[str] | None:
    return _RANGE.fullmatch(_NORDIC_RANGE.sub(r" \1:00 - \2:00", text))


def _are_below(cells: Sequence[str], limit: int) -> bool:
    return any(cells) and all(len(cell) < 4 and cell.isdecimal() and int(cell) < limit for cell in filter(None, cells))
