"""Infers the type of each CSV column from all of its cells, and converts cells to JSON values.

A type applies to a whole column, so `10115` stays a string next to `01067`.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Sequence
from decimal import Decimal
from functools import cached_property

from headworks.errors import Refused

MISSING = frozenset({"na", "n/a", "#n/a", "nan", "null"})  # only in numeric and boolean columns
_BOOLEANS = {"true": True, "false": False}
_SPACES = " \u00a0\u202f'\u2019"
_GROUPING = {".": "," + _SPACES, ",": "." + _SPACES}  # thousands separators, by decimal separator
_NUMBERS = {
    mark: re.compile(
        rf"[-+\u2212]?(?:(?:\d+|[1-9]\d{{0,2}}(?:[{grouping}]\d{{3}})+)(?:[{mark}]\d*)?|[{mark}]\d+)(?:[eE][-+]?\d{{1,3}})?",
        re.ASCII,
    )
    for mark, grouping in _GROUPING.items()
}
_NORMALIZE = {mark: str.maketrans(mark + "\u2212", ".-", grouping) for mark, grouping in _GROUPING.items()}
# Leading zeros, phone numbers, long codes, IPv4 addresses, and Excel's notation for text.
IDENTIFIER = re.compile(r'0\d+|\+[\d ]{8,}|\d{20,}|\d{1,3}(\.\d{1,3}){3}|="\d+"')
_DIGITS = rf"[.,]?\d[\d.,{_SPACES}]*"
_ACCOUNTING_NEGATIVE = re.compile(rf"\( *{_DIGITS}\)|{_DIGITS}[-\u2212]")
_ANNOTATED_NUMBER = re.compile(rf"[-+\u2212(<>=~≤≥$€£ ]*{_DIGITS}([^\d#]+\d?)?")  # but not the marker 1.#INF


class Column:
    """Call `observe` for every cell, then `resolve_types` for all columns, then `convert`."""

    def __init__(self, name: str, decimal: str | None, nulls: Collection[str], *, is_string: bool) -> None:
        self.name, self.is_string, self._nulls = name, is_string, {"", *nulls}
        self.marks = set(decimal or ".,")  # the decimal separators that fit all numbers so far
        self.is_empty, self.is_declared = True, False  # `--field` interprets the cells that are not numbers
        self.warning = ""
        self.field_nulls: list[str] = []  # the markers of `--field` that are written with a decimal comma
        self.separated = ""  # the first number that contains a point or a comma
        self._numbers = self._booleans = self._others = 0
        self._first_other, self._repeats = (0, ""), 0

    def observe(self, line: int, cell: str) -> None:
        """Account for one cell."""
        if (text := cell.strip()) in self._nulls:
            return
        self.is_empty = False
        if self.is_string or text.lower() in MISSING:
            return
        if IDENTIFIER.fullmatch(text) and not self.is_declared:
            self.is_string = True
        elif marks := {mark for mark in self.marks if _NUMBERS[mark].fullmatch(text)}:
            self.marks = marks
            self._numbers += 1
            if not self.separated and ("." in text or "," in text):
                self.separated = text
        else:
            self._first_other = self._first_other if self._others else (line, text)
            self._others += 1
            self._repeats += text == self._first_other[1]
            self._booleans += text.lower() in _BOOLEANS

    def choose_type(self) -> None:
        """Raises Refused for text in a mostly numeric column, which is usually a unit, a footer or an error code."""
        if self.is_string or self.is_declared:
            return
        line, text = self._first_other
        if self._numbers and self._others and (self._numbers >= self._others or self._repeats == self._others):
            hint = (
                f"use `--null {shlex.quote(text[:80])}` for a missing value, `--string {shlex.quote(self.name)}` "
                "to import the column as text, or --header-line and --data-line to skip leading lines"
            )
            hint = notation_hint(text, self.name) or hint
            raise Refused(f"the column {self.name!r} is numeric, but line {line} contains {text[:80]!r}", hint=hint)
        self.is_string = self._others > (0 if self._numbers else self._booleans)
        if self._numbers and self._others:
            self.warning = f"the column {self.name!r} has numbers, but is imported as text because of {text[:80]!r}"

    def convert(self, cell: str) -> Decimal | bool | str | None:
        """Return the value of a cell. Numbers keep all their digits."""
        if (text := cell.strip()) in self._nulls:
            return None
        if self.is_string:
            return text[2:-1] if text[0] == "=" and IDENTIFIER.fullmatch(text) else cell
        if text.lower() in MISSING:
            return None
        if self.is_declared and not _NUMBERS[max(self.marks)].fullmatch(text):
            return text
        if self._booleans and not self.is_declared:
            return _BOOLEANS[text.lower()]
        number = self._number(text)
        return None if number in self._null_numbers else number

    def _number(self, text: str) -> Decimal:
        return Decimal(text.translate(_NORMALIZE[max(self.marks)]))

    @cached_property
    def _null_numbers(self) -> set[Decimal]:
        """The numeric markers, once the decimal separator is known: -9999 also matches -9999.0."""
        markers = (*self._nulls, *self.field_nulls)
        return {self._number(text) for text in markers if _NUMBERS[max(self.marks)].fullmatch(text)}


def resolve_types(columns: Sequence[Column], delimiter: str) -> None:
    """Choose each column's type, and one decimal separator for the file. Raises Refused if either is ambiguous."""
    for column in columns:
        column.choose_type()
    affected = [column for column in columns if column.separated and not column.is_string]
    marks = {".", ","}.intersection(*(column.marks for column in affected))
    if len(marks) == 2 and delimiter == "," and not any("," in column.separated for column in affected):
        marks = {"."}
    hint = "specify the decimal separator with `--decimal .` or `--decimal ,`"
    if not marks:
        raise Refused("some columns use a decimal point and others a decimal comma", hint=hint)
    for column in affected:
        if len(marks) == 2:
            message = (
                f"{column.separated[:80]} in the column {column.name!r} could have a decimal or a thousands separator"
            )
            raise Refused(message, hint=hint)
        column.marks = marks


def notation_hint(text: str, column: str) -> str:
    """Advice for a number in an unsupported notation, which `--null` would discard. Empty for any other text."""
    if possible_numbers(text, ".,"):
        return ""
    alternative = f"or use `--string {shlex.quote(column)}` to import the column as text"
    if _ACCOUNTING_NEGATIVE.fullmatch(text):
        return f"write negative numbers with a leading minus sign, {alternative}"
    if _ANNOTATED_NUMBER.fullmatch(text):
        return f"remove units and symbols from the numbers, {alternative}"
    return ""


def possible_numbers(text: str, marks: str) -> set[Decimal]:
    """The values of a cell with each of these decimal separators: none for text, and two for `1,000`."""
    return {Decimal(text.translate(_NORMALIZE[mark])) for mark in marks if _NUMBERS[mark].fullmatch(text)}
