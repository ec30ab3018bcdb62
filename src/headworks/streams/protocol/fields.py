"""Declarative message classes, from which the readers and writers of every version are generated. Pure.

    class Request(Message):
        group: str = text()
        members: list[Member] = many(Member, since=3)

Numbers are big-endian. A *flexible* version encodes lengths as unsigned varints plus one (0 = null) and ends every
structure with tagged fields; unknown tags are skipped. Older versions encode lengths as int16 (strings) or int32
(bytes, arrays), with -1 for null. A field that a version lacks is read as its default and not written.

Readers are functions `(data, at) -> (value, at)` and writers are `(out, value)`, composed from small closures once per
message and version. Any invalid input raises `Refused("malformed")`.

`api.py` associates messages with APIs. Produce and Fetch are hot paths and have their own codecs.
"""

import struct
from collections.abc import Callable
from functools import cache
from itertools import groupby
from operator import itemgetter
from typing import Any, ClassVar, NamedTuple, dataclass_transform
from uuid import UUID

from headworks.errors import Refused

ENTRIES_MAX = 1_000_000  # per array in a request
Read = Callable[[bytes, int], tuple[Any, int]]
Write = Callable[[bytearray, Any], None]
Codec = tuple[Read, Write]


class Field(NamedTuple):
    """A field declaration. `codec` builds its reader and writer for a plain or flexible version."""

    codec: Callable[[int, bool], Codec]
    since: int
    until: int
    default: Any
    tag: int


def malformed(reason: str) -> Refused:
    """The error for an undecodable message."""
    return Refused(f"cannot read a message: {reason}", code="malformed")


# --- numbers --------------------------------------------------------------------------------------------------------


def _number(form: str) -> Codec:
    packer = struct.Struct(form)
    unpack_from, pack, size = packer.unpack_from, packer.pack, packer.size

    def read(data: bytes, at: int) -> tuple[Any, int]:
        return unpack_from(data, at)[0], at + size

    def write(out: bytearray, value: Any) -> None:
        out += pack(value)

    return read, write


_FORMS = {_number(f">{form}"): form for form in "?bhiq"}
_BOOLEAN, _INT8, _INT16, _INT32, _INT64 = _FORMS


def read_uvarint(data: bytes | memoryview, at: int) -> tuple[int, int]:
    """Read an unsigned varint of at most 32 bits. Returns it and the next position."""
    byte = data[at]
    if byte < 0x80:
        return byte, at + 1
    value, shift = byte & 0x7F, 7
    while True:
        at += 1
        byte = data[at]
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value, at + 1
        shift += 7
        if shift > 28:
            raise malformed("unterminated varint")


def skip_tags(data: bytes | memoryview, at: int) -> int:
    """The position after the tagged fields that begin at `at`."""
    if data[at] == 0:
        return at + 1
    count, at = read_uvarint(data, at)
    for _ in range(count):
        _, at = read_uvarint(data, at)
        size, at = read_uvarint(data, at)
        at += size
    return at


def write_uvarint(out: bytearray, value: int) -> None:
    """The inverse of `read_uvarint`."""
    while value > 0x7F:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)


# --- strings, bytes, arrays -------------------------------------------------------------------------------------------


def _length(flexible: bool, plain: Codec) -> Codec:
    """The codec of a length, where -1 is null."""
    if not flexible:
        return plain

    def read(data: bytes, at: int) -> tuple[int, int]:
        if (value := data[at]) < 0x80:
            return value - 1, at + 1
        value, at = read_uvarint(data, at)
        return value - 1, at

    def write(out: bytearray, value: int) -> None:
        if value < 0x7F:
            out.append(value + 1)
        else:
            write_uvarint(out, value + 1)

    return read, write


def _sized(length: Codec, nullable: bool, decode: Callable[[bytes], Any], encode: Callable[[Any], bytes]) -> Codec:
    read_length, write_length = length

    def read(data: bytes, at: int) -> tuple[Any, int]:
        size, at = read_length(data, at)
        if size < 0:
            if nullable:
                return None, at
            raise malformed("a required value is null")
        end = at + size
        if end > len(data):
            raise malformed("a value is longer than the message")
        return decode(data[at:end]), end

    def write(out: bytearray, value: Any) -> None:
        if value is None:
            assert nullable, "a required value is null"
            write_length(out, -1)
        else:
            encoded = encode(value)
            write_length(out, len(encoded))
            out += encoded

    return read, write


