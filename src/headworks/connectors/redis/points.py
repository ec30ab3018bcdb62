"""The devices and fields of a polled Redis source, and the parsing of their values. Pure."""

import re
from decimal import Decimal
from typing import NamedTuple

from headworks.connector_api.polling.driver import Bad, Point, Result

TYPES: dict[str, type[bool | int | float | str]] = {"float": float, "int": int, "bool": bool, "text": str}
_BOOLEANS = {"1": True, "true": True, "on": True, "0": False, "false": False, "off": False}
_INTEGER = re.compile(r"[+-]?[0-9]{1,30}")
_NUMBER = re.compile(r"[+-]?(?:[0-9]{1,400}\.?[0-9]{0,400}|\.[0-9]{1,400})(?:e[+-]?[0-9]{1,3})?")


class RedisValue(NamedTuple):
    """A field of a hash, or a key without its prefix."""

    name: str
    type: str

    def __str__(self) -> str:
        return f"{self.name} {self.type}"

    def decode(self, stored: bytes | None) -> Result:
        """Parse the string that Redis holds."""
        if stored is None:
            return Bad("no such key or field")
        try:
            text = stored.decode()
        except UnicodeDecodeError:
            return Bad("a value that is not UTF-8")
        word = text.strip().lower()
        if self.type == "text":
            return text
        if self.type == "bool":
            return _BOOLEANS.get(word, Bad("a value that is not a boolean"))
        if self.type == "int":
            return int(word) if _INTEGER.fullmatch(word) else Bad("a value that is not an integer")
        return Decimal(word) if _NUMBER.fullmatch(word) else Bad("a value that is not a number")


def parse_point(text: str) -> Point[RedisValue]:
    """Parse `NAME [TYPE]`. Raises ValueError."""
    name, _, type_name = text.partition(" ")
    type_name = type_name.lower() or "float"
    if not name or type_name not in TYPES:
        raise ValueError(f"invalid field; write NAME or NAME TYPE, with one of {', '.join(TYPES)}")
    return Point(RedisValue(name, type_name), TYPES[type_name])


def device_name(key: str) -> str:
    """A device is named after its hash or prefix: both `tank:1` and `tank:1:` give `tank:1`."""
    return key.rstrip(":./_-")
