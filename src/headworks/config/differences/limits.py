"""Decides whether a changed limit lets a rule miss alarms. Pure. A change that cannot be shown to be safe is a risk."""

import math
import re
from collections.abc import Iterator, Sequence
from itertools import pairwise

from headworks.records.sql.syntax import KEYWORDS
from headworks.records.sql.tokens import NESTING_MAX, TOKEN

_OPERATORS = {">": 1, ">=": 1, "<": -1, "<=": -1}
_OTHER_OPERATORS = {"=", "==", "!=", "<>", "isnull", "notnull", *KEYWORDS}
_SIGNED_TOKEN = re.compile(rf"-[\d.]+|{TOKEN.pattern}")


class Limits:
    """The operands of a SQL condition's comparisons. A direction is 1 if a higher operand makes it true more often."""

    def __init__(self, condition: str) -> None:
        words = (token if token.endswith("'") else token.lower() for token in _SIGNED_TOKEN.findall(condition))
        self._tokens = [word for word in words if not (word.isspace() or word.startswith("--"))]
        is_understood = not any(word in ("case", "select") or word.startswith("/*") for word in self._tokens)
        self._directions = dict(self._operands(range(len(self._tokens)), 1, 0)) if is_understood else {}

    def implies(self, other: Limits) -> bool:
        """Whether the other condition differs only in numbers, and is true whenever this one is."""
        if len(self._tokens) != len(other._tokens):
            return False
        pairs = enumerate(zip(self._tokens, other._tokens, strict=True))
        return all(old == new or self._widens(index, old, new) for index, (old, new) in pairs)

    def stays_true(self, field: str, old: str, new: str | None) -> bool:
        """Whether a true condition is certain to stay true when this field changes."""
        uses = (index for index, token in enumerate(self._tokens) if token.strip('"`[]') == field.lower())
        return all(self._widens(index, old, new) for index in uses)

    def _widens(self, index: int, old: str, new: str | None) -> bool:
        if index not in self._directions:
            return False
        return self._directions[index] * (_number(new) - _number(old)) >= 0

    def _operands(self, span: range, direction: int, depth: int) -> Iterator[tuple[int, int]]:
        """The index and direction of each operand that is a single token."""
        if not span or depth > NESTING_MAX:
            return
        outer = self._outside_parentheses(span)
        if connectives := self._connectives(outer):
            for part in _split(span, connectives):
                yield from self._operands(part, direction, depth + 1)
        elif not outer:
            yield from self._operands(span[1:-1], direction, depth + 1)
        elif self._tokens[span[0]] == "not":
            yield from self._operands(span[1:], -direction, depth + 1)
        else:
            operators = [index for index in outer if _is_operator(self._tokens[index])]
            signs = _signs([self._tokens[index] for index in operators])
            for part, sign in zip(_split(span, operators), signs, strict=False):
                if sign and len(part) == 1:
                    yield part[0], sign * direction

    def _outside_parentheses(self, span: range) -> list[int]:
        outer = []
        depth = 0
        for index in span:
            depth += self._tokens[index] == "("
            if depth == 0:
                outer.append(index)
            depth -= self._tokens[index] == ")"
        return outer

    def _connectives(self, indexes: Sequence[int]) -> list[int]:
        """AND and OR, without the AND of a BETWEEN."""
        connectives = []
        open_ranges = 0
        for index in indexes:
            token = self._tokens[index]
            if token == "between":
                open_ranges += 1
            elif token == "and" and open_ranges:
                open_ranges -= 1
            elif token in ("and", "or"):
                connectives.append(index)
        return connectives


def _is_operator(token: str) -> bool:
    return token in _OPERATORS or token in _OTHER_OPERATORS


def _signs(operators: Sequence[str]) -> tuple[int, ...]:
    """The directions of the operands around these operators; 0 if there is none."""
    match operators:
        case [operator] if operator in _OPERATORS:
            return _OPERATORS[operator], -_OPERATORS[operator]
        case ["between", "and"]:
            return 0, -1, 1
        case ["not", "between", "and"]:
            return 0, 0, 1, -1
    return ()


def _split(span: range, separators: Sequence[int]) -> list[range]:
    return [range(before + 1, after) for before, after in pairwise((span.start - 1, *separators, span.stop))]


def _number(text: str | None) -> float:
    try:
        return float(text or "")
    except ValueError:
        return math.nan
