"""Infers the type of each CSV column from all of its cells, and converts cells to JSON values.

A type applies to a whole column, so `10115` stays a string next to `01067`.
"""

import re
import shlex
from collections.abc import Collection, Sequence
from decimal import Decimal
from functools import lru_cache

from headworks.errors import Refused

MISSING = frozenset({"na", "n/a", "#n/a", "nan", "null"})  # only in numeric and boolean columns
BLANKS = frozenset({"", "-", "--", "---", "NA", "na"})  # mean "no reading" rather than an invalid one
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
ACCOUNTING_NEGATIVE = re.compile(rf"\( *{_DIGITS}\)|{_DIGITS}[-\u2212]")
_ANNOTATED_NUMBER = re.compile(rf"[-+\u2212(<>=~≤≥$€£ ]*{_DIGITS}([^\d#]+\d?)?")  # but not the marker 1.#INF


class BadCell(Refused):
    """A refusal from code that sees a cell's `text`, but not its line."""

    def __init__(self, message: str, text: str, hint: str, column: str = "") -> None:
        super().__init__(message, hint=hint)
        self.text, self.column = text, column

    def at(self, line: int, unit: str = "line") -> Refused:
        """The refusal with its place."""
        return Refused(f"{unit} {line}: {self.message}", hint=self.hint)


class Column:
    """Call `observe` for every cell or a sample, then `resolve_types` for all columns, then `convert`.

    `outages` are further words, in lower case, that are missing values beside numbers. Line 0 is an unknown one.
    """

    def __init__(
        self, name: str, decimal: str | None, nulls: Collection[str], *, is_string: bool, outages: Collection[str] = ()
    ) -> None:
        self.name, self.is_string, self._nulls, self.outages = name, is_string, {"", *nulls}, outages
        self.marks = set(decimal or ".,")  # the decimal separators that fit all numbers so far
        self.is_empty, self.is_declared = True, False  # `--field` interprets the cells that are not numbers
        self.is_signal = False  # so `outages` are missing values even without a number
        self.is_stored = False  # as numbers, so a number is never a code
        self.warning = ""
        self.field_nulls: list[str] = []  # the markers of `--field` that are written with a decimal comma
        self.separated, self.separated_line = "", 0  # the first number that contains a point or a comma
        self._numbers = self._booleans = self._others = self._outages = 0
        self._first_other, self._repeats = (0, ""), 0
        self._seen_outages = set[str]()

    @property
    def kind(self) -> str:
        """`text`, `number` or `boolean`, once the type is chosen. Empty while all cells are missing."""
        return "text" if self.is_string else "number" if self._numbers else "boolean" if self._booleans else ""

    def is_missing(self, text: str) -> bool:
        """Whether a stripped cell has no value, unless the column is text."""
        return text in self._nulls or text.lower() in MISSING or text.lower() in self.outages

    def observe(self, line: int, cell: str, count: int = 1) -> None:
        """Account for a cell that occurs `count` times."""
        if (text := cell.strip()) in self._nulls:
            return
        self.is_empty = False
        if self.is_string or text.lower() in MISSING:
            return
        if text.lower() in self.outages:
            self._outages += 0 if self.is_signal else count
            self._seen_outages.add(text)
        elif IDENTIFIER.fullmatch(text) and not self.is_declared and not self.is_stored:
            self.is_string = True
        elif self.observe_separator(line, text):
            self._numbers += count
        else:
            self._first_other = self._first_other if self._others else (line, text)
            self._others += count
            self._repeats += count * (text == self._first_other[1])
            self._booleans += count * (text.lower() in _BOOLEANS)

    def observe_separator(self, line: int, text: str) -> bool:
        """Narrow `marks`. Returns whether the text is a number."""
        if not (marks := {mark for mark in self.marks if _NUMBERS[mark].fullmatch(text)}):
            return False
        self.marks = marks
        if not self.separated and ("." in text or "," in text):
            self.separated, self.separated_line = text, line
        return True

    def choose_type(self) -> None:
        """Raises Refused for text in a mostly numeric column, which is usually a unit, a footer or an error code."""
        if self.is_string or self.is_declared:
            return
        line, text = self._first_other
        words = self._others + self._outages
        if self._numbers and self._others and (self._numbers >= words or self._repeats == words or self.is_stored):
            raise self.misfit(text, line)
        has_states = self._outages > self._numbers and len(self._seen_outages) > 1
        self.is_string = bool(self._others or has_states) if self._numbers else words > self._booleans
        if self._numbers and self.is_string:
            text = text or min(self._seen_outages)
            self.warning = f"the column {self.name!r} has numbers, but is imported as text because of {text[:80]!r}"

    def misfit(self, text: str, line: int = 0) -> Refused:
        """The refusal of a cell of another type; a BadCell if the line is unknown."""
        as_text = f"`--string {shlex.quote(self.name)}` to import the column as text"
        hint = (
            notation_hint(text, self.name) or f"use `--null {shlex.quote(text[:80])}` for a missing value, or {as_text}"
        )
        if possible_numbers(text, ".,"):
            advice = "write it without leading zeros" if text.isdecimal() else "give all numbers the same separator"
            hint = f"{advice}, or use {as_text}"
        elif line:
            hint += "; --header-line and --data-line skip leading lines"
        subject = f"the column {self.name!r} is {'numeric' if self.kind != 'boolean' else 'boolean'}, but"
        if line:
            return Refused(f"{subject} line {line} contains {text[:80]!r}", hint=hint)
        return BadCell(f"{subject} contains {text[:80]!r}", text, hint, self.name)

    def convert(self, cell: str) -> Decimal | bool | str | None:
        """Return the value of a cell. Numbers keep all their digits. Raises BadCell for one that was not observed."""
        if (text := cell.strip()) in self._nulls:
            return None
        if self.is_string:
            return text[2:-1] if text[0] == "=" and IDENTIFIER.fullmatch(text) else text
        if self.is_missing(text):
            return None
        if self.kind == "boolean" and not self.is_declared:
            if text.lower() not in _BOOLEANS:
                raise self.misfit(text)
            return _BOOLEANS[text.lower()]
        if not _NUMBERS[mark := max(self.marks)].fullmatch(text):
            if self.is_declared:
                return text
            raise self.misfit(text)
        number = Decimal(text.translate(_NORMALIZE[mark]))
        return None if number in self.null_numbers() else number

    def null_numbers(self) -> frozenset[Decimal]:
        """The numeric markers: -9999 also matches -9999.0."""
        return _marker_numbers((*self._nulls, *self.field_nulls), max(self.marks))


