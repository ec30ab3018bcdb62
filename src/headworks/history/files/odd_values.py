"""Separates a value such as "OVER" from the numbers or booleans of its field, which would otherwise become strings."""

from collections import Counter
from decimal import Decimal
from typing import Any

from headworks.connector_api.fields import NUMBER_KINDS
from headworks.model.records.field_types import BOOLEAN, FieldType
from headworks.model.signals.device_values import is_placeholder, number_or_text

SUFFIX = "_text"  # of the column with a field's odd values
ODD_VALUES_OF = b"headworks.odd_values_of"  # metadata of that column: the name of the field's own column
_NUMBERS: tuple[type, ...] = (int, float, Decimal)
_BOOLEANS: tuple[type, ...] = (bool,)


def split_odd_values(values: list[Any], known: FieldType | None) -> tuple[list[Any], list[Any]]:
    """The usual and the odd values, each with null in place of the others. `known` is the field's type so far."""
    if not (usual := _usual_classes(values, known)):
        return values, []
    values = [None if is_placeholder(value) else value for value in values]
    if usual is _NUMBERS:
        values = [number_or_text(value) if type(value) is str else value for value in values]
    return (
        [value if type(value) in usual else None for value in values],
        [None if type(value) in usual else value for value in values],
    )


def join_odd_values(usual: list[Any], texts: list[Any]) -> tuple[list[Any], list[Any]]:
    """The inverse of `split_odd_values`. Also returns the strings that remain, which belong to a field of that name."""
    pairs = list(zip(usual, texts, strict=True))
    return (
        [_odd_value(text) if value is None else value for value, text in pairs],
        [None if value is None else text for value, text in pairs],
    )


def _odd_value(text: Any) -> Any:
    """A boolean among numbers, and a number among booleans, were stored as JSON."""
    if type(text) is not str:
        return text
    return text == "true" if text in ("true", "false") else number_or_text(text)


def _usual_classes(values: list[Any], known: FieldType | None) -> tuple[type, ...]:
    """A new field is numeric or boolean if at least half of its values are."""
    if known is None:
        counts = Counter(type(value) for value in values if value is not None and not is_placeholder(value))
        for classes in (_NUMBERS, _BOOLEANS):
            if 2 * sum(counts[kind] for kind in classes) >= counts.total():
                return classes
        return ()
    if known.kind in NUMBER_KINDS and not known.is_array:
        return _NUMBERS
    return _BOOLEANS if known == BOOLEAN else ()
