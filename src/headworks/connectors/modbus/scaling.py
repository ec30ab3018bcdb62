"""Scales the integers in registers without `Decimal`, which would cost more than the rest of their decoding. Pure."""

from __future__ import annotations

from decimal import Decimal
from typing import Any

from headworks.connector_api.polling.driver import Point
from headworks.connector_api.polling.fields import PolledField, Reading
from headworks.model.records.field_types import FLOAT64

EXACT_LIMIT = 10**28  # up to here, the default context of `Decimal` does not round either


class ScaledField(PolledField):
    """Computes `(raw * factor + addend) / divisor` in integers. That division rounds once, like `float(Decimal)`."""

    def __init__(self, point: Point[Any], scale: Decimal, offset: Decimal) -> None:
        super().__init__(point, scale, offset)
        self._divisor: int = 10 ** max(_places(scale), _places(offset))
        self._factor = _times(scale, self._divisor)
        self._addend = _times(offset, self._divisor)
        is_negative_zero = offset.is_zero() and offset.is_signed()  # which integers lack
        self._raw_limit = 0
        if self.field_type is FLOAT64 and self._factor and not is_negative_zero:
            self._raw_limit = (EXACT_LIMIT - abs(self._addend)) // abs(self._factor)

    def reading(self, raw: Any) -> Reading:
        if type(raw) is int and abs(raw) < self._raw_limit:
            return (raw * self._factor + self._addend) / self._divisor
        return super().reading(raw)


def _places(number: Decimal) -> int:
    return max(0, -int(number.as_tuple().exponent))


def _times(number: Decimal, multiple: int) -> int:
    numerator, denominator = number.as_integer_ratio()
    return numerator * multiple // denominator
