"""Converts the values of one entry of `fields` to its type. Read next: `fields.py`."""

from collections.abc import Callable, Sequence
from datetime import tzinfo
from decimal import ROUND_HALF_UP, Context, Decimal
from math import isfinite
from typing import Any

from msgspec import UNSET

from headworks.connector_api.fields import FieldRule
from headworks.errors import Refused
from headworks.model.records.field_types import INTEGER_BITS, coerce
from headworks.model.signals.device_values import NUMERIC, example, parse_time
from headworks.model.signals.validity import OUTAGE_MARKERS, quality_text
from headworks.records.typed_records import field_text

EXPONENT_MAX = 300
USES_ARRIVAL = "the arrival time is used"
_BOOLEANS = {"true": True, "on": True, "yes": True, "1": True, "false": False, "off": False, "no": False, "0": False}
_NATIVE = {"float64": float, "text": str, "boolean": bool, "int64": int}
_EXACT = Context(prec=1000)
Report = Callable[[str, str, str], None]  # takes a subject, the problem and its consequence


class Converter:
    """A value that does not convert becomes null, and is reported."""

    def __init__(self, rule: FieldRule, zone: tzinfo, report: Report) -> None:
        self.rule, self._zone, self._report = rule, rule.zone or zone, report
        self._kind = rule.type.kind if rule.type else "json"
        self._null_texts = {text.casefold() for text in rule.nulls}
        self._null_numbers = {float(text) for text in rule.nulls if NUMERIC.fullmatch(text)}
        is_converted = rule.is_scaled or rule.good or (rule.nulls and self._kind == "text")
        self._native = None if is_converted else _NATIVE.get(self._kind)

    def column(self, values: list[Any], times_ms: Sequence[int]) -> list[Any]:
        """`convert` for many values, of which most already have the type."""
        native, nulls, convert = self._native, self._null_numbers, self.convert
        if native is None:
            return list(map(convert, values, times_ms))
        is_native = set(map(type, values)) == {native} and (not nulls or nulls.isdisjoint(values))
        if is_native and (native is not int or -(2**63) <= min(values) <= max(values) < 2**63):
            return values
        return [v if type(v) is native is not int and v not in nulls else convert(v) for v in values]

    def convert(self, value: Any, near_ms: int = 0, name: str = "") -> Any:
        """`near_ms`: see `parse_time`. `name` replaces that of the rule in a report."""
        if value is None or value is UNSET:
            return None
        try:
            if self._null_texts and self._is_null_marker(value):
                return None
            return self._converted(value, near_ms)
        except ValueError, ArithmeticError, Refused:
            name = name or self.rule.name
            self._report(name, self.problem(name, value), USES_ARRIVAL if name == "time" else "it is stored as null")
            return None

    def problem(self, name: str, value: Any) -> str:
        """The message for a value that does not convert."""
        expected = "a time" if self._kind == "timestamptz" else f"a valid {self.rule.type}"
        return f"field `{name}`: {example(value)} is not {expected}"

    def is_absent(self, value: Any) -> bool:
        """Whether the sender states that it has no value. Weather stations without a clock send the time `now`."""
        if value is None or value is UNSET or self._is_null_marker(value):
            return True
        if type(value) is not str:
            return type(value) in (float, Decimal) and not Decimal(value).is_finite()
        word = value.strip().lower()
        return not word.strip("-") or word in OUTAGE_MARKERS or (word == "now" and self.rule.name == "time")

    def _is_null_marker(self, value: Any) -> bool:
        if type(value) is not str:
            return type(value) in (int, float, Decimal) and abs(value) < 1e300 and float(value) in self._null_numbers
        is_marker = value.strip().casefold() in self._null_texts
        return is_marker or bool(
            self._kind != "text" and NUMERIC.fullmatch(value) and float(value) in self._null_numbers
        )

    def _converted(self, value: Any, near_ms: int) -> Any:
        kind, rule = self._kind, self.rule
        if kind == "json" or rule.type is None:
            return value
        if rule.good:
            return "good" if quality_text(value) in rule.good else "bad"
        if kind == "text":
            return field_text(value)
        if kind == "timestamptz":
            return parse_time(value, self._zone, near_ms, rule.pattern)
        if kind == "boolean":
            return coerce(_BOOLEANS.get(value.strip().lower(), value) if type(value) is str else value, rule.type)
        if not (type(value) in (int, float, Decimal) or (type(value) is str and NUMERIC.fullmatch(value))):
            raise ValueError(value)
        if rule.is_scaled or kind not in ("float32", "float64"):  # in decimal arithmetic, 3 * 0.1 is 0.3
            value = Decimal(repr(value) if type(value) is float else value)
            if not value.is_finite() or abs(value.adjusted()) > EXPONENT_MAX:
                raise ValueError(value)
            value = value.fma(rule.scale, rule.offset, _EXACT) if rule.is_scaled else value
        if rule.type.precision:
            return Context(rule.type.precision, ROUND_HALF_UP).quantize(value, Decimal(1).scaleb(-rule.type.scale))
        if kind in INTEGER_BITS or kind == "decimal":
            return coerce(value, rule.type)
        if not isfinite(value := float(value)):
            raise ValueError(value)
        return value if kind == "float64" else coerce(float(f"{value:.7g}"), rule.type)
