"""The tags of a Logix controller: their names, their types and decoding. Pure.

Each reply states the type of its data. It is compared with the field on every poll, so a download that changes a type
gives bad values instead of wrong ones.
"""

import re
import struct
from typing import NamedTuple

from headworks.connector_api.float32 import float32_text
from headworks.connector_api.polling.driver import Bad, Point, Result

NAME_CHARS_MAX = 200  # so that a request fits the smallest connection
INDEX_MAX = (1 << 32) - 1
FLAGS_PER_WORD = 32  # Logix stores a BOOL array in DWORDs, and an index in a request counts those
STRING_BYTES = 88  # the predefined structure: LEN, 82 characters, and padding
ELEMENTARY_TYPES = {  # by their code in CIP, with the format for `struct`
    0xC1: ("BOOL", "<?"),
    0xC2: ("SINT", "<b"),
    0xC3: ("INT", "<h"),
    0xC4: ("DINT", "<i"),
    0xC5: ("LINT", "<q"),
    0xC6: ("USINT", "<B"),
    0xC7: ("UINT", "<H"),
    0xC8: ("UDINT", "<I"),
    0xC9: ("ULINT", "<Q"),
    0xCA: ("REAL", "<f"),
    0xCB: ("LREAL", "<d"),
    0xD1: ("BYTE", "<B"),
    0xD2: ("WORD", "<H"),
    0xD3: ("DWORD", "<I"),
    0xD4: ("LWORD", "<Q"),
}
SHORT_STRING = 0xDA  # of a Micro800
_STRUCTURE_CODE = 0xA0
_PREDEFINED_STRING = b"\xa0\x02\xce\x0f"
_FORMATS = dict(ELEMENTARY_TYPES.values())
_TYPE_NAMES = (*_FORMATS, "STRING")
_EXACT_FLOAT_MAX = 1 << 53
_MEMBER = r"[A-Za-z_][A-Za-z0-9_:]*(?:\[[0-9]{1,10}(?:,[0-9]{1,10}){0,2}\])?"
_DEFINITION = rf"(?P<name>{_MEMBER}(?:\.{_MEMBER})*)(?:\.(?P<bit>[0-9]{{1,2}}))?(?: (?P<type>\S+))?"
_ELEMENT = r"(.+)\[([0-9]+)\]"
_MALFORMED = Bad("a malformed reply")
STRUCTURE = Bad("a structure or a custom string (read its members)")


class Tag(NamedTuple):
    """A field's definition."""

    name: str  # without the bit
    bit: int | None
    type: str  # empty for any number

    def __str__(self) -> str:
        bit = "" if self.bit is None else f".{self.bit}"
        return f"{self.name}{bit} {self.type}".rstrip()


class TagReading:
    """How one family of controllers reads a tag. `operand` is the name to request."""

    def __init__(self, tag: Tag, encoding: str, *, packs_flags: bool) -> None:
        self.operand = tag.name
        self._tag = tag
        self._encoding = encoding
        self._packs_flags = packs_flags
        self._flag: int | None = None
        if packs_flags and tag.type == "BOOL" and tag.bit is None and (match := re.fullmatch(_ELEMENT, tag.name)):
            word, self._flag = divmod(int(match[2]), FLAGS_PER_WORD)
            self.operand = f"{match[1]}[{word}]"

    @property
    def data_bytes_max(self) -> int:
        """Of a reply with the expected type."""
        return len(_PREDEFINED_STRING) + STRING_BYTES if self._tag.type == "STRING" else 2 + 8

    def decode(self, data: bytes) -> Result:
        """`data` has the type and the value."""
        if len(data) < 3:
            return _MALFORMED
        if data[0] == SHORT_STRING or data.startswith(_PREDEFINED_STRING):
            return self._string(data) if self._tag.type == "STRING" else self._mismatch("STRING")
        if data[0] == _STRUCTURE_CODE:
            return STRUCTURE
        if data[0] not in ELEMENTARY_TYPES:
            return Bad(f"the unsupported type {data[0]:#04x}")
        type_name, number_format = ELEMENTARY_TYPES[data[0]]
        if len(data) != 2 + struct.calcsize(number_format):
            return _MALFORMED
        return self._number(type_name, struct.unpack_from(number_format, data, 2)[0])

    def _number(self, type_name: str, value: int | float) -> Result:
        is_flag_word = self._packs_flags and type_name == "DWORD"
        if self._flag is not None:
            if type_name == "BOOL":
                return Bad("an array that is not packed (add `family=micro800`)")
            return bool(int(value) >> self._flag & 1) if is_flag_word else self._mismatch(type_name)
        if is_flag_word:
            return Bad("a BOOL array (write NAME[INDEX] BOOL)")
        if self._tag.bit is not None:
            if type(value) is not int or self._tag.bit >= 8 * struct.calcsize(_FORMATS[type_name]):
                return Bad(f"no bit {self._tag.bit} in the type {type_name}")
            return bool(value >> self._tag.bit & 1)
        is_exact_as_float = isinstance(value, float) or (type_name != "BOOL" and abs(value) <= _EXACT_FLOAT_MAX)
        if self._tag.type == type_name or (not self._tag.type and is_exact_as_float):
            return float(float32_text(value)) if type_name == "REAL" else value
        return self._mismatch(type_name)

    def _string(self, data: bytes) -> Result:
        if data[0] == SHORT_STRING:
            length, characters = data[2], data[3:]
        else:
            length, characters = int.from_bytes(data[4:8], "little"), data[8:90]
        if length > len(characters):
            return Bad("a string with an invalid length")
        try:
            return characters[:length].decode(self._encoding).rstrip("\0")
        except UnicodeError:
            return Bad(f"text that is not {self._encoding}")

    def _mismatch(self, type_name: str) -> Bad:
        advice = f"instead of {self._tag.type}" if self._tag.type else "(add it after the tag)"
        return Bad(f"the type {type_name} in the controller {advice}")


def parse_point(text: str) -> Point[Tag]:
    """Parse `TAG [TYPE]`. Raises ValueError with a message, and a hint after a semicolon."""
    match = re.fullmatch(_DEFINITION, " ".join(text.split()).replace(", ", ","))
    if not match:
        raise ValueError("invalid tag; write, for example, Tank.Level REAL, Program:Main.Counts[2] DINT or Status.3")
    if len(match["name"]) > NAME_CHARS_MAX:
        raise ValueError(f"the tag has more than {NAME_CHARS_MAX} characters; create an alias in the controller")
    if any(int(index) > INDEX_MAX for index in re.findall(r"[\[,]([0-9]+)", match["name"])):
        raise ValueError("the index is out of range")
    type_name = (match["type"] or ("BOOL" if match["bit"] else "")).upper()
    if type_name not in ("", *_TYPE_NAMES):
        raise ValueError(f"the type {type_name[:40]} is not supported; use one of {', '.join(_TYPE_NAMES)}")
    tag = Tag(match["name"], int(match["bit"]) if match["bit"] else None, type_name)
    if tag.bit is not None and (tag.bit > 63 or type_name != "BOOL"):
        raise ValueError("invalid bit; write a number from 0 to 63, without a type")
    if type_name in ("", "REAL", "LREAL"):
        return Point(tag, float)
    if type_name in ("BOOL", "STRING"):
        return Point(tag, bool if type_name == "BOOL" else str)
    is_signed = _FORMATS[type_name].islower()
    return Point(tag, int, magnitude=1 << (8 * struct.calcsize(_FORMATS[type_name]) - is_signed))
