"""The `fields` of a Modbus stage: their syntax, their decoding, and the requests that read them. Pure."""

import re
import struct
from collections.abc import Mapping, Sequence
from decimal import Decimal
from functools import lru_cache
from itertools import pairwise
from typing import Any, NamedTuple

from headworks.connector_api.float32 import float32_text
from headworks.connector_api.polling.driver import Bad, Point, Result, Suspect, WriteRefused
from headworks.connector_api.polling.fields import (
    FIELDS_MAX,
    NUMBER,
    PolledField,
    Reading,
    check_field_name,
    scaling_in,
)
from headworks.model.records.field_types import FLOAT64
lazy from headworks.connector_api.polling.exact_values import encoded, packed

GAP = 20  # unused addresses that a request spans by default
EXPONENT_MAX = 10  # of a SunSpec scale factor
ADDRESSES = 1 << 16
COUNT_MAX = {"holding": 125, "input": 125, "coil": 2000, "discrete": 2000}  # per request, by the protocol
WRITE_COIL, WRITE_REGISTER, WRITE_REGISTERS = 5, 6, 16  # function codes
WRITE_COUNT_MAX = 123
BIT_TABLES = ("coil", "discrete")
ORDERS = ("ABCD", "CDAB", "BADC", "DCBA")
FORMATS = {
    "int16": ">h", "uint16": ">H", "int32": ">i", "uint32": ">I",
    "int64": ">q", "uint64": ">Q", "float32": ">f", "float64": ">d",
}  # fmt: skip
_BIT = re.compile(r"bit([0-9]|1[0-5])")
_STRING = re.compile(r"string([1-9][0-9]?|1[01][0-9]|12[0-5])")
_INTEGER = r"0x[0-9a-fA-F]{1,16}|\d{1,20}"
_FIELD = re.compile(
    r"(?P<table>\w+) (?P<address>0x[0-9a-fA-F]{1,8}|\d{1,9})(?: (?P<type>\w+))?(?: (?P<order>\w+))?"
    rf"(?: ?\* ?(?P<scale>-?{NUMBER}))?(?: ?(?P<offset>[+-] ?{NUMBER}))?"
    r"(?P<options>(?: \w+=\S+)*)",
    re.ASCII,
)
_OPTIONS = {  # the syntax and an example
    "null": (re.compile(rf"none|(?:{_INTEGER}|-\d{{1,20}})(?:\|(?:{_INTEGER}|-\d{{1,20}}))*", re.ASCII), "0x8000|-1"),
    "sf": (re.compile(_INTEGER, re.ASCII), "40082"),
    "function": (re.compile("6|16"), "16"),
    "unit": (re.compile(r"\d{1,3}(?:\|\d{1,3})*", re.ASCII), "3|4"),
}
EXACT_LIMIT = 10**28  # up to here, the default context of `Decimal` does not round either


class ModbusField(NamedTuple):
    """One value of a device. `type` is empty for coils and discrete inputs."""

    table: str
    address: int
    type: str
    order: str
    scale: Decimal
    offset: Decimal
    nulls: frozenset[bytes] | None = None  # big-endian codes for "no value"; None if undeclared
    exponent_address: int | None = None  # of an int16 that scales the value by a power of ten
    units: tuple[int, ...] = ()  # if not those of the address
    function: int = 0  # of a write, if it is declared

    @property
    def width(self) -> int:
        """The number of registers or bits."""
        if self.type in FORMATS:
            return struct.calcsize(FORMATS[self.type]) // 2
        return int(match[1]) if (match := _STRING.fullmatch(self.type)) else 1

    @property
    def span(self) -> tuple[int, int]:
        """The start and end of the addresses that one request must cover."""
        exponent_address = self.address if self.exponent_address is None else self.exponent_address
        return min(self.address, exponent_address), max(self.address + self.width, exponent_address + 1)

    @property
    def point(self) -> Point[ModbusField]:
        """The field with the type of its unscaled values."""
        if self.type not in FORMATS:
            return Point(self, str if self.type.startswith("string") else bool, read_only=self.read_only)
        if "int" not in self.type or self.exponent_address is not None:
            return Point(self, float, read_only=self.read_only)
        magnitude = 1 << (16 * self.width - (not self.type.startswith("u")))
        return Point(self, int, magnitude, read_only=self.read_only)

    @property
    def read_only(self) -> str:
        """See `Point`."""
        if self.table not in ("holding", "coil"):
            return f"the table `{self.table}` is read-only"
        if _BIT.fullmatch(self.type):
            return "writing one bit would overwrite the other bits of its register; use a coil, or the whole register"
        if self.exponent_address is not None:
            return "the device can change the scale factor `sf` at any time; declare a fixed factor instead"
        if self.width > WRITE_COUNT_MAX:
            return f"one request writes at most {WRITE_COUNT_MAX} registers"
        return ""

    @property
    def write_function(self) -> int:
        """The function code that writes the field."""
        if self.table == "coil":
            return WRITE_COIL
        return self.function or (WRITE_REGISTER if self.width == 1 else WRITE_REGISTERS)

    @property
    def polled(self) -> PolledField:
        """The field as the poller scales it."""
        return ScaledField(self.point, self.scale, self.offset)

    def decode(self, registers: Sequence[int]) -> Reading:
        """The scaled value of the registers in `span`. Raises ValueError with the reason if they are invalid."""
        result = decoder_of(self).decode(registers)
        if isinstance(result, Bad):
            raise ValueError(result.reason)
        raw = result.value if isinstance(result, Suspect) else result
        return None if raw is None else self.polled.reading(raw)

    def __str__(self) -> str:
        has_order = self.type and (self.width > 1 or self.order in ("BADC", "DCBA"))
        exponent = "" if self.exponent_address is None else f"sf={self.exponent_address}"
        words = (self.table, str(self.address), self.type, self.order if has_order else "", exponent)
        return " ".join(filter(None, words))


