"""Converts the cells of CSV rows and the groups of a pattern to JSON values. Pure.

An import infers types from whole columns (`tabular/columns.py`). A growing file has no end, so here each cell stands
for itself, and `fields` declares the types.
"""

import re
from collections.abc import Callable, Iterable
from decimal import Decimal

from headworks.errors import Refused
from headworks.model.signals.device_values import NUMBER_CHARS_MAX
from headworks.tabular.columns import ACCOUNTING_NEGATIVE, IDENTIFIER, possible_numbers

EXPONENT_MAX = 300
_WIDE_NUMBER = re.compile("[-\\uff0d]?[\\uff10-\\uff19]+[.\\uff0e][\\uff10-\\uff19]+")
_SEPARATED = re.compile("[.,]")


def decimal_marks(cells: Iterable[str]) -> str:
    """The decimal separator that all numbers among these cells agree on, or else both."""
    marks = {".", ","}
    for cell in map(str.strip, cells):
        if len(cell) <= NUMBER_CHARS_MAX and _SEPARATED.search(cell) and not IDENTIFIER.fullmatch(cell):
            marks &= {mark for mark in ".," if possible_numbers(cell, mark)} or marks
    return marks.pop() if len(marks) == 1 else ".,"


def cell_value(cell: str | None, marks: str, evidence: Callable[[], str] = lambda: ".,") -> Decimal | str | None:
    """`marks` are the possible decimal separators. `evidence` may narrow them for a number such as `1,234`.

    Raises Refused if it remains ambiguous.
    """
    if not (text := (cell or "").strip()):
        return None
    if len(text) > NUMBER_CHARS_MAX or IDENTIFIER.fullmatch(text):
        return text
    numbers = possible_numbers(text, marks)
    if len(numbers) > 1 and len(numbers := possible_numbers(text, evidence())) > 1:
        raise Refused(f"{text} could have a decimal or a thousands separator", hint="set `decimal=.` or `decimal=,`")
    return next((number for number in numbers if abs(number.adjusted()) < EXPONENT_MAX), text)


def check_notation(name: str, text: str, others: Callable[[str], Iterable[str]]) -> None:
    """Raises ValueError for a number such as `(2.25)`, as an import refuses it. `others` returns cells of a column.

    `(2)` may be a footnote, so it counts only among numbers.
    """
    if not text.isascii() and _WIDE_NUMBER.fullmatch(text):
        raise ValueError(f"{text[:80]} in the column {name!r} is not a number, because it has full-width digits")
    if not ACCOUNTING_NEGATIVE.fullmatch(text):
        return
    if _SEPARATED.search(text) or any(possible_numbers(cell.strip(), ".,") for cell in others(name)):
        raise ValueError(
            f"{text[:80]} in the column {name!r} is not a number; a negative one needs a leading minus sign"
        )
