"""Text, table and colour formatting for terminals. Pure: the time, width and colour setting come in a `Display`.

Piped output is never truncated (`Display.width` is None). rich could do all this, but takes longer to import than the
whole of `hw ps` may take, so only live tables (`commands/values.py`) use it.
"""

import json
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any
lazy from unicodedata import category, east_asian_width

from headworks.foundation.control_characters import (
    SGR,
    plain,
)
from headworks.foundation.durations import span
from headworks.foundation.regexes import regex
from headworks.foundation.sizes import pluralize

CELL_MIN, LAST_MIN = 20, 30  # minimum column widths on a narrow terminal
_COLOURS = {"red": 31, "green": 32, "yellow": 33, "blue": 34, "magenta": 35, "cyan": 36, "dim": 2, "bold": 1}
_BEYOND_ASCII = regex(r"[^\x00-\x7f]")
_LABEL = regex(r" *\S{1,20} {2,}(?=\S)")  # as in `  next    it runs on`

STATE_COLOURS = {
    **dict.fromkeys(("ready", "done", "ok"), "green"),
    **dict.fromkeys(("starting", "reloading", "waiting", "stopping"), "yellow"),
    **dict.fromkeys(("degraded", "skipped", "unknown"), "magenta"),
    **dict.fromkeys(("backoff", "retrying", "failed"), "red"),
    "inactive": "dim",
}


@dataclass(frozen=True, slots=True)
class Display:
    """The inputs of formatting: the current time, the terminal width and whether to use colours."""

    now: float
    width: int | None = None  # None if there is no terminal, which disables truncation
    colour: bool = False
    wide: bool = False

    def paint(self, text: str, colour: str) -> str:
        """Colour the text, if colours are enabled."""
        code = _COLOURS.get(colour)
        return f"\x1b[{code}m{text}\x1b[0m" if self.colour and code and text else text

    def state(self, word: str) -> str:
        """A state in its colour."""
        return self.paint(word, STATE_COLOURS.get(word, ""))


def cells(text: str) -> int:
    """The display width of a string. East Asian characters and emoji take two cells, combining marks none."""
    text = plain(text)
    if text.isascii():
        return len(text)
    return len(text) + sum(
        -1 if category(char) in ("Mn", "Me", "Cf") else east_asian_width(char) in "WF"
        for char in _BEYOND_ASCII.findall(text)
    )


def columns(
    head: Sequence[str], rows: Iterable[Sequence[str]], display: Display, spare: Sequence[str] = ()
) -> list[str]:
    """Format a table with a header.

    On a narrow terminal, the `spare` columns are dropped in order, then the widest ones are shortened, and the last one
    is truncated at the edge.
    """
    table = [
        [display.paint(word, "dim") for word in head],
        *([cell.replace("\n", "\\n") for cell in row] for row in rows),
    ]
    widths = [max(cells(row[index]) for row in table) for index in range(len(head))]
    if display.width is not None:
        shown = list(range(len(head)))
        for index in map(head.index, spare):
            if _overflow([widths[column] for column in shown], display.width) > 0:
                shown.remove(index)
        table, widths = [[row[index] for index in shown] for row in table], [widths[index] for index in shown]
        while (excess := _overflow(widths, display.width)) > 0 and max(widths[:-1], default=0) > CELL_MIN:
            widest = widths.index(max(widths[:-1]))
            widths[widest] = max(CELL_MIN, widths[widest] - excess)
        table = [[*map(elide_middle, row, widths[:-1]), row[-1]] for row in table]
    lines = []
    for row in table:
        padded = [cell + " " * (widths[index] - cells(cell)) for index, cell in enumerate(row[:-1])]
        lines.append(cut("  ".join([*padded, row[-1]]).rstrip(), display.width))
    return lines


def _overflow(widths: Sequence[int], width: int) -> int:
    """The number of characters by which these columns exceed `width`, if the last is truncated to its minimum."""
    return sum(widths[:-1]) + 2 * len(widths[:-1]) + min(widths[-1], LAST_MIN) - width


def elide_middle(cell: str, width: int) -> str:
    """Shorten a cell by eliding its middle, because names often differ at the end."""
    if cells(cell) <= width:
        return cell
    return (
        cell[: width // 2] + "…" + cell[len(cell) - (width - width // 2 - 1) :]
        if cells(cell) == len(cell)
        else cut(cell, width)
    )


def cut(line: str, width: int | None) -> str:
    """Truncate a line to `width` visible characters, ending in `…`."""
    if width is None or cells(line) <= width:
        return line
    kept, seen, at = [], 0, 0
    while seen < width - 1:
        colour = SGR.match(line, at)
        if colour:
            kept.append(colour[0])
            at = colour.end()
        elif (seen := seen + (1 if line[at] < "\x7f" else cells(line[at]))) < width:
            kept.append(line[at])
            at += 1
    return "".join(kept) + "…" + ("\x1b[0m" if "\x1b" in line else "")


def wrap_line(line: str, width: int | None, hang: int | None = None) -> list[str]:
    """Wrap a line between words.

    Continuation lines start at column `hang`, or align with the text after the line's label. A long word is never
    split, so that it can be copied.
    """
    if width is None or cells(line) <= width:
        return [line]
    if hang is None:
        label = _LABEL.match(plain(line))
        hang = cells(label[0]) if label else len(line) - len(line.lstrip()) + 2
    lines = [""]
    for word in re.findall(r"\s*\S+", line):
        if cells(lines[-1] + word) > width and cells(lines[-1]) > hang:
            lines.append(" " * hang + word.lstrip())
        else:
            lines[-1] += word
    return lines


def age(at: float | None, display: Display) -> str:
    """How long ago an instant was."""
    return "-" if at is None else span(max(1.0, display.now - at))


def times(count: int | None) -> str:
    """Format a count as `none`, `1 time` or `3 times`. A bare number next to a PID would look like one."""
    return "-" if count is None else pluralize(count, "time") if count else "none"


def scalar(text: str) -> Any:
    """Parse user input as a JSON scalar, falling back to a string. Quoted input is always a string."""
    try:
        value = json.loads(text, parse_constant=str)
    except ValueError:
        return text
    return text if isinstance(value, (dict, list)) or value in (float("inf"), -float("inf")) else value