class FieldDecoder:
    """Decodes the registers of a field's `span`, and encodes them. What depends only on the field is computed once."""

    def __init__(self, field: ModbusField) -> None:
        self._field = field
        self.start, self.end = field.span
        self._own = slice(field.address - self.start, field.address - self.start + field.width)
        self._step = -1 if field.order in ("CDAB", "DCBA") and field.type in FORMATS else 1
        self._byte_order = "<" if field.order in ("BADC", "DCBA") else ">"
        self._pack = struct.Struct(f"{self._byte_order}{field.width}H").pack
        self._format = FORMATS.get(field.type)
        self._usual_null = b""
        if field.nulls != frozenset() and "int" in field.type:
            size_bytes = 2 * field.width
            usual = b"\xff" * size_bytes if field.type.startswith("u") else b"\x80".ljust(size_bytes, b"\0")
            self._usual_null = b"" if usual in (field.nulls or ()) else usual
        self.plain_limit = 0  # a register below this is its own value
        if field.type in ("int16", "uint16") and self._byte_order == ">" and field.exponent_address is None:
            first_special = 0x8000 if field.type == "int16" else 0xFFFF
            self.plain_limit = min([first_special, *map(int.from_bytes, field.nulls or ())])

    def decode(self, registers: Sequence[int]) -> Result:
        """The unscaled value, or None for a declared null."""
        field = self._field
        if not field.type:
            return bool(registers[0])
        data = self._pack(*registers[self._own][:: self._step])
        if data in (field.nulls or ()):
            return None
        if self._format is None:
            if bit := _BIT.fullmatch(field.type):
                return bool(int.from_bytes(data) >> int(bit[1]) & 1)
            try:
                return data.partition(b"\0")[0].decode().strip() or None
            except UnicodeDecodeError:
                return Bad("invalid UTF-8 text")
        (raw,) = struct.unpack(self._format, data)
        value: float | Decimal = float(float32_text(raw)) if field.type == "float32" else raw
        if field.exponent_address is not None:
            word = struct.pack(f"{self._byte_order}H", registers[field.exponent_address - self.start])
            if abs(exponent := int.from_bytes(word, signed=True)) > EXPONENT_MAX:
                return Bad("no valid scale factor")
            value = Decimal(repr(value)).scaleb(exponent)
        if data == self._usual_null:
            code = f"0x{data.hex().upper()}"
            return Suspect(value, f'{code} often means "no value", so add `null={code}` or `null=none`')
        return value

    def encode(self, raw: Any) -> list[int]:
        """The registers, or the bit, that decode to an unscaled value. Raises WriteRefused if there are none."""
        field = self._field
        if not field.type:
            return [int(raw)]
        size_bytes = 2 * field.width
        data = packed(self._format, raw) if self._format else encoded(raw, "UTF-8").ljust(size_bytes, b"\0")
        if len(data) > size_bytes:
            raise WriteRefused(f"the string is longer than {size_bytes} bytes")
        if data in (field.nulls or ()):
            raise WriteRefused('the value is the field\'s `null` code, which means "no value"')
        registers = list(struct.unpack(f"{self._byte_order}{field.width}H", data))[:: self._step]
        if self._format is None and self.decode(registers) != raw:
            raise WriteRefused("a string must not be empty, contain NUL, or begin or end with white space")
        return registers


@lru_cache(maxsize=FIELDS_MAX)
def decoder_of(field: ModbusField) -> FieldDecoder:
    """The devices of a list share their decoders."""
    return FieldDecoder(field)


class ReadRequest(NamedTuple):
    """A range of addresses, and the fields in it."""

    table: str
    start: int
    end: int
    fields: dict[str, ModbusField]

    def split(self) -> list[ReadRequest]:
        """The two requests on either side of the widest gap; none if there is no gap."""
        runs = plan_requests(self.fields, ADDRESSES, 0)
        if len(runs) == 1:
            return []
        _, at = max((after.start - before.end, after.start) for before, after in pairwise(runs))
        halves = ({n: f for n, f in self.fields.items() if (f.span[0] < at) == first} for first in (True, False))
        return [plan_requests(half, ADDRESSES, ADDRESSES)[0] for half in halves]


