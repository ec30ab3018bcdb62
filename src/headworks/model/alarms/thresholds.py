"""Finds the fields and thresholds in a rule's SQL condition, so that charts can draw them. Pure.

Only the comparison of a bare field with a number is a threshold. `outlet - inlet > 5` has two fields and no threshold.
"""

import re
from collections.abc import Iterable, Mapping
from fnmatch import fnmatchcase

import msgspec

from headworks.foundation.regexes import regex
from headworks.model.label_selectors import fits_labels
from headworks.model.signals.catalog import Limit, SignalRef
from headworks.names import short, split_node

_FIELD = r'(?:[^\W\d]\w*(?:\.\w+)*|"[^"]+")'
_NUMBER = r"[-+]?(?:\d+(?:\.\d*)?|\.\d+)(?:e[-+]?\d+)?"
_IS_NUMBER = regex(_NUMBER)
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


class LimitField(msgspec.Struct, frozen=True):
    """A rule compares `field` with the field `limit`, so that each device has a limit of its own."""

    field: str
    limit: str


class RuleThresholds(msgspec.Struct, frozen=True):
    """The data that a rule watches. `key` and `by` are as configured. A stopped rule is not `evaluating`."""

    unit: str
    topic: str
    key: str
    by: str
    fields: list[str]
    thresholds: list[Threshold]
    evaluating: bool
    limit_fields: list[LimitField] = []
    labels: tuple[str, ...] = ()


def limits_of(
    rules: Iterable[RuleThresholds], signal: SignalRef, labels: Mapping[str, str], readings: Mapping[str, object]
) -> tuple[Limit, ...]:
    """The limits of the rules that watch a signal. `readings` are those of its device, which may have its own limit."""
    limits, field = list[Limit](), signal.field.lower()  # SQL ignores the case
    for rule in rules:
        if rule.topic != signal.topic or not fnmatchcase(signal.key, rule.key or "*"):
            continue
        if not fits_labels(rule.labels, labels):
            continue
        values = [threshold.value for threshold in rule.thresholds if threshold.field.lower() == field]
        for limit_field in (item.limit.lower() for item in rule.limit_fields if item.field.lower() == field):
            own = (value for name, value in {**labels, **readings}.items() if name.lower() == limit_field)
            values += [float(str(value)) for value in own if _IS_NUMBER.fullmatch(str(value))]
        name = short(split_node(rule.unit)[0].replace("/alert-", "/"))
        limits += [Limit(name, value) for value in values]
    return tuple(dict.fromkeys(limits))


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
