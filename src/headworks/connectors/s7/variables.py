"""The variables of an S7 controller: their addresses in the notation of TIA Portal, their types and decoding. Pure.

The controller sends plain bytes and cannot check a type. So no type is guessed, and it must fit the address.
"""

import re
import struct
from typing import Any, NamedTuple

from headworks.connector_api.float32 import float32_text
from headworks.connector_api.polling.driver import Bad, Point, Result, WriteRefused
lazy from headworks.connector_api.polling.exact_values import encoded, packed

DATA_BLOCK = "DB"
BLOCK_MAX = OFFSET_MAX = 65_535
DEFAULT_LENGTH = 254  # of a string, as in TIA Portal
_LENGTH_MAX = {"STRING": 254, "WSTRING": 16_382}
_FORMATS = {  # for `struct`; that of a string describes its header
    "BOOL": ">B",
    "BYTE": ">B",
    "SINT": ">b",
    "USINT": ">B",
    "CHAR": ">1s",
    "INT": ">h",
    "UINT": ">H",
    "WORD": ">H",
    "WCHAR": ">2s",
    "REAL": ">f",
    "DINT": ">i",
    "UDINT": ">I",
    "DWORD": ">I",
    "TIME": ">i",
    "LREAL": ">d",
    "LINT": ">q",
    "ULINT": ">Q",
    "LWORD": ">Q",
    "STRING": ">BB",
    "WSTRING": ">HH",
}
_WIDTHS = {1: "B", 2: "W", 4: "D"}  # by size; other types have no letter, and start at bit 0 of a byte
_GERMAN_AREAS = {"E": "I", "A": "Q"}
_ADDRESS = (
    r"(?:%|P#)?(?:DB ?(?P<block>[0-9]{1,5})\.DB|(?P<area>[IEQAM]))(?P<width>[XBWD]?) ?"
    r"(?P<offset>[0-9]{1,5})(?:\.(?P<bit>[0-9]))?(?: (?P<type>.+))?"
)
_PERIPHERY = r"%?(P[IEQA][BWD] ?[0-9]+|[IEQA][BWD]?[0-9.]+:P)( .*)?"
_V_MEMORY = r"%?V(?P<width>[BWD]?) ?(?P<rest>[0-9]{1,5}(\.[0-7])?)( .*)?"
_TIMER_OR_COUNTER = r"%?[TCZ] ?[0-9]+( .*)?"


class UnsupportedVariableError(ValueError):
    """A variable that may be valid in a controller, but that the driver cannot read."""