def parse_field(name: str, text: str, order: str) -> ModbusField:
    """`order` is the device's byte order, if it is set. Raises ValueError with a message for the user."""
    check_field_name(name)
    return parse_definition(text, order)


def parse_definition(text: str, order: str) -> ModbusField:
    """Like `parse_field`, without a name."""
    if not (match := _FIELD.fullmatch(" ".join(text.split()))):
        raise ValueError("invalid field; write TABLE ADDRESS TYPE, such as `holding 0 int16 * 0.1` or `coil 3`")
    table, kind, order = match["table"], match["type"] or "", match["order"] or order
    if table not in COUNT_MAX:
        raise ValueError(f"unknown table `{table}`; use one of {', '.join(COUNT_MAX)}")
    if table in BIT_TABLES and kind:
        raise ValueError(f"`{table}` is a single bit; remove the type")
    if table not in BIT_TABLES and kind not in FORMATS and not (_BIT.fullmatch(kind) or _STRING.fullmatch(kind)):
        raise ValueError(f"a register needs a type; use {', '.join(FORMATS)}, bit0 to bit15, or string1 to string125")
    if kind not in FORMATS and (match["scale"] or match["offset"]):
        raise ValueError("only numbers can be scaled; remove the factor and the offset")
    if match["order"] and order not in ORDERS:
        raise ValueError(f"unknown byte order `{order}`; use one of {', '.join(ORDERS)}")
    scale, offset = scaling_in(match)
    field = ModbusField(table, _integer(match["address"]), kind, order or ORDERS[0], scale, offset)
    for option in match["options"].split():
        field = _with_option(field, *option.split("=", 1))
    if field.span[1] > ADDRESSES:
        raise ValueError("addresses range from 0 to 65535; register number 400001 is `holding 0`")
    if field.width > 1 and kind in FORMATS and not order:
        raise ValueError(f"{kind} needs a byte order; add `order=ABCD` to the address and check it with `hw stage try`")
    return field


def _with_option(field: ModbusField, name: str, text: str) -> ModbusField:
    if name not in _OPTIONS:
        raise ValueError(f"unknown option `{name}`; use one of {', '.join(_OPTIONS)}")
    if not _OPTIONS[name][0].fullmatch(text):
        raise ValueError(f"invalid `{name}`; write, for example, `{name}={_OPTIONS[name][1]}`")
    numbers = [] if text == "none" else list(map(_integer, text.split("|")))
    if name == "unit":
        return field._replace(units=tuple(numbers))
    if name == "function":
        if field.table != "holding":
            raise ValueError("`function` applies only to holding registers; remove it")
        if numbers[0] == WRITE_REGISTER and field.width > 1:
            raise ValueError(f"function 6 writes one register, and {field.type} has {field.width}; use `function=16`")
        return field._replace(function=numbers[0])
    if not field.type or (name == "sf" and field.type not in FORMATS):
        raise ValueError(f"`{name}` does not apply to this type; remove it")
    if name == "sf":
        return field._replace(exponent_address=numbers[0])
    try:
        codes = [
            struct.pack(FORMATS[field.type], number)
            if field.type.startswith("float") and "x" not in word
            else number.to_bytes(2 * field.width, signed=number < 0)
            for number, word in zip(numbers, text.split("|"), strict=False)
        ]
        return field._replace(nulls=frozenset(codes))
    except OverflowError:
        raise ValueError(f"the null code does not fit {field.type}; give the raw value, before scaling") from None


def _integer(text: str) -> int:
    return int(text, 16 if "x" in text else 10)


def intended_address(field: ModbusField) -> int | None:
    """The protocol address, if the given one looks like a Modicon register number such as 40001."""
    first = {"holding": 40001, "input": 30001, "discrete": 10001}.get(field.table)
    return field.address - first if first and first <= field.address < first + 9999 else None


def plan_requests(fields: Mapping[str, ModbusField], count_max: int, gap_max: int = GAP) -> list[ReadRequest]:
    """Merge nearby fields, so that they are sampled at one instant. Never split a value from its scale factor."""
    requests = list[ReadRequest]()
    for name, field in sorted(fields.items(), key=lambda item: (item[1].table, item[1].span)):
        (start, end), limit = field.span, min(count_max, COUNT_MAX[field.table])
        last = requests[-1] if requests else None
        if last and last.table == field.table and start - last.end <= gap_max and end - last.start <= limit:
            requests[-1] = last._replace(end=max(end, last.end), fields={**last.fields, name: field})
        else:
            requests.append(ReadRequest(field.table, start, end, {name: field}))
    return requests


class ScaledField(PolledField):
    """Scales integers without `Decimal`, which would cost more than the rest of their decoding.

    It computes `(raw * factor + addend) / divisor` in integers. That division rounds once, like `float(Decimal)`.
    """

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
