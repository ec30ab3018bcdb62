"""Finds the fields and thresholds in a rule's SQL condition, so that charts can draw them. Pure.

Only the comparison of a bare field with a number is a threshold. `outlet - inlet > 5` has two fields and no threshold.
"""

from __future__ import annotations

import re

import msgspec

from headworks.foundation.regexes import regex

_FIELD = r'(?:[^\W\d]\w*(?:\.\w+)*|"[^"]+")'
_NUMBER = r"[-+]?(?:\d+(?:\.\d*)?|\.\d+)(?:e[-+]?\d+)?"
_STRING_OR_COMMENT = regex(r"'[^']*'|\$\{[^}]*\}|--[^\n]*|/\*.*?\*/", re.DOTALL)
_IDENTIFIER = regex(rf"(?<![\w.]){_FIELD}(?![\w.]|\s*\()")
_COMPARISON = regex(
    rf"""(?:^|\(|\b(?:and|or|not)\b)\s*
    (?:(?P<left>{_FIELD})\s*[<>]=?\s*(?P<limit>{_NUMBER})
      |(?P<mirrored>{_NUMBER})\s*[<>]=?\s*(?P<right>{_FIELD})
      |(?P<ranged>{_FIELD})\s+(?:not\s+)?between\s+(?P<low>{_NUMBER})\s+and\s+(?P<high>{_NUMBER}))
    (?=\s*(?:$|\)|\b(?:and|or)\b))""",
    re.VERBOSE | re.IGNORECASE,
)
_KEYWORD = regex(r"and|or|not|between|is|in|null|true|false|like|glob|case|when|then|else|end|as|key", re.IGNORECASE)


class Threshold(msgspec.Struct, frozen=True):
    """A number with which a rule compares a field."""

    field: str
    value: float


def thresholds_in(condition: str) -> list[Threshold]:
    """The thresholds in the order of the text."""
    return [
        Threshold((match["left"] or match["right"] or match["ranged"]).strip('"'), float(number))
        for match in _COMPARISON.finditer(_STRING_OR_COMMENT.sub(" ", condition))
        for number in match.group("limit", "mirrored", "low", "high")
        if number
    ]


def fields_in(condition: str) -> list[str]:
    """The fields that a condition refers to, starting with those that have a threshold."""
    identifiers = _IDENTIFIER.findall(_STRING_OR_COMMENT.sub(" ", condition))
    fields = [threshold.field for threshold in thresholds_in(condition)]
    fields += [name.strip('"') for name in identifiers if not _KEYWORD.fullmatch(name)]
    return list(dict.fromkeys(fields))
