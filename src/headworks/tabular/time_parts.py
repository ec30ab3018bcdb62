"""Joins the cells that make up the time of a row, such as `06/13/2025`, `1`, `15`, `PM` and `EDT`. Pure.

Read next: `times.py`.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from datetime import UTC

from headworks.tabular.dates import CLOCK, DATE_AND_TIME
from headworks.tabular.stated_zones import ZONE_LABEL, is_zone, offset_text

Sample = Mapping[str, Sequence[str]]  # the cells of the first rows, by column
MINUTE = re.compile(r"minute|minuto|minuut|min|mn", re.IGNORECASE)
DIRECTIVES = {"minute": "%M", "second": "%S", "millisecond": "%f", "half": "%p"}
_UNITS = (  # each has a title and a limit, and continues a time with a certain ending
    ("minute", MINUTE, 60, r" \d\d?(:00)?$"),
    ("second", re.compile(r"second|sec|sekunde", re.IGNORECASE), 60, r" \d\d?:\d\d(:00)?$"),
    ("millisecond", re.compile(r"milli(second|sec|tm)|msec", re.IGNORECASE), 1000, r":\d\d:\d\d$"),
)
_DURATION = re.compile(r"(minute|min|second|sec|millisecond)s|minuten|sekunden", re.IGNORECASE)
_HALF = re.compile(r"[ap]\.?m\.?", re.IGNORECASE)
_HALF_TITLE = re.compile(r"a\.?m.{0,4}p\.?m\.?|meridie[mn]|column_\d+", re.IGNORECASE)
_LOCAL_CLOCK = re.compile(r"[ T](\d\d?)(:[\d:.]+)?( ?[AaPp][Mm])?$")
_RANGE = re.compile(
    r"(?P<start>.{6,30}?[ T]\d\d?:\d\d[\d:.]*(?: ?[AP]M|Z|[-+]\d\d:\d\d(?=/))?)(?P<dash> ?[-\u2013/] ?| to )"
    r"(?P<end>(?:\d+[-./]\d+[-./]\d+[ T])?\d\d?:\d\d[-+\d:.Z]*(?: ?[AP]M)?)(?: \((?P<zone>[^()]+)\))?"
)
_NORDIC_RANGE = re.compile(r" [Kk]l\. (\d\d)-(\d\d)$")


class TimeParts:
    """`columns` adds to the `named` ones those that change the time. With `has_format`, `omitted` has them instead.

    `notes` has the statements of a zone that `join` does not apply, in the form of a preamble.
    """

    def __init__(self, named: Sequence[str], sample: Sample, *, has_format: bool, has_zone: bool) -> None:
        self._sample, self._has_format = sample, has_format
        self.columns, self._roles = list(named), ["text"] * len(named)
        self.notes, self.warning, self.is_range = list[str](), "", False
        self.omitted = dict[str, str]()  # the role of each column
        self._find_ranges()
        self._assign_roles()
        if not has_zone:
            self._find_zone()
        hours = sample[named[1]][:1] if self._roles == ["text", "text"] and not has_format else []
        self.has_hour_numbers = any(map(str.isdecimal, hours))

    @property
    def is_plain(self) -> bool:
        """Whether `join` only puts spaces between the cells, and `:00` after a bare hour."""
        return not self.is_range and (self._has_format or set(self._roles) == {"text"})

    def join(self, cells: Sequence[str]) -> str:
        """The time, from the stripped cells of `columns`. A range is reduced to its start."""
        parts = dict(zip(self._roles, cells, strict=True))
        texts = [cell for role, cell in zip(self._roles, cells, strict=True) if role == "text" or self._has_format]
        if texts[1:] and not self._has_format and re.fullmatch(r"\d\d?", texts[1]):
            texts[1] = f"{texts[1]:0>2}:00"
        text = " ".join(texts).strip()
        if self.is_range and (match := _range(text)):
            text = match["start"]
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

    def _assign_roles(self) -> None:
        """The columns that follow the time may continue it. So may any that the user has named."""
        names = list(self._sample)
        named, kept = list(self.columns), 2 if not self._has_format else len(self.columns)
        further = [name for name in named[kept:] if MINUTE.fullmatch(name) or self._are_halves(name)]
        if further:
            del self.columns[kept:], self._roles[kept:]
        for role, title, limit, ending in _UNITS:
            others = (name for name in names if name not in self.columns and title.fullmatch(name))
            name = next((name for name in others if _are_below(self._sample[name], limit)), "")
            is_minimum = name.lower() == "min" and any(other.lower() == "max" for other in names)
            texts = self._texts() if name and not is_minimum else []
            if texts and (self.omitted or all(re.search(ending, text) for text in texts)):
                self._add(name, role)
        following = names[names.index(self.columns[-1]) + 1 :][:1]
        clocks = [_LOCAL_CLOCK.search(text) for text in self._texts()]
        if clocks and all(clock and not clock[3] for clock in clocks):
            is_short = all(clock and 0 < int(clock[1]) <= 12 for clock in clocks)
            for name in (name for name in names if name not in self.columns and self._are_halves(name)):
                if _HALF_TITLE.fullmatch(name) or name in further or (is_short and name in following):
                    self._add(name, "half")
                    break
                self.warning = f"the column {name!r} has AM and PM, but is not part of the time"
        for name in named:
            if name not in self.columns:
                self._add(name, "zone")
        self._check_following(following)

    def _check_following(self, following: Sequence[str]) -> None:
        """These may as well be readings, such as a duration or the time of sunrise."""
        is_date = not any(":" in text for text in self._texts())
        for name in (name for name in following if name not in self.columns):
            cells = self._sample[name]
            is_clock = is_date and (name.lower() == "hour" or any(re.fullmatch(CLOCK, cell) for cell in cells[:1]))
            if is_clock or (_DURATION.fullmatch(name) and _are_below(cells, 60)):
                self.warning = f"the column {name!r} is read as a field, not as part of the time"

    def _add(self, name: str, role: str) -> None:
        if self._has_format:
            self.omitted[name] = role
        else:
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
                self._add(name, "zone")
                return
            if is_labelled:
                may_change = is_known and first not in ("UTC", "GMT") and "/" not in first  # later in the year
                is_constant = len(set(cells)) == 1 and not (may_change and has_clock)
                self.notes.append(f"time zone: {first}" if is_constant else f"time zone: see the column {name}")
            elif is_known and first[0].isalpha():
                self.notes.append(f"{name}: {first}")


def has_date(text: str) -> bool:
    """Whether a cell is a date, a time or a range of times."""
    return bool(DATE_AND_TIME.fullmatch(match["start"] if (match := _range(text)) else text))


def _range(text: str) -> re.Match[str] | None:
    return _RANGE.fullmatch(_NORDIC_RANGE.sub(r" \1:00 - \2:00", text))


def _are_below(cells: Sequence[str], limit: int) -> bool:
    return any(cells) and all(len(cell) < 4 and cell.isdecimal() and int(cell) < limit for cell in filter(None, cells))
