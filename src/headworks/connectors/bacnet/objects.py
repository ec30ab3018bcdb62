"""The supported object types, and the notation of a field. Pure."""

import re
from typing import NamedTuple

from headworks.connector_api.polling.driver import Point

WILDCARD_INSTANCE = (1 << 22) - 1  # no object has it; a device takes it for its own instance
FLAGS = ("in-alarm", "fault", "overridden", "out-of-service")  # in the order of their bits
PRIORITIES = range(8, 17)  # the higher ones, 1 to 7, are for safety and for the protection of equipment
_EXAMPLE = "write, for example, analog-input:1 or AI:1"
_NOTATIONS = (
    re.compile(r"(?P<type>[a-z][a-z_ -]*?)[ :,_-]*(?P<instance>[0-9]{1,7})"),
    re.compile(r"(?P<instance>[0-9]{1,7}) (?P<type>[a-z][a-z_ -]*)"),  # the columns `address` and `type` of a list
)


class ObjectType(NamedTuple):
    """`has_unit`: the property Units describes the present value."""

    number: int
    name: str
    abbreviations: tuple[str, ...]
    value_type: type[bool | int | float]
    has_unit: bool = False

    @property
    def is_writable(self) -> bool:
        """The other types measure."""
        return self.name.endswith(("-output", "-value"))


OBJECT_TYPES = (
    ObjectType(0, "analog-input", ("ai",), float, has_unit=True),
    ObjectType(1, "analog-output", ("ao",), float, has_unit=True),
    ObjectType(2, "analog-value", ("av",), float, has_unit=True),
    ObjectType(46, "large-analog-value", ("lav",), float, has_unit=True),
    ObjectType(24, "pulse-converter", ("pc",), float, has_unit=True),
    ObjectType(45, "integer-value", ("iv",), int, has_unit=True),
    ObjectType(48, "positive-integer-value", ("piv",), int, has_unit=True),
    ObjectType(23, "accumulator", ("acc",), int),  # it counts pulses, and its unit applies only after its Scale
    ObjectType(3, "binary-input", ("bi",), bool),
    ObjectType(4, "binary-output", ("bo",), bool),
    ObjectType(5, "binary-value", ("bv",), bool),
    ObjectType(13, "multi-state-input", ("msi", "mi"), int),
    ObjectType(14, "multi-state-output", ("mso", "mo"), int),
    ObjectType(19, "multi-state-value", ("msv", "mv"), int),
)
_BY_SPELLING = {word.replace("-", ""): kind for kind in OBJECT_TYPES for word in (kind.name, *kind.abbreviations)}


class ObjectId(NamedTuple):
    """An object of any type, by number."""

    type: int
    instance: int


class ObjectField(NamedTuple):
    """The present value of an object, or one of its status flags."""

    kind: ObjectType
    instance: int
    flag: str = ""
    priority: int = 0  # of writes, if it is declared

    def __str__(self) -> str:
        return f"{self.kind.name}:{self.instance} {self.flag}".strip()

    @property
    def object_id(self) -> ObjectId:
        """The object to read."""
        return ObjectId(self.kind.number, self.instance)


def object_type(name: str) -> ObjectType | None:
    """The supported type with this name or abbreviation, in any spelling."""
    return _BY_SPELLING.get(re.sub("[ _-]", "", name.lower()))


def parse_point(text: str) -> Point[ObjectField]:
    """Parse `TYPE:INSTANCE [FLAG] [priority=N]`. Raises ValueError with a message and a hint."""
    text, priority = _split_priority(text.strip().lower())
    start, _, last_word = text.rpartition(" ")
    flag = last_word if last_word in FLAGS else ""
    match = next(filter(None, (notation.fullmatch(start if flag else text) for notation in _NOTATIONS)), None)
    if not match:
        raise ValueError(f"invalid BACnet object; {_EXAMPLE}, optionally followed by one of {', '.join(FLAGS)}")
    kind = object_type(match["type"])
    if kind is None:
        supported = ", ".join(kind.name for kind in OBJECT_TYPES)
        raise ValueError(f"`{match['type'][:40]}` is not a supported object type; use one of {supported}")
    instance = int(match["instance"])
    if instance >= WILDCARD_INSTANCE:
        raise ValueError(f"the instance {instance} is out of range; use 0 to {WILDCARD_INSTANCE - 1}")
    field = ObjectField(kind, instance, flag, priority)
    return Point(field, bool if flag else kind.value_type, read_only=_read_only(field), can_release=True)


def _split_priority(text: str) -> tuple[str, int]:
    start, separator, number = text.partition(" priority=")
    if separator and number not in map(str, PRIORITIES):
        raise ValueError(f"invalid `priority`; use {PRIORITIES[0]} to {PRIORITIES[-1]}, after the object")
    return start.strip(), int(number or 0)


def _read_only(field: ObjectField) -> str:
    if field.flag or not field.kind.is_writable:
        return "only the present value of an output or a value object can be written"
    if not field.priority:
        return f"the field has no priority for writes; add one from 8 to 16, as in `{field} priority=16`"
    return ""
