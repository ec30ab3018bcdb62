"""The protobuf messages of Sparkplug B (specification 3.0, chapter 6), with the fields that we use.

The classes are built from a table, so no generated code has to match the version of the library. Strings are declared
as bytes, because devices also send invalid UTF-8. So are repeated messages: `parse_each` parses them one at a time, so
that a small compressed payload cannot fill the memory with millions of empty ones.
"""

from collections.abc import Iterator, Sequence
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.message import DecodeError

REPEATED_MAX = 50_000
_Field = descriptor_pb2.FieldDescriptorProto


class Malformed(ValueError):
    """The bytes are no valid message, or exceed a limit."""


def _scalars(first: int) -> dict[int, str]:
    """Each kind of message has the same alternatives for its value, under consecutive numbers."""
    alternatives = "uint64 int", "uint64 long", "float float", "double double", "bool boolean", "bytes text"
    return {number: f"oneof {alternative}" for number, alternative in enumerate(alternatives, first)}


# By field number: `[repeated | oneof] TYPE NAME`. An `int` has 32 bits, but some senders extend its sign to 64.
_SCHEMA = {
    "Payload": {1: "uint64 time", 2: "repeated bytes metrics", 3: "uint64 seq", 4: "bytes uuid", 5: "bytes body"},
    "Metric": {
        1: "bytes name",
        2: "uint64 alias",
        3: "uint64 time",
        4: "uint32 type",
        5: "bool is_historical",
        7: "bool is_null",
        9: "Properties properties",
        **_scalars(10),
        16: "oneof bytes bytes",
        17: "oneof Dataset dataset",
        18: "oneof Template template",
    },
    "Properties": {1: "repeated bytes names", 2: "repeated bytes values"},
    "Property": _scalars(3),
    "Template": {2: "repeated bytes metrics", 3: "repeated bytes parameters", 5: "bool is_definition"},
    "Parameter": {1: "bytes name", 2: "uint32 type", **_scalars(3)},
    "Dataset": {2: "repeated bytes columns", 3: "repeated uint32 types", 4: "repeated bytes rows"},
    "Row": {1: "repeated bytes cells"},
    "Cell": _scalars(1),
}


def _message_classes() -> dict[str, Any]:
    file = descriptor_pb2.FileDescriptorProto(name="sparkplug_b.proto")
    for message_name, declarations in _SCHEMA.items():
        message = file.message_type.add(name=message_name)
        for number, declaration in declarations.items():
            *label, kind, name = declaration.split()
            field = message.field.add(name=name, number=number)
            field.label = _Field.LABEL_REPEATED if label == ["repeated"] else _Field.LABEL_OPTIONAL
            if kind in _SCHEMA:
                field.type_name = f".{kind}"
            else:
                field.type = _Field.Type.Value(f"TYPE_{kind.upper()}")
            if label == ["oneof"]:
                field.oneof_index = 0
        if any(field.HasField("oneof_index") for field in message.field):
            message.oneof_decl.add(name="value")
    return message_factory.GetMessages([file], descriptor_pool.DescriptorPool())


MESSAGES = _message_classes()


def parse(name: str, data: bytes) -> Any:
    """Parse a message of the type with this name. Raises Malformed."""
    try:
        return MESSAGES[name].FromString(data)
    except DecodeError:
        raise Malformed("it is not in the format of Protocol Buffers") from None


def parse_each(name: str, entries: Sequence[bytes]) -> Iterator[Any]:
    """Parse the messages in a repeated field. Raises Malformed."""
    return (parse(name, entry) for entry in limited(entries))


def limited[T](entries: Sequence[T]) -> Sequence[T]:
    """Return a repeated field, or raise Malformed if it is too long."""
    if len(entries) > REPEATED_MAX:
        raise Malformed(f"a field has more than {REPEATED_MAX:,} entries")
    return entries
