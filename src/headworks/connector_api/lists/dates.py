"""The columns `valid_from` and `valid_until`, which let a list change without rewriting the past. Pure.

In a spec, the dated rows are packed separately from the list itself, with their times in the hidden columns `FROM` and
`UNTIL`. Read next: `signals/labels.py` and `signals/grouping.py`, which apply them.
"""

import re
from collections import defaultdict
from collections.abc import Hashable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta, tzinfo
from itertools import pairwise
from typing import NamedTuple

from headworks.connector_api.lists.device_lists import Row
from headworks.connector_api.lists.formats import ListFormat, ListTable, TagsFormat
from headworks.connector_api.lists.names import resolve_names
from headworks.errors import Refused

OPTION = "dated"
VALID_FROM, VALID_UNTIL = COLUMNS = ("valid_from", "valid_until")
FROM, UNTIL = "$from", "$until"  # no title yields these names; the cells are ISO 8601 times with an offset
ALWAYS = range(-(2**62), 2**62)
YEARS = range(1971, 9000)
_NO_END = re.compile(r"9999-12-31\b.*|31\.12\.9999\b.*")  # as ERP systems write it
_DOTTED = re.compile(r"(\d{1,2})\.(\d{1,2})\.(\d{4})\b(.*)")


class Validity(NamedTuple):
    """None means without a limit. `end` is exclusive."""

    start: datetime | None = None
    end: datetime | None = None

    @property
    def cells(self) -> Row:
        """The hidden columns."""
        return {FROM: self.start and self.start.isoformat(), UNTIL: self.end and self.end.isoformat()}

    @property
    def period(self) -> range:
        """In milliseconds."""
        start_ms = round(self.start.timestamp() * 1000) if self.start else ALWAYS.start
        return range(start_ms, round(self.end.timestamp() * 1000) if self.end else ALWAYS.stop)


def parse_moment(text: str, zone: tzinfo) -> datetime | None:
    """A date with an optional time, as in `2026-02-01 06:00` or `1.2.2026`. None if it is invalid."""
    if dotted := _DOTTED.fullmatch(text):
        text = f"{dotted[3]}-{dotted[2]:0>2}-{dotted[1]:0>2}{dotted[4]}"
    with suppress(ValueError):
        moment = datetime.fromisoformat(text)
        return moment if moment.tzinfo else moment.replace(tzinfo=zone)
    return None


def period_of(row: Row) -> range:
    """The milliseconds in which a packed row is valid."""
    return Validity(*(datetime.fromisoformat(row[name]) if row.get(name) else None for name in (FROM, UNTIL))).period


@dataclass
class ListDates:
    """The dates of one list while it is read. With `now_ms`, it is a stage's, and keeps only its current rows.

    Unless it `is_dated`, the two columns are like any others. `history` gets all rows of the names that have a date,
    with only their labels. The column `scope` divides the list into parts that may have the same names.
    """

    zone: tzinfo
    now_ms: int | None = None
    scope: str = ""
    is_dated: bool = False
    has_dates: bool = False
    history: list[Row] = field(default_factory=list)
    _validities: dict[int, Validity] = field(default_factory=dict)  # by line

    def read(self, line: int, cells: Mapping[str, str]) -> None:
        """Parse the cells of the two columns. Raises Refused."""
        validity = Validity(*(self._moment(name, cells.get(name, "")) for name in COLUMNS))
        if not validity.period:
            hint = f"`{VALID_UNTIL}` is the first day on which the row no longer applies"
            raise Refused(f"`{VALID_UNTIL}` is not after `{VALID_FROM}`", hint=hint)
        if self.now_ms is not None and any(item and item.timestamp() * 1000 > self.now_ms for item in validity):
            hint = "a stage does not change its list by itself; add the date once it has come"
            raise Refused("the row has a date in the future", hint=hint)
        self._validities[line] = validity

    def _moment(self, name: str, text: str) -> datetime | None:
        if not text or (name == VALID_UNTIL and _NO_END.fullmatch(text)):
            return None
        if (moment := parse_moment(text, self.zone)) and moment.year in YEARS:
            return moment
        raise Refused(f"`{name}` is not a valid date", hint="write 2026-02-01 or 2026-02-01 06:00, or leave it empty")

    def apply(self, table: ListTable, list_format: ListFormat) -> None:
        """Check the periods of each name, fill `history`, and leave one row for each name that is in use."""
        tags = list_format if isinstance(list_format, TagsFormat) and list_format.keeps_other_columns else None
        rows = _with_keys(table, tags) if tags else table.rows
        lines_by_name = defaultdict[Hashable, list[int]](list)
        for line, row in rows.items():
            lines_by_name[row["name"], row.get(self.scope)].append(line)
        dated = [lines for lines in lines_by_name.values() if any(any(self._validities[line]) for line in lines)]
        for lines in dated:
            self._check_periods(table, sorted(lines, key=lambda line: self._validities[line].period.start))
        lines, kept = [line for lines in dated for line in lines], {"name", *table.other_titles}
        if tags:  # the labels of a device depend on all its tags
            devices = {rows[line].get("device") for line in lines} - {None}
            lines = sorted({*lines, *(line for line, row in rows.items() if row.get("device") in devices)})
            kept.add("device")
        for line in lines:
            labels = {name: cell for name, cell in rows[line].items() if name in kept}
            self.history.append(labels | self._validities[line].cells)
        if self.now_ms is not None:
            table.rows = {line: row for line, row in table.rows.items() if self._validities[line].end is None}
            if lines and not table.rows:
                raise Refused("none of its rows is valid now", hint="remove the stage")
        else:
            superseded = {line for lines in dated for line in lines[:-1]}
            table.rows = {line: row for line, row in table.rows.items() if line not in superseded}

    def _check_periods(self, table: ListTable, lines: list[int]) -> None:
        findings, name = table.findings, table.rows[lines[0]]["name"][:80]
        for earlier_line, line in pairwise(lines):
            earlier, later = self._validities[earlier_line], self._validities[line]
            if later.period.start < earlier.period.stop:
                hint = f"set `{VALID_UNTIL}` of the earlier row to `{VALID_FROM}` of the later one"
                findings.refuse(f"the period of `{name}` overlaps that in {findings.noun} {earlier_line}", hint, line)
            elif earlier.end and later.start and later.start - earlier.end == timedelta(days=1):
                hint = f"`{VALID_UNTIL}` is the first day on which a row no longer applies"
                findings.warn(f"no row of `{name}` is valid on {earlier.end:%Y-%m-%d}", hint, line)


def _with_keys(table: ListTable, tags: TagsFormat) -> dict[int, Row]:
    """Copies of the rows, each named by the key of its records."""
    copy = replace(table, rows={line: dict(row) for line, row in table.rows.items()})
    resolve_names(copy, tags)
    return {line: tags.translate(row) for line, row in copy.rows.items()}
