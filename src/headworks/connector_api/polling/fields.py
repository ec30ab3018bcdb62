"""The fields of a polled source: their names, their scaling and their types. Pure."""

import math
import re
from collections.abc import Callable, Iterator, Mapping
from decimal import Decimal
from typing import Any

from headworks.connector_api.declaration import FieldProblem, field_problems
from headworks.connector_api.polling.driver import Point
from headworks.model.records.field_types import BOOLEAN, DECIMAL, FLOAT64, INT64, TEXT, FieldType

FIELDS_MAX = 1000
TEXT_BYTES_MAX = 4096
RESERVED = ("quality", "key", "time", "headers")
NUMBER = r"\d{1,20}(?:\.\d{1,20})?(?:e-?\d{1,2})?"
INT64_LIMIT = 1 << 63
UNSCALED = Decimal(1), Decimal(0)  # a factor and an offset
_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,62}")
_DEFINITION = re.compile(rf"(?P<address>.*?)(?: \* ?(?P<scale>-?{NUMBER}))?(?: (?P<offset>[+-] ?{NUMBER}))?", re.ASCII)
Reading = float | str | None


class PolledField:
    """A point with its scaling. Raises ValueError if they do not match."""

    def __init__(self, point: Point[Any], scale: Decimal, offset: Decimal) -> None:
        self.point = point
        self.scale = scale
        self.offset = offset
        self._whole_scale = int(scale)
        self._whole_offset = int(offset)
        self._is_scaled = scale != 1 or offset != 0
        self._raw_types = (int, float, Decimal) if point.type is float else (point.type,)
        self.field_type = self._scaled_type()

    def __str__(self) -> str:
        scale = f" * {self.scale}" if self.scale != 1 else ""
        offset = f" {'-' if self.offset < 0 else '+'} {abs(self.offset)}" if self.offset else ""
        return f"{self.point.address}{scale}{offset}"

    def reading(self, raw: Any) -> Reading:
        """Scale a driver's value. Raises ValueError with the reason if it cannot be stored."""
        if type(raw) not in self._raw_types:
            raise ValueError(f"a value of type {type(raw).__name__} instead of {self.point.type.__name__}")
        if self.field_type is FLOAT64:
            return self._float(raw)
        if self.field_type is BOOLEAN:
            return bool(raw)
        if self.field_type is TEXT:
            if len(raw.encode()) > TEXT_BYTES_MAX:
                raise ValueError(f"a string of more than {TEXT_BYTES_MAX:,} bytes")
            return str(raw)
        value: int = raw * self._whole_scale + self._whole_offset
        if self.field_type is INT64 and not -INT64_LIMIT <= value < INT64_LIMIT and not self.point.magnitude:
            raise ValueError("an integer of more than 64 bits")
        return value

    def _float(self, raw: float | Decimal) -> float:
        """Decimal arithmetic keeps 3 * 0.1 at 0.3. Adding zero removes the sign of -0.0."""
        try:
            value = float(Decimal(str(raw)) * self.scale + self.offset) if self._is_scaled else float(raw) + 0.0
        except ArithmeticError:
            value = math.nan
        if not math.isfinite(value):
            raise ValueError("no finite number")
        return value

    def _scaled_type(self) -> FieldType:
        raw_type = self.point.type
        if raw_type not in (bool, int, float, str):
            raise ValueError(f"the driver declares the type {raw_type!r}, which is not bool, int, float or str")
        if raw_type in (bool, str):
            if self._is_scaled:
                raise ValueError("only numbers can be scaled; remove the factor and the offset")
            return BOOLEAN if raw_type is bool else TEXT
        if raw_type is float or self.scale != self._whole_scale or self.offset != self._whole_offset:
            return FLOAT64
        return INT64 if self.point.magnitude * abs(self.scale) + abs(self.offset) <= INT64_LIMIT else DECIMAL


def check_field_name(name: str) -> None:
    """Raises ValueError with a message for the user."""
    if not _NAME.fullmatch(name):
        raise ValueError("a field name has up to 63 ASCII letters, digits and underscores, and no leading digit")
    if name.lower() in RESERVED:
        raise ValueError(f"the field name `{name}` is reserved; choose another name")


def split_definition(text: str) -> tuple[str, Decimal, Decimal]:
    """The parts of `ADDRESS [* FACTOR] [± OFFSET]`. An operator needs a space before it, so `TT-101` is an address."""
    match = _DEFINITION.fullmatch(" ".join(text.split()))
    assert match, text
    scale, offset = scaling_in(match)
    if not match["address"] or re.search(r"(^| )(\*|[/+-] ?[\d.])", match["address"]):
        raise ValueError("invalid field; write ADDRESS * FACTOR + OFFSET, with numbers such as 0.1")
    if not scale:
        raise ValueError("a factor of 0 would discard the value; remove it")
    return match["address"], scale, offset


def scaling_in(match: re.Match[str]) -> tuple[Decimal, Decimal]:
    """The numbers in the optional groups `scale` and `offset`."""
    return Decimal(match["scale"] or 1), Decimal((match["offset"] or "0").replace(" ", ""))


def check_polled_fields(
    fields: Mapping[str, str], parse: Callable[[str], object], source: str, hint: str
) -> Iterator[FieldProblem]:
    """`parse` takes a definition, and raises ValueError. `source` and `hint` are for a wrong number of fields."""
    if not 0 < len(fields) <= FIELDS_MAX:
        yield FieldProblem("", f"{source} needs 1 to {FIELDS_MAX} `fields`", hint)

    def check(name: str, text: str) -> None:
        check_field_name(name)
        parse(text)

    yield from field_problems(fields, check)