def _list(length: Codec, nullable: bool, entry: Codec) -> Codec:
    (read_length, write_length), (read_entry, write_entry) = length, entry

    def read(data: bytes, at: int) -> tuple[Any, int]:
        count, at = read_length(data, at)
        if count < 0:
            if nullable:
                return None, at
            raise malformed("a required array is null")
        if count > min(len(data) - at, ENTRIES_MAX):
            raise malformed(f"invalid array length {count}")
        entries: list[Any] = []
        for _ in range(count):
            value, at = read_entry(data, at)
            entries.append(value)
        return entries, at

    def write(out: bytearray, values: Any) -> None:
        if values is None:
            assert nullable, "a required array is null"
            write_length(out, -1)
            return
        write_length(out, len(values))
        for value in values:
            write_entry(out, value)

    return read, write


# --- field declarations -----------------------------------------------------------------------------------------------

LATEST = 1 << 15


def boolean(*, since: int = 0, until: int = LATEST, default: bool = False, tag: int = -1) -> Any:
    return Field(lambda _version, _flexible: _BOOLEAN, since, until, default, tag)


def int8(*, since: int = 0, until: int = LATEST, default: int = 0, tag: int = -1) -> Any:
    return Field(lambda _version, _flexible: _INT8, since, until, default, tag)


def int16(*, since: int = 0, until: int = LATEST, default: int = 0, tag: int = -1) -> Any:
    return Field(lambda _version, _flexible: _INT16, since, until, default, tag)


def int32(*, since: int = 0, until: int = LATEST, default: int = 0, tag: int = -1) -> Any:
    return Field(lambda _version, _flexible: _INT32, since, until, default, tag)


def int64(*, since: int = 0, until: int = LATEST, default: int = 0, tag: int = -1) -> Any:
    return Field(lambda _version, _flexible: _INT64, since, until, default, tag)


def _read_uuid(data: bytes, at: int) -> tuple[UUID, int]:
    if at + 16 > len(data):
        raise malformed("truncated UUID")
    return UUID(bytes=data[at : at + 16]), at + 16


def _write_uuid(out: bytearray, value: UUID) -> None:
    out += value.bytes


NO_ID = UUID(int=0)


def uuid(*, since: int = 0, until: int = LATEST, default: UUID = NO_ID) -> Any:
    return Field(lambda _version, _flexible: (_read_uuid, _write_uuid), since, until, default, -1)


def text(
    *, since: int = 0, until: int = LATEST, default: str | None = "", nullable: bool = False, tag: int = -1
) -> Any:
    """A UTF-8 string, which may be None if `nullable`."""

    def codec(_version: int, flexible: bool) -> Codec:
        return _sized(_length(flexible, _INT16), nullable, bytes.decode, str.encode)

    return Field(codec, since, until, default, tag)


def raw(*, since: int = 0, until: int = LATEST, default: bytes | None = b"", nullable: bool = False) -> Any:
    """Opaque bytes."""

    def codec(_version: int, flexible: bool) -> Codec:
        return _sized(_length(flexible, _INT32), nullable, bytes, bytes)

    return Field(codec, since, until, default, -1)


def many(
    entry: type[Message] | Field,
    *,
    since: int = 0,
    until: int = LATEST,
    default: Any = (),
    nullable: bool = False,
    tag: int = -1,
) -> Any:
    """An array of messages or primitives, such as `many(int32())`."""

    def codec(version: int, flexible: bool) -> Codec:
        entry_codec = (
            entry.codec(version, flexible) if isinstance(entry, Field) else entry.codec(version, flexible=flexible)
        )
        return _list(_length(flexible, _INT32), nullable, entry_codec)

    return Field(codec, since, until, default, tag)


# --- messages -------------------------------------------------------------------------------------------------------


