"""Detects comparisons of timestamps that are wrong because SQLite compares them as strings. Pure."""

import re
from collections.abc import Sequence
from itertools import takewhile
from typing import NamedTuple

_TIMESTAMP = re.compile(r"(\d{4}-\d\d-\d\d([T ])\d\d(?::\d\d){0,2})(?:\.(\d+))?( ?(?:Z|UTC|[-+][\d:]+))?", re.ASCII)
_MIRRORED = {"<": ">", "<=": ">=", ">": "<", ">=": "<=", **dict.fromkeys(("=", "==", "!=", "<>"), "=")}


class TimeOperand(NamedTuple):
    """The format of a timestamp that a query compares a value with."""

    separator: str
    zone: str = ""
    boundary: str = ""  # for values with this prefix, the precision decides the comparison
    length: int = 0

    def conflicts_with(self, text: str) -> bool:
        """Whether the text is a timestamp whose string order relative to the operand may not be chronological."""
        if text[10:11] == self.separator and text.endswith(self.zone):
            return len(text) != self.length and self.boundary != "" and text.startswith(self.boundary)
        return _TIMESTAMP.match(text) is not None


def time_operands(tokens: Sequence[str], start: int, end: int) -> list[TimeOperand]:
    """The timestamps that the expression `tokens[start:end]` is compared with."""
    if start > 1 and tokens[start - 1] == ".":
        start -= 2
    comparisons = []
    if start > 1 and tokens[start - 1] in _MIRRORED:
        comparisons.append((_MIRRORED[tokens[start - 1]], tokens[start - 2]))
    match tokens[end + ("not" in tokens[end : end + 1]) :]:
        case ["between", low, "and", high, *_]:
            comparisons += [(">=", low), ("<=", high)]
        case ["in", "(", *rest]:
            comparisons += [("=", token) for token in takewhile(lambda token: token != ")", rest)]
        case [operator, token, *_] if operator in _MIRRORED or operator == "between":
            comparisons.append((operator, token))
    return [operand for comparison in comparisons if (operand := _operand(*comparison))]


def _operand(operator: str, token: str) -> TimeOperand | None:
    if token in ("datetime", "current_timestamp"):
        return TimeOperand(" ")
    if not token.startswith("'") or not (match := _TIMESTAMP.match(token[1:-1].upper())):
        return None
    prefix, separator, fraction, zone = match.groups("")
    has_seconds = prefix.count(":") == 2
    sorts_first = not fraction and (not zone or (has_seconds and zone[0] in "+-"))  # among values with its prefix
    return TimeOperand(separator, zone, "" if sorts_first and operator in (">=", "<") else prefix, len(match[0]))


def miscompares_datetime(tokens: Sequence[str]) -> bool:
    """Whether a query compares the result of `datetime()` with a literal in another format."""
    calls = []
    for index, token in enumerate(tokens):
        if token == "(":
            calls.append(index - 1)
        elif token == ")" and calls and tokens[start := calls.pop()] == "datetime":
            operands = time_operands(tokens, start, index + 1)
            if any(operand.zone or operand.separator != " " for operand in operands):
                return True
    return False
