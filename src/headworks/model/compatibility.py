"""Declares the compatibility of a setting, once, on its field in the specs. Pure.

    own_process: Annotated[bool, Since("0.3.0", restarts=True, ignorable=True)] = False

A field is *set* if it differs from its default, which must give the behaviour of older versions. A field without a
declaration is as old as its struct, and behaves like the field that holds the struct.

Derived from the declarations: `digests.py`, `home_format.py`, `operations/self_update/unsupported_settings.py` and the
versions in the configuration reference. tests/unit/config/test_declarations.py detects missing and wrong ones.
"""

import re
from collections.abc import Iterable, Iterator
from dataclasses import KW_ONLY, dataclass
from functools import cache
from typing import Any, Literal, NamedTuple, get_args

import msgspec

PREVIEW = "0.0.0"  # stands for the 0.1.0 preview, the first release
Edition = Literal[1, 2]  # the `version` of a configuration file; `config/behaviour/table.py` has its effects
EDITIONS: tuple[int, ...] = get_args(Edition)


@dataclass(frozen=True, slots=True)
class Since:
    """The version that added a field, and the consequences of setting it."""

    version: str
    _: KW_ONLY
    restarts: bool  # a change restarts the unit; otherwise it applies in place
    ignorable: bool  # older versions may run without it; otherwise they refuse the home while it is set


class NewValues(NamedTuple):
    """The `Literal` values or struct tags that a version added to an existing field. Older versions reject them."""

    version: str
    values: tuple[str, ...]


RESTARTS = Since(PREVIEW, restarts=True, ignorable=True)  # for the fields of a unit that every version has


class SpecField(NamedTuple):
    """A field with its declarations."""

    name: str
    default: Any
    since: Since | None
    new_values: tuple[NewValues, ...]
    holds_structs: bool


class UsedSetting(NamedTuple):
    """A setting in use that the versions before `version` lack. `name` is `Struct.field` or a description."""

    name: str
    version: str
    ignorable: bool = False


def version_key(version: str) -> tuple[int, ...]:
    """Return a sort key from the first three numbers, so that `0.4.0rc1` and `0.4.0+2` count as `0.4.0`."""
    return tuple(int(number) for number in re.findall(r"[0-9]+", version)[:3])


@cache
def spec_fields(struct: type[msgspec.Struct]) -> dict[str, SpecField]:
    """Return the fields of a struct by name."""
    fields = {}
    for field in msgspec.structs.fields(struct):
        notes = getattr(field.type, "__metadata__", ())
        default = field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
        since = next((note for note in notes if isinstance(note, Since)), None)
        new_values = tuple(note for note in notes if isinstance(note, NewValues))
        fields[field.name] = SpecField(field.name, default, since, new_values, _holds_structs(field.type))
    return fields


def _holds_structs(annotation: Any) -> bool:
    if isinstance(annotation, type) and issubclass(annotation, msgspec.Struct):
        return True
    return any(map(_holds_structs, get_args(annotation)))


def used_settings(spec: msgspec.Struct) -> Iterator[UsedSetting]:
    """Yield the settings of a spec and its nested structs that are set, and that some version lacks."""
    for name, default in _versioned_defaults(type(spec)):
        value = getattr(spec, name)
        if value == default:
            continue
        field = spec_fields(type(spec))[name]
        if field.since is not None:
            yield UsedSetting(f"{type(spec).__name__}.{name}", field.since.version, field.since.ignorable)
        for added in field.new_values:
            for literal in map(_literal, _elements(value)):
                if literal in added.values:
                    yield UsedSetting(f"{name}: {literal}", added.version)
        if field.holds_structs:
            for element in _elements(value):
                if isinstance(element, msgspec.Struct):
                    yield from used_settings(element)


@cache
def _versioned_defaults(struct: type[msgspec.Struct]) -> list[tuple[str, Any]]:
    """The names and defaults of the fields that `used_settings` must examine."""
    return [
        (field.name, field.default)
        for field in spec_fields(struct).values()
        if field.since not in (None, RESTARTS) or field.new_values or field.holds_structs
    ]


def _elements(value: Any) -> Iterable[Any]:
    """Flatten nested collections. Any other value is its own only element."""
    if isinstance(value, dict):
        value = list(value.values())
    if isinstance(value, (tuple, list, frozenset)):
        return [element for item in value for element in _elements(item)]
    return (value,)


def _literal(value: Any) -> Any:
    return value.__struct_config__.tag if isinstance(value, msgspec.Struct) else value
