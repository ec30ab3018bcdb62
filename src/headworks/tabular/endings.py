"""Finds where the data of an export ends: above a footer, or an unfinished last line.

Many finished files lack a final newline, so that alone proves nothing. The last line counts as unfinished if it has
too few cells, or if its last number lacks the notation of all those above it: `1.25` below `1.100000E-2`.
"""

import csv
import io
import re
from collections.abc import Sequence
from itertools import islice
from typing import IO, NamedTuple

from headworks.foundation.sizes import pluralize
from headworks.tabular.dates import DATE_AND_TIME
from headworks.tabular.layout import LINE_CHARACTERS_MAX, CsvRow, TableLayout, read_rows

EDGE_ROWS_MAX = 20  # of a footer, and between the header and the data
TAIL_ROWS = 200
EVIDENCE_DIGITS_MIN = 6  # fewer may agree by chance
WINCC_COUNT = "$RT_COUNT$"
_FRACTION = re.compile(r"[-+]?\d+[.,](?P<decimals>\d+)(?P<exponent>[eE][-+]?\d+)?")
_NUMBER = re.compile(r"[-+]?\d+(?:[.,](?P<decimals>\d+))?")
_SUMMARY = re.compile(r"\b(tota|sum|gesamt|av(g|er)|mean|mittel|min|max|count)", re.IGNORECASE)
_BROKEN_NUMBER = re.compile(r"[-+]?\d+([.,]|([.,]\d+)?[eE][-+]?)|[-+]")


class Extent(NamedTuple):
    """The layout without the lines that are not data, and a warning for each omission."""

    layout: TableLayout
    warnings: list[str]
    unfinished_line: int = 0
    footer: Sequence[str] = ()
    has_all_cells: bool = True  # of the unfinished line


def data_extent(file: IO[str], layout: TableLayout, *, has_times: bool) -> Extent:
    """If `has_times`, rows at the end that have no time are omitted. A given last line is final."""
    warnings = list[str]()
    dated = list[int]()
    if has_times:
        rows = read_rows(file, layout.delimiter, layout.last_line, strict=False)
        head = list(islice((row for row in rows if row.line >= layout.data_line), EDGE_ROWS_MAX))
        first = next((row for row in head if layout.fits(row) and _dated_columns(row)), None)
        dated = _dated_columns(first) if first else []
    if layout.last_line:
        return Extent(layout, warnings)
    count, lines = _tail(file)
    lines = lines[max(0, layout.data_line - (count - len(lines) + 1)) :]
    rows_below = [_cells(line, layout.delimiter) for line in lines]
    footer = _footer_length(lines, rows_below, dated)
    if labelled := [cells for cells in rows_below[len(lines) - footer :] if any(cells)]:
        label = next(filter(None, labelled[0]))
        warnings.append(f"skipped a footer of {pluralize(len(labelled), 'row')} that begins with {label[:40]!r}")
    if footer or not lines or lines[-1].endswith(("\n", "\r")):
        return Extent(
            layout._replace(end_line=count - footer), warnings, 0, [" ".join(cells)[:500] for cells in labelled]
        )
    above = [cells for cells in rows_below[:-1] if len(cells) >= len(layout.names) and any(cells)]
    is_finished = _is_finished(lines, rows_below[-1], above, len(layout.names))
    if is_finished is None:
        warnings.append(f"line {count} has no line end; if the file is still being written, its last value may be cut")
    if is_finished is False:
        has_all_cells = len(rows_below[-1]) >= len(layout.names) and lines[-1].count('"') % 2 == 0
        return Extent(layout._replace(end_line=count - 1), warnings, count, (), has_all_cells)
    return Extent(layout._replace(end_line=count), warnings)


def _dated_columns(row: CsvRow) -> list[int]:
    """Unix times count as well."""
    texts = enumerate(map(str.strip, row.cells))
    return [index for index, text in texts if DATE_AND_TIME.fullmatch(text) or re.fullmatch(r"1\d{9}(\d{3})?", text)]


