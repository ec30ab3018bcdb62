"""Generates random messages with kafka-python, as an independent check of our Kafka protocol code.

`message(name, kind, version, draw)` builds a request or a response in which every field of that version has a value.
Tagged fields are omitted: they are optional, and we send none.
"""

import importlib
import random
import uuid
from functools import cache
from typing import Any

from headworks.streams.protocol import administration
from headworks.streams.protocol.groups import ConsumerGroupHeartbeat

UNKNOWN = {  # to the other implementation; franz-go sends those about tokens in its journey
    ConsumerGroupHeartbeat,
    administration.CreateDelegationToken,
    administration.RenewDelegationToken,
    administration.ExpireDelegationToken,
    administration.DescribeDelegationToken,
}
_MODULES = [
    "kafka.protocol.producer",
    "kafka.protocol.consumer",
    "kafka.protocol.metadata",
    "kafka.protocol.admin",
    "kafka.protocol.sasl",
]


@cache
def oracle(name: str) -> Any:
    """The class for "JoinGroupRequest" and the like."""
    for module in map(importlib.import_module, _MODULES):
        if hasattr(module, name):
            return getattr(module, name)
    raise LookupError(name)


def _in(versions: str, version: int) -> bool:
    if versions == "none":
        return False
    first, _, last = versions.partition("-")
    if first.endswith("+"):
        return version >= int(first[:-1])
    return int(first) <= version <= int(last or first)


def _value(kind: str, chance: random.Random) -> Any:
    bits = {"int8": 7, "int16": 15, "uint16": 16, "int32": 31, "int64": 63}
    if kind in bits:
        return chance.getrandbits(chance.randrange(1, bits[kind] + 1)) * (
            1 if kind == "uint16" else chance.choice((1, -1))
        )
    if kind == "bool":
        return chance.random() < 0.5
    if kind == "float64":
        return chance.random()
    if kind == "uuid":
        return uuid.UUID(int=chance.getrandbits(128))
    if kind == "bitfield":  # what the protocol calls int32
        return set(chance.sample(range(2, 13), 3))
    if kind == "string":
        return "".join(chance.choices("abcö€-.😀", k=chance.choice((0, 1, 5, 200))))
    assert kind in {"bytes", "records"}, kind
    return chance.randbytes(chance.choice((1, 5, 300)))


def _fields(owner: Any, fields: list[dict[str, Any]], version: int, chance: random.Random) -> dict[str, Any]:
    values: dict[str, Any] = {}
    for field, described in zip(owner._struct._fields, fields, strict=True):
        if not _in(described["versions"], version) or "tag" in described:
            continue
        kind = described["type"]
        if _in(described.get("nullableVersions", "none"), version) and chance.random() < 0.2:
            values[field.name] = None
        elif kind.startswith("[]"):
            count = chance.choice((0, 1, 3))
            values[field.name] = [_one(owner, field, kind[2:], described, version, chance) for _ in range(count)]
        else:
            values[field.name] = _one(owner, field, kind, described, version, chance)
    return values


def _one(owner: Any, field: Any, kind: str, described: dict[str, Any], version: int, chance: random.Random) -> Any:
    if "fields" not in described:
        return _value(kind, chance)
    nested = getattr(owner, field.type_str)
    return nested(version=version, **_fields(nested, described["fields"], version, chance))


def message(name: str, version: int, seed: int) -> Any:
    """A message of this version with random values in all fields."""
    message_class = oracle(name)
    chance = random.Random(f"{name} {version} {seed}")
    return message_class(version=version, **_fields(message_class, message_class.json["fields"], version, chance))


def build(name: str, version: int, **fields: Any) -> Any:
    """A message with these fields, where nested ones are dictionaries."""
    return _built(oracle(name), version, fields)


def _built(owner: Any, version: int, values: dict[str, Any]) -> Any:
    whole: dict[str, Any] = {}
    fields = {field.name: field for field in owner._struct._fields}
    for name, value in values.items():
        nested = getattr(owner, fields[name].type_str, None) if isinstance(value, list) else None
        if nested is not None and value and isinstance(value[0], dict):
            whole[name] = [_built(nested, version, item) for item in value]
        else:
            whole[name] = value
    return owner(version=version, **whole)
