"""Finds the header among the first rows of a table, and matches the titles that options name. Pure.

The search starts from the data, whose last rows show which columns have times, numbers and text. Rows that cannot be
such data are *labels*: titles, units, or the names of devices. Called by `layout.py`.
"""

import re
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from itertools import islice
from typing import NamedTuple

from headworks.errors import Refused
from headworks.model.signals.validity import OUTAGE_MARKERS
from headworks.tabular.columns import BLANKS, MISSING

EVIDENCE_ROWS = 5
TAIL_ROWS = 25  # enough to reach above a footer
CHOICES_MAX = 4
_MONTH = "(?:jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]*"
_TIME = re.compile(
    rf"(?:[a-z]{{3}},? )?(?:\d{{1,4}}[-/. ] ?{_MONTH}|{_MONTH} +\d|\d{{1,4}}([-/.])\d\d?\1\d{{1,4}}(?![.\d]))"
    r"|\d\d?:\d\d|\d{8}[T:]\d{4}|1\d{9}(?:\d{3})?$",
    re.IGNORECASE,
)
_NUMBER_OR_TIME = re.compile(r"[-+]?[0-9][0-9.,:/TZ +-]*(?:[eE][-+][0-9]+)?")
_TIME_TITLE = re.compile(r"(?<![a-z])(?:date|time|datum|zeit|uhrzeit)(?:time|stamp|stempel)?(?![a-z]| ?zone)", re.I)
_UNIT = re.compile(
    r"[\[(].*[\])]|[°%µ].{0,8}|\w{1,4}/\w{1,4}|[kMGm]?(?:W|Wh|V|A|VA|VAr|var|varh|Hz|Pa|J|bar|g|m|s|l)|m[23²³]|hPa"
    r"|[CFKh]|min|ppm|rpm|psi|(?i:deg.{0,10}|UTC|.*(?:yy|hh:mm).*)"
)
_MARKERS = OUTAGE_MARKERS | BLANKS | MISSING

Row = tuple[int, list[str]]  # the line and the cells


class AmbiguousHeader(Refused):
    """Several rows above the data could have the titles."""


class Header(NamedTuple):
    """The positions of the titles and of the first row below their labels, in the list of rows."""

    titles: int
    data: int


class _Data:
    """The kinds of columns in a table. `start` is the position of the first row that is certainly data."""

    def __init__(self, rows: Sequence[Row]) -> None:
        length = usual_length(rows)
        last = _last_data(rows, length)
        columns = [[cell.strip() for cell in column if _is_filled(cell)] for column in zip(*last, strict=True)]
        self.time = next((index for index, cells in enumerate(columns) if _mostly(is_time, cells)), None)
        self.numbers = {index for index, cells in enumerate(columns) if _mostly(_NUMBER_OR_TIME.fullmatch, cells)} - {
            self.time
        }
        self.texts = {index for index, cells in enumerate(columns) if cells} - self.numbers - {self.time}
        starts = (index for index, (_, cells) in enumerate(rows) if len(cells) >= length and self._is_data(cells))
        self.start = next(starts, 0) if last else 0

    def _is_data(self, cells: list[str]) -> bool:
        return has_values(cells) if self.time is None else is_time(cells[self.time])

    def is_units(self, cells: list[str]) -> bool:
        """A row of data may have a text such as `A`, but not in place of its numbers. Dashes stand for no unit."""
        if self.time is not None and not "".join(cells).strip("- "):
            return True
        filled = _filled(cells)
        units = {index for index in filled if _UNIT.fullmatch(cells[index].strip())} - self.texts
        has_enough = len(units) > bool(filled & self.texts)
        return has_enough and 2 * len(units) >= len(filled - {self.time}) and not has_values(cells)

    def has_words_for_numbers(self, cells: list[str]) -> bool:
        """Whether the row has text in columns of numbers, and in no column of text."""
        filled = _filled(cells)
        return bool(filled & self.numbers) and not filled & self.texts and not has_values(cells)

    def has_time_title(self, cells: list[str]) -> bool:
        """Whether the cell above the times is a title such as `Date`."""
        return self.time is not None and any(map(_TIME_TITLE.search, cells[self.time : self.time + 1]))

    def title_count(self, cells: list[str]) -> int:
        """The number of different titles, besides that of the time."""
        return len({cell.strip() for index, cell in enumerate(cells) if index != self.time} - {""})


def _last_data(rows: Sequence[Row], length: int) -> list[list[str]]:
    """The last rows with a time, because a footer has numbers too. If there are none, those with a number."""
    tail = [cells for _, cells in reversed(rows[-TAIL_ROWS:]) if len(cells) == length]
    timed = list(islice((cells for cells in tail if any(map(is_time, cells))), EVIDENCE_ROWS))
    return timed or list(islice(filter(has_values, tail), EVIDENCE_ROWS))


def find_header(rows: Sequence[Row], *, is_first: bool, has_times: bool) -> Header:
    """The user may have declared that the header `is_first`. If the table `has_times`, no row without one is data.

    Raises Refused.
    """
    data = _Data(rows)
    titles = 0 if is_first else _find_titles(rows, data)
    below = [cells for _, cells in rows[titles + 1 : data.start]]

    def is_label(cells: list[str]) -> bool:
        if data.time is None:
            return data.is_units(cells)
        if has_times:
            return not any(re.match(r"\s*[-+]?\d", cell) for cell in cells) or data.is_units(cells)
        return data.is_units(cells) or data.has_words_for_numbers(cells)

    return Header(titles, data.start if below and all(map(is_label, below)) else titles + 1)


