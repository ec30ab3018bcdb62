"""Splits an SQL condition into its comparisons, so that a rule can tell which of them has raised an alarm. Pure.

Negations are moved into the comparisons. Whatever is not AND, OR, NOT or BETWEEN stays one comparison, so every
condition that SQLite accepts has a result. Read next: `stage/alarms/measurements.py`.
"""

import re
from collections.abc import Collection
from typing import NamedTuple

from headworks.model.alarms.thresholds import fields_in
from headworks.records.sql.text import tokens_of

DEPTH_MAX = 30
COMPARISONS_MAX = 100  # a longer condition counts as one comparison
ABOVE, BELOW = 1, -1
_ORDERING = re.compile(r"(?<![-<>])[<>]=?(?![<>])")
_OTHER_OPERATOR = re.compile(r"(?<![<>])=|<>|\b(?:is|in|not|like|glob|regexp|match|between|isnull|notnull)\b")
_BETWEEN = re.compile(r"\b(not\s+)?between\b")
_LIMIT_NAME = re.compile(
    r"(?:^|_)(?:hi|high|lo|low|max|min|upper|lower|limit|threshold|setpoint)(?:$|_)", re.IGNORECASE
)


class Comparison(NamedTuple):
    """An ordering such as `celsius > high` has a `reading`, a `limit`, and the `direction` in which it is true."""

    sql: str
    reading: str = ""
    limit: str = ""
    direction: int = 0

    @property
    def fields(self) -> list[str]:
        """Its fields, beginning with the measured one."""
        return fields_in(f"{self.reading} - {self.limit}" if self.direction else self.sql)


class _Junction(NamedTuple):
    needs_all: bool
    operands: tuple[_Junction | int, ...]


class Predicate:
    """A condition as a combination of `comparisons`."""

    def __init__(self, condition: str) -> None:
        self.comparisons = list[Comparison]()
        text = "".join(tokens_of(condition))
        self._root = self._parse(text, 0, is_negated=False)
        if len(self.comparisons) > COMPARISONS_MAX:
            self.comparisons = [Comparison(text)]
            self._root = 0

    def holds(self, true: Collection[int]) -> bool:
        """The result if exactly the comparisons with these indexes are true."""
        return _holds(self._root, true)

    def _parse(self, text: str, depth: int, *, is_negated: bool) -> _Junction | int:
        text = text.strip()
        outline = _outline(text)
        if depth < DEPTH_MAX:
            for word in ("or", "and"):
                if len(parts := _split(text, outline, word)) > 1:
                    operands = (self._parse(part, depth + 1, is_negated=is_negated) for part in parts)
                    return _Junction((word == "and") != is_negated, tuple(operands))
            if re.match(r"not\b", outline):
                return self._parse(text[len("not") :], depth + 1, is_negated=not is_negated)
            if inner := _unwrapped(text, outline) or _without_between(text, outline):
                return self._parse(inner, depth + 1, is_negated=is_negated)
        self.comparisons.append(_comparison(text, outline, is_negated=is_negated))
        return len(self.comparisons) - 1


def bare_field(expression: str) -> str:
    """The name of the field if the expression is nothing else, otherwise empty."""
    name = expression.strip('"')
    return name if fields_in(expression) == [name] else ""


def _holds(node: _Junction | int, true: Collection[int]) -> bool:
    if isinstance(node, int):
        return node in true
    results = (_holds(operand, true) for operand in node.operands)
    return all(results) if node.needs_all else any(results)


def _outline(text: str) -> str:
    """The text in lower case, with `#` for each character that is quoted, or within parentheses or CASE."""
    closers, parts = list[str](), list[str]()
    for token in tokens_of(text):
        word = token.lower()
        if closers and word == closers[-1]:
            closers.pop()
        is_hidden = closers or token[0] in '"`[' or token.endswith("'") or not token.isascii()
        parts.append("#" * len(token) if is_hidden else word)
        if word in ("(", "case"):
            closers.append(")" if word == "(" else "end")
    return "".join(parts)


def _split(text: str, outline: str, separator: str) -> list[str]:
    parts, start, open_ranges = list[str](), 0, 0
    for match in re.finditer(r"\b(?:between|and|or)\b", outline):
        if match[0] == "between":
            open_ranges += 1
        elif open_ranges:
            open_ranges -= match[0] == "and"
        elif match[0] == separator:
            parts.append(text[start : match.start()])
            start = match.end()
    return [*parts, text[start:]]


def _unwrapped(text: str, outline: str) -> str:
    is_subquery = re.match(r"\(\s*(?:select|with|values)\b", text, re.IGNORECASE)
    return text[1:-1] if re.fullmatch(r"\(#*\)", outline) and not is_subquery else ""


def _without_between(text: str, outline: str) -> str:
    between, separator = _BETWEEN.search(outline), re.search(r"\band\b", outline)
    rest = _BETWEEN.sub(" ", outline, count=1)
    if between is None or separator is None or _ORDERING.search(rest) or _OTHER_OPERATOR.search(rest):
        return ""
    value, low, high = text[: between.start()], text[between.end() : separator.start()], text[separator.end() :]
    return f"{value} < {low} or {value} > {high}" if between[1] else f"{value} >= {low} and {value} <= {high}"


def _comparison(text: str, outline: str, *, is_negated: bool) -> Comparison:
    sql = f"not ({text})" if is_negated else text
    operators = list(_ORDERING.finditer(outline))
    if len(operators) != 1 or _OTHER_OPERATOR.search(outline) or re.search(r"\b(?:and|or)\b", outline):
        return Comparison(sql)
    left, right = text[: operators[0].start()].strip(), text[operators[0].end() :].strip()
    if left.startswith("(") and "," in _outline(left[1:-1]):  # a row value
        return Comparison(sql)
    direction = ABOVE if operators[0][0].startswith(">") != is_negated else BELOW
    if _limit_likeness(left) > _limit_likeness(right):
        return Comparison(sql, right, left, -direction)
    return Comparison(sql, left, right, direction)


def _limit_likeness(expression: str) -> tuple[bool, bool]:
    fields = fields_in(expression)
    return not fields, all(map(_LIMIT_NAME.search, fields))