class S7Variable(NamedTuple):
    """Variables sort by their location."""

    area: str  # DB, I, Q or M
    block: int  # 0 outside data blocks
    offset: int
    bit: int
    type: str
    length: int = 0  # the capacity of a string, in characters

    def __str__(self) -> str:
        width = self.width or ("X" if self.block else "")
        start = f"%DB{self.block}.DB{width}" if self.block else f"%{self.area}{width}"
        bit = "" if self.width else f".{self.bit}"
        length = f"[{self.length}]" if self.length else ""
        return f"{start}{self.offset}{bit} {self.type}{length}"

    @property
    def width(self) -> str:
        return width_of(self.type)

    @property
    def size_bytes(self) -> int:
        return struct.calcsize(_FORMATS[self.type]) + self.length * (2 if self.type == "WSTRING" else 1)

    def decode(self, data: bytes, start: int, encoding: str) -> Result:
        """The variable begins at `data[start]`. The data may end within a string."""
        value, *others = struct.unpack_from(_FORMATS[self.type], data, start)
        if self.type == "REAL":
            return float(float32_text(value))
        if self.type == "BOOL":
            return bool(value >> self.bit & 1)
        if self.length:
            return self._string(value, others[0], data[start:], encoding)
        return self._text(value, encoding) if isinstance(value, bytes) else value

    def encode(self, raw: Any, encoding: str) -> bytes:
        """The bytes of an unscaled value, with a whole byte for a bit. Raises WriteRefused if it does not fit."""
        if not isinstance(raw, str):
            return packed(_FORMATS[self.type], raw)
        is_wide = self.type in ("WCHAR", "WSTRING")
        text = encoded(raw, "utf-16-be" if is_wide else encoding)
        char_bytes = 2 if is_wide else 1
        if len(text) > (capacity := self.length or 1) * char_bytes:
            raise WriteRefused(f"the string is longer than the field, which has room for {capacity}")
        if self._text(text, encoding) != raw:
            raise WriteRefused("the string would read back differently")
        if not self.length:
            return text.ljust(char_bytes, b"\0")
        return struct.pack(_FORMATS[self.type], self.length, len(text) // char_bytes) + text

    def _string(self, capacity: int, length: int, data: bytes, encoding: str) -> Result:
        """The header is the only evidence that a string begins at this address."""
        if length > capacity or not 0 < capacity <= _LENGTH_MAX[self.type]:
            return Bad("no string at this address")
        if capacity != self.length:
            return Bad(f"{self.type}[{capacity}] in the controller instead of {self.type}[{self.length}]")
        char_bytes = 2 if self.type == "WSTRING" else 1
        end = (2 + length) * char_bytes
        if end > len(data):
            return Bad("a string that is too long for one response")
        return self._text(data[2 * char_bytes : end], encoding)

    def _text(self, data: bytes, encoding: str) -> Result:
        if self.type in ("WCHAR", "WSTRING"):
            encoding = "utf-16-be"
        try:
            return data.decode(encoding).rstrip("\0")
        except UnicodeError:
            return Bad(f"text that is not {encoding}")


def parse_point(text: str) -> Point[S7Variable]:
    """Parse `ADDRESS [TYPE]`. Raises ValueError with a message, and a hint after a semicolon."""
    variable = _parse_variable(" ".join(text.upper().split()))
    read_only = (
        "the CPU overwrites its inputs in each cycle; use a data block or a flag" if variable.area == "I" else ""
    )
    if variable.type == "BOOL":
        return Point(variable, bool, read_only=read_only)
    if variable.type.endswith(("CHAR", "STRING")):
        return Point(variable, str, read_only=read_only)
    if variable.type.endswith("REAL"):
        return Point(variable, float, read_only=read_only)
    is_signed = _FORMATS[variable.type].islower()
    return Point(variable, int, magnitude=1 << (8 * variable.size_bytes - is_signed), read_only=read_only)


def _parse_variable(text: str) -> S7Variable:
    match = _match_address(text)
    is_bit_address = match["width"] in ("", "X")
    if is_bit_address != bool(match["bit"]) or int(match["bit"] or 0) > 7:
        raise ValueError("invalid address; write a bit as M10.0 to M10.7, and a byte, word or double word as MW10")
    block = int(match["block"] or 0)
    if (match["block"] and not 0 < block <= BLOCK_MAX) or int(match["offset"]) > OFFSET_MAX:
        raise ValueError(f"the address is out of range; blocks count from 1, and offsets end at {OFFSET_MAX}")
    if not match["type"] and not is_bit_address:
        choices = [name for name in _FORMATS if width_of(name) == match["width"]]
        raise ValueError(f"the type is missing; add one of {', '.join(choices)} after the address")
    area = DATA_BLOCK if block else _GERMAN_AREAS.get(match["area"], match["area"])
    type_name, length = _parse_type(match["type"] or "BOOL")
    variable = S7Variable(area, block, int(match["offset"]), int(match["bit"] or 0), type_name, length)
    if type_name == "BOOL":
        fits = is_bit_address
    elif variable.width:
        fits = match["width"] == variable.width
    else:
        fits = match["width"] == "B" or match["bit"] == "0"
    if not fits:
        example = variable._replace(bit=0)
        raise ValueError(f"{type_name} does not fit the width of the address; correct the type, or write `{example}`")
    return variable


def width_of(type_name: str) -> str:
    """The letter in the address of a type; empty for a bit address, and for an unknown type."""
    if type_name == "BOOL" or type_name in _LENGTH_MAX or type_name not in _FORMATS:
        return ""
    return _WIDTHS.get(struct.calcsize(_FORMATS[type_name]), "")


def _match_address(text: str) -> re.Match[str]:
    if match := re.fullmatch(_ADDRESS, text):
        return match
    if re.fullmatch(_PERIPHERY, text):
        raise UnsupportedVariableError("the periphery cannot be read; use the process image, such as IW64")
    if re.fullmatch(_TIMER_OR_COUNTER, text):
        raise UnsupportedVariableError("timers and counters cannot be read; copy the value to a data block")
    if match := re.fullmatch(_V_MEMORY, text):
        address = f"DB1.DB{match['width'] or 'X'}{match['rest']}"
        raise ValueError(f"invalid address; the V memory of a LOGO! or S7-200 is DB1, so write {address}")
    raise ValueError("invalid address; write an absolute one with its type, such as DB1.DBD4 REAL, MW10 INT or I0.0")


def _parse_type(text: str) -> tuple[str, int]:
    """The name, and the capacity of a string."""
    if match := re.fullmatch(r"(W?STRING) ?(?:\[ ?([0-9]{1,9}) ?\])?", text):
        length = int(match[2] or DEFAULT_LENGTH)
        if not 0 < length <= _LENGTH_MAX[match[1]]:
            raise ValueError(f"a {match[1]} has 1 to {_LENGTH_MAX[match[1]]} characters")
        return match[1], length
    if text not in _FORMATS:
        raise UnsupportedVariableError(f"the type {text[:40]} is not supported; use one of {', '.join(_FORMATS)}")
    return text, 0