@dataclass_transform(kw_only_default=True, field_specifiers=(boolean, int8, int16, int32, int64, uuid, text, raw, many))
class Message:
    """Base class of messages. Subclasses declare fields; instances take keywords and compare by value."""

    fields: ClassVar[dict[str, Field]] = {}
    _defaults: ClassVar[dict[str, Any]] = {}

    def __init_subclass__(cls) -> None:
        cls.fields = {name: field for name, field in cls.__dict__.items() if isinstance(field, Field)}
        cls._defaults = {name: field.default for name, field in cls.fields.items()}
        for name in cls.fields:
            delattr(cls, name)

    def __init__(self, **values: Any) -> None:
        self.__dict__ = self._defaults | values
        assert len(self.__dict__) == len(self._defaults), f"{type(self).__qualname__} has no such field"

    def __eq__(self, other: object) -> bool:
        return type(self) is type(other) and self.__dict__ == other.__dict__

    def __hash__(self) -> int:
        return id(self)

    def __repr__(self) -> str:
        return f"{type(self).__qualname__}({', '.join(f'{name}={value!r}' for name, value in self.__dict__.items())})"

    @classmethod
    @cache
    def codec(cls, version: int, *, flexible: bool) -> Codec:
        """The reader and the writer of one version."""
        present = [
            (name, field.tag, *field.codec(version, flexible))
            for name, field in cls.fields.items()
            if field.since <= version <= field.until
        ]
        plain = _joined([(name, read, write) for name, tag, read, write in present if tag < 0])
        tagged = dict(sorted((tag, (name, read, write)) for name, tag, read, write in present if tag >= 0))
        defaults = cls._defaults

        def read(data: bytes, at: int) -> tuple[Message, int]:
            message = cls.__new__(cls)
            values = message.__dict__ = defaults.copy()
            for name, _, read_field, _ in plain:
                if name:
                    values[name], at = read_field(data, at)
                else:
                    pairs, at = read_field(data, at)
                    values.update(pairs)
            if not flexible:
                return message, at
            return message, _read_tags(data, at, tagged, values) if data[at] else at + 1

        def write(out: bytearray, message: Message) -> None:
            values = message.__dict__
            for _, take, _, write_field in plain:
                write_field(out, take(values))
            if tagged and flexible:
                _write_tags(out, tagged, values, defaults)
            elif flexible:
                out.append(0)

        return read, write


def _joined(fields: list[tuple[str, Read, Write]]) -> list[tuple[str, Callable[[Any], Any], Read, Write]]:
    """Pair each field with a getter for its value.

    Consecutive numbers are merged into one unnamed field, so that a single call reads or writes them all.
    """
    joined: list[tuple[str, Callable[[Any], Any], Read, Write]] = []
    for is_number, group in groupby(fields, lambda field: field[1:] in _FORMS):
        run = list(group)
        if is_number and len(run) > 1:
            names = [name for name, _, _ in run]
            joined.append(("", itemgetter(*names), *_numbers(names, "".join(_FORMS[member[1:]] for member in run))))
        else:
            joined += [(name, itemgetter(name), read, write) for name, read, write in run]
    return joined


def _numbers(names: list[str], form: str) -> Codec:
    packer = struct.Struct(f">{form}")
    unpack_from, pack, size = packer.unpack_from, packer.pack, packer.size

    def read(data: bytes, at: int) -> tuple[Any, int]:
        return zip(names, unpack_from(data, at)), at + size  # noqa: B905 (a keyword doubles its time)

    def write(out: bytearray, values: Any) -> None:
        out += pack(*values)

    return read, write


def _read_tags(data: bytes, at: int, known: dict[int, tuple[str, Read, Write]], values: dict[str, Any]) -> int:
    count, at = read_uvarint(data, at)
    for _ in range(count):
        tag, at = read_uvarint(data, at)
        size, at = read_uvarint(data, at)
        if at + size > len(data):
            raise malformed("a tagged field is longer than the message")
        if tag in known:
            name, read, _ = known[tag]
            values[name], _ = read(data, at)
        at += size
    return at


def _write_tags(
    out: bytearray, known: dict[int, tuple[str, Read, Write]], values: dict[str, Any], defaults: dict[str, Any]
) -> None:
    present = [tag for tag, (name, _, _) in known.items() if values[name] != defaults[name]]
    write_uvarint(out, len(present))
    for tag in present:
        name, _, write = known[tag]
        content = bytearray()
        write(content, values[name])
        write_uvarint(out, tag)
        write_uvarint(out, len(content))
        out += content


def decode(message: type[Message], data: bytes, at: int, version: int, *, flexible: bool) -> Any:
    """Decode the message at offset `at`. Raises `Refused("malformed")`."""
    try:
        return message.codec(version, flexible=flexible)[0](data, at)[0]
    except (struct.error, IndexError, UnicodeDecodeError) as error:
        raise malformed(str(error)) from error


def encode(message: Message, version: int, *, flexible: bool) -> bytearray:
    """The bytes of a message in one version."""
    out = bytearray()
    type(message).codec(version, flexible=flexible)[1](out, message)
    return out
