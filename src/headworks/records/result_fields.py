"""Rates each value that a query or a program has computed from a record with invalid or uncertain fields. Pure.

`coalesce(volts, 0)` turns a failed sensor's null into a number. A simple query names the inputs of each column. A
program does not, so its values are compared with its input. Read first: `doubtful_readings.py`.
"""

import re
from collections.abc import Mapping, Sequence
from decimal import Decimal
from math import isclose
from typing import Any

from headworks.model.signals.validity import Quality, Rating
from headworks.records.sql.clauses import clauses_of, name_of
from headworks.records.sql.text import tokens_of

FieldValues = Mapping[str, Any]  # by case-folded name
Example = tuple[FieldValues, FieldValues]  # a healthy input and its result
TOLERANCE = 0.05  # of a prediction, for rounding and for factors that are nearly constant
_NULL_TEST = re.compile(r"\S+ (is null|is not null|isnull|notnull|not null)")
_ARITHMETIC = frozenset("+-*/%")


class ProgramFields:
    """The `examples`, oldest first, show which results are copies of a field, and which follow one.

    A null whose field has no declared type and no number in the last example may be normal, as in `"error": null`.
    """

    def __init__(self, examples: Sequence[Example] = (), *, has_types: bool = True) -> None:
        self._examples = examples
        self._usual_input, self._usual_result = examples[-1] if examples else ({}, {})
        self._has_types = has_types

    def quality(self, name: str, value: Any, given: FieldValues, rating: Rating) -> Quality:
        """The quality of a result's field that is not null."""
        if given.get(name) == value:
            return rating.of([name])
        usual = self._usual_result.get(name)
        equal, usually_equal = _names_with(value, given), _names_with(usual, self._usual_input)
        if copied := equal & usually_equal:
            return rating.of(copied)
        if not rating.invalid.isdisjoint(usually_equal):
            return "bad"
        is_default = is_number(value) and value == 0 and usual != 0
        if self._has_types or any(is_number(self._usual_input.get(field)) for field in rating.invalid):
            has_lost_a_term = usual is not None and is_number(value) and bool(equal)
            is_substitute = is_default or has_lost_a_term or self._is_unexplained(name, value, given, rating)
            return "bad" if rating.invalid and is_substitute else "uncertain"
        return "uncertain" if is_default or rating.uncertain else "good"

    def _is_unexplained(self, name: str, value: Any, given: FieldValues, rating: Rating) -> bool:
        """Whether a number has changed, although it follows none of the valid fields."""
        examples = [(inputs, float(result[name])) for inputs, result in self._examples if is_number(result.get(name))]
        if not (examples and is_number(value)) or value == examples[-1][1]:
            return False
        for field in given.keys() - rating.invalid:
            points = [(float(inputs[field]), result) for inputs, result in examples if is_number(inputs.get(field))]
            if points and is_number(given[field]) and _follows(points, float(given[field]), float(value)):
                return False
        return True


def _follows(points: Sequence[tuple[float, float]], x: float, y: float) -> bool:
    """Whether a field's value `x` explains the result `y`, given their earlier values.

    If these differ, they give a line. Otherwise, the result may have changed by at most the same factor as the field.
    """
    (low_x, low_y), (high_x, high_y) = min(points), max(points)
    if low_y == high_y and low_x:
        bounds = low_y, low_y * x / low_x
        if min(bounds) <= y <= max(bounds) or isclose(y, bounds[1], rel_tol=TOLERANCE):
            return True
    if low_x == high_x:
        return False
    return isclose(y, low_y + (x - low_x) * (high_y - low_y) / (high_x - low_x), rel_tol=TOLERANCE)


def is_number(value: Any) -> bool:
    """A boolean is none."""
    return type(value) in (int, float, Decimal)


def _names_with(value: Any, fields: FieldValues) -> set[str]:
    return set() if value is None else {name for name, other in fields.items() if other == value}


class QueryFields(ProgramFields):
    """For a normalized query. With subqueries, or for a column without a name, it is treated like a program."""

    def __init__(self, sql: str) -> None:
        super().__init__()
        self._expressions = dict[str, list[str]]()
        for item in select_items(sql):
            words = [name_of(token) for token in tokens_of(" ".join(item)) if token.strip()]
            if words:
                expression = words[:-2] if words[-2:-1] == ["as"] else words[:-1]
                self._expressions[words[-1]] = words if words[-2:-1] in ([], ["."]) else expression

    def quality(self, name: str, value: Any, given: FieldValues, rating: Rating) -> Quality:
        """A test for null, and a fallback to a valid field, are valid."""
        if (words := self._expressions.get(name)) is None:
            return super().quality(name, value, given, rating)
        if (quality := rating.of(words)) != "bad":
            return quality
        text = " ".join(words)
        if _NULL_TEST.fullmatch(text) or (type(value) is str and _NULL_TEST.search(text)):
            return "good"
        fallbacks = _names_with(value, given).intersection(words)
        return rating.of(fallbacks) if fallbacks and _ARITHMETIC.isdisjoint(words) else "bad"


def select_items(sql: str) -> list[list[str]]:
    """The terms of each result column of a query without subqueries."""
    items = list[list[str]]([[]])
    for term in clauses_of(sql).get("select", ()):
        if term == ",":
            items.append([])
        elif term.strip():
            items[-1].append(term)
    return items