def _find_titles(rows: Sequence[Row], data: _Data) -> int:
    """Usually the first row that spans the table. Rows above it are skipped only if they cannot be data."""
    length = usual_length(rows)
    width = max(width_of(cells) for _, cells in rows if len(cells) == length)
    first = next(index for index, (_, cells) in enumerate(rows) if width_of(cells) >= width)
    rivals = [index for index in range(first + 1, data.start) if _could_be_titles(rows[index][1], data, width)]
    if rivals:
        return _choose(rows, [first, *rivals], data)
    line, cells = rows[first]
    if has_values(cells):
        names = ",".join(f"column_{number}" for number in range(1, width + 1)) if width <= 30 else "a,b,c"
        data_line = line if data.time is None else rows[data.start][0]
        start = f"--data-line {data_line} " if data_line > 1 else ""
        hint = f"name the columns with `{start}--columns {names}`, or confirm the header with `--header-line {line}`"
        raise Refused(f"line {line} looks like data rather than a header", hint=hint)
    is_set_apart = not first or rows[first - 1][0] < line - 1
    has_data_below = data.start > first or any(has_values(cells) for _, cells in rows[first + 1 : first + 5])
    if not is_set_apart and not has_data_below:
        hint = f"choose one, as with `--header-line {line}`; also check --delimiter"
        raise Refused(f"the header could be on line {rows[0][0]} or line {line}", hint=hint)
    return first


def _could_be_titles(cells: list[str], data: _Data, width: int) -> bool:
    if width_of(cells) < width or has_values(cells):
        return False
    if data.time is None:
        return data.has_words_for_numbers(cells) and data.title_count(cells) == width > 1 and not data.is_units(cells)
    if data.is_units(cells):
        return False
    if not data.numbers:  # any row of text could be data
        return any(_TIME_TITLE.match(cell.strip()) for cell in cells[data.time : data.time + 1])
    has_titles = data.has_time_title(cells) or data.has_words_for_numbers(cells) or data.title_count(cells) == width - 1
    return has_titles and bool(data.numbers & _filled(cells))


def _choose(rows: Sequence[Row], candidates: list[int], data: _Data) -> int:
    """The only row with the most different titles, or among several such the only one that names the time.

    Raises Refused if there is none, or if the two signs point to different rows.
    """
    counts = {index: data.title_count(rows[index][1]) for index in candidates if not has_values(rows[index][1])}
    richest = [index for index, count in counts.items() if count == max(counts.values())]
    timed = [index for index in counts if data.has_time_title(rows[index][1])]
    best = [index for index in richest if index in timed] if timed else richest
    follows_values = len(counts) < len(candidates)  # that row may be the data of a file without a header
    if len(best) == 1 and data.time is not None and (timed or not follows_values):
        return best[0]
    likely = sorted(candidates, key=lambda index: (index in richest, index in timed, index), reverse=True)
    lines = " or ".join(f"line {rows[index][0]}" for index in likely[:CHOICES_MAX])
    remedy = f"--header-line {rows[likely[0]][0]} --data-line {rows[data.start][0]}"
    hint = f"choose one, as with `{remedy}`; --columns replaces its titles"
    raise AmbiguousHeader(f"the header could be on {lines}", hint=hint)


def may_be_labels(header: list[str], cells: list[str]) -> bool:
    """Whether only later rows can show if this row of a growing file is data."""
    has_labels = any(map(_TIME_TITLE.search, header + cells)) or any(_UNIT.fullmatch(cell.strip()) for cell in cells)
    return (has_labels or not header[0].strip()) and not has_values(cells)


def is_time(cell: str) -> bool:
    """Whether a cell begins like a date or a time."""
    return bool(_TIME.match(cell.strip()))


def has_values(cells: Sequence[str]) -> bool:
    """Whether any cell is a number or a time."""
    return any(_NUMBER_OR_TIME.fullmatch(text) or _TIME.match(text) for text in map(str.strip, cells))


def usual_length(rows: Sequence[Row]) -> int:
    """Only the second half counts, because title rows can outnumber the rows of a short table."""
    half = rows[len(rows) // 2 :]
    if not has_values(half[0][1]):  # the title rows may even reach into it
        half = [row for row in half if is_time(row[1][0])] or half
    return Counter(len(cells) for _, cells in half).most_common(1)[0][0]


def width_of(cells: Sequence[str]) -> int:
    """The number of cells, not counting trailing empty ones."""
    width = len(cells)
    while width and not cells[width - 1].strip():
        width -= 1
    return width


def matching_title(name: str, titles: Collection[str]) -> str:
    """The title that an option means, in any letter case. The name itself if no title matches, or several do."""
    matches = [title for title in titles if title.casefold() == name.casefold()]
    return matches[0] if len(matches) == 1 else name


def spelled_as(paths: Collection[str], titles: Sequence[str]) -> list[str]:
    """The titles in the letter case of the `fields` that read them, because the paths of a record are exact."""
    spellings = {matching_title(path, titles): path for path in paths}
    return [title if title in paths else spellings.get(title, title) for title in titles]


def _filled(cells: Sequence[str]) -> set[int]:
    return {index for index, cell in enumerate(cells) if _is_filled(cell)}


def _is_filled(cell: str) -> bool:
    return cell.strip().lower() not in _MARKERS


def _mostly(matches: Callable[[str], object], cells: Sequence[str]) -> bool:
    return 2 * sum(bool(matches(cell)) for cell in cells) > len(cells)