@lru_cache
def _marker_numbers(markers: tuple[str, ...], mark: str) -> frozenset[Decimal]:
    return frozenset().union(*(possible_numbers(text, mark) or possible_numbers(text, ".,") for text in markers))


def resolve_types(columns: Sequence[Column], delimiter: str) -> None:
    """Choose each column's type, and one decimal separator for the file. Raises Refused if either is ambiguous."""
    for column in columns:
        column.choose_type()
    affected = [column for column in columns if column.separated and not column.is_string]
    marks = {".", ","}.intersection(*(column.marks for column in affected))
    if len(marks) == 2 and delimiter == "," and not any("," in column.separated for column in affected):
        marks = {"."}
    if not affected:
        return
    if len(marks) != 1:
        column = affected[0]
        problem = "could have a decimal or a thousands separator"
        if not marks:
            problem = "conflicts with others: some columns use a decimal point and others a decimal comma"
        hint = "specify the decimal separator with `--decimal .` or `--decimal ,`"
        message = f"{column.separated[:80]} in the column {column.name!r} {problem}"
        refusal = BadCell(message, column.separated, hint, column.name)
        raise refusal.at(column.separated_line) if column.separated_line else refusal
    for column in columns:
        column.marks = marks


def notation_hint(text: str, column: str) -> str:
    """Advice for a number in an unsupported notation, which `--null` would discard. Empty for any other text."""
    if possible_numbers(text, ".,"):
        return ""
    alternative = f"or use `--string {shlex.quote(column)}` to import the column as text"
    if ACCOUNTING_NEGATIVE.fullmatch(text):
        return f"write negative numbers with a leading minus sign, {alternative}"
    if _ANNOTATED_NUMBER.fullmatch(text):
        return f"remove units and symbols from the numbers, {alternative}"
    return ""


def possible_numbers(text: str, marks: str) -> set[Decimal]:
    """The values of a cell with each of these decimal separators: none for text, and two for `1,000`."""
    return {Decimal(text.translate(_NORMALIZE[mark])) for mark in marks if _NUMBERS[mark].fullmatch(text)}