def _tail(file: IO[str]) -> tuple[int, list[str]]:
    """The number of lines, and the last ones."""
    file.seek(0)
    count, tail = 0, ""
    while chunk := file.read(1 << 20) + file.readline(LINE_CHARACTERS_MAX):
        count += line_ends(chunk)
        tail = tail[-2 * LINE_CHARACTERS_MAX :] + chunk
    lines = list(io.StringIO(tail.removesuffix("\x1a"), newline=""))
    is_open = bool(lines) and not lines[-1].endswith(("\n", "\r"))
    return count + is_open, lines[-TAIL_ROWS:]


def line_ends(text: str) -> int:
    """The number of line ends of any kind."""
    return text.count("\n") + (text.count("\r") - text.count("\r\n") if "\r" in text else 0)


def _cells(line: str, delimiter: str) -> list[str]:
    try:
        return [cell.strip() for cell in next(csv.reader([line], delimiter=delimiter, skipinitialspace=True), [])]
    except csv.Error:
        return [line]


def _footer_length(lines: Sequence[str], rows: Sequence[list[str]], dated: Sequence[int]) -> int:
    """A footer has no time, and a label or a blank line above it. An odd number of quotes continues a cell."""
    length = 0
    for number, (line, cells) in enumerate(islice(zip(reversed(lines), reversed(rows), strict=True), EDGE_ROWS_MAX), 1):
        if not (label := next(filter(None, cells), "")):
            continue
        times = [cells[index] for index in dated if index < len(cells)]
        has_time = any(text[:1].isdigit() or DATE_AND_TIME.fullmatch(text) for text in times)
        is_set_apart = number < len(rows) and not any(rows[-number - 1])
        is_marked = is_set_apart or not re.match(r"[-+]?\d", label)
        has_readings = not any(times) and any(re.match(r"[-+]?\d", cell) for cell in cells)
        if has_readings and len(cells) > max(dated, default=0) and not (is_set_apart or _SUMMARY.search(label)):
            is_marked = False
        is_footer = dated and not has_time and is_marked and line.count('"') % 2 == 0
        if label != WINCC_COUNT and not is_footer:
            break
        length = number
    return length


def _is_finished(lines: Sequence[str], cells: list[str], above: Sequence[list[str]], width: int) -> bool | None:
    """None if the cells do not tell."""
    if not any(cells):
        return True
    if lines[-1].count('"') % 2 and (lines[-1].endswith('"') or any(line.count('"') % 2 for line in lines[:-1])):
        return True  # a cell of several lines; the parser refuses one that is still open
    if len(cells) < width or lines[-1].count('"') % 2:
        return False
    last = cells[-1]
    if not last or len(cells) > width or lines[-1].rstrip().endswith('"'):
        return True
    earlier = [row[width - 1] for row in above if row[width - 1]]
    if not earlier or last in earlier:
        return True if earlier else None
    if _is_truncated(last, earlier):
        return False
    return len(last) >= max(map(len, earlier)) or None


def _is_truncated(cell: str, cells_above: Sequence[str]) -> bool:
    """Whether a writer stopped inside a number, as in `1.2` below `1.250` and `3.100`."""
    fractions = [match for match in map(_FRACTION.fullmatch, cells_above) if match]
    if len(fractions) < len(cells_above) or cell == "-":
        return False
    if _BROKEN_NUMBER.fullmatch(cell):  # `1.` or `1.1E`
        return True
    number = _NUMBER.fullmatch(cell)
    if number is None:
        return False
    if all(match["exponent"] for match in fractions):
        return True
    decimals_above = [match["decimals"] for match in fractions]
    return _is_padded(decimals_above) and len(number["decimals"] or "") < len(decimals_above[0])


def _is_padded(decimals: Sequence[str]) -> bool:
    """Whether a writer fills its numbers with zeros to a fixed count of decimals."""
    has_one_length = len(set(map(len, decimals))) == 1
    has_trailing_zero = any(digits[1:].endswith("0") for digits in decimals)  # `1.0` is the shortest form
    return has_one_length and has_trailing_zero and sum(map(len, decimals)) >= EVIDENCE_DIGITS_MIN
