"""Looks up the types and fields of schema models by key. Pure.

Read next: `validate.py`, which uses it to list valid keys in errors, and `describe.py`, which uses it for `hw explain`.
"""

import types
from collections.abc import Iterator
from typing import Annotated, Any, Literal, Union, get_args, get_origin

from pydantic.fields import FieldInfo

from headworks.config.schema.platform import LATER, MISPLACED_KEYS
from headworks.config.schema.section import Section
from headworks.config.schema.units import Class, Service, Task


def union_members(annotation: Any) -> Iterator[Any]:
    """The members of a union, without None and without `Annotated` wrappers."""
    if get_origin(annotation) is Annotated:
        yield from union_members(get_args(annotation)[0])
    elif get_origin(annotation) in (Union, types.UnionType):
        for arm in get_args(annotation):
            yield from union_members(arm)
    elif annotation is not type(None):
        yield annotation


def section_of(annotation: Any) -> type[Section] | None:
    """The section model among the members of a type, or None."""
    return next((arm for arm in union_members(annotation) if isinstance(arm, type) and issubclass(arm, Section)), None)


def choices(annotation: Any) -> tuple[str, ...]:
    """The `Literal` values that a type allows."""
    return tuple(str(word) for arm in union_members(annotation) if get_origin(arm) is Literal for word in get_args(arm))


def fields_of(section: type[Section]) -> dict[str, FieldInfo]:
    """A section's fields by configuration key."""
    return {field.alias or name: field for name, field in section.model_fields.items()}


def type_below(annotation: Any, key: str | int) -> Any:
    """The type under `key` in a value of type `annotation`; None if there is no such key."""
    for arm in union_members(annotation):
        origin, inner = get_origin(arm), get_args(arm)
        if isinstance(arm, type) and issubclass(arm, Section):
            field = fields_of(arm).get(str(key))
            if field is not None:
                return field.annotation
        elif origin is dict:
            return inner[1]
        elif origin is list:
            return inner[0] if isinstance(key, int) or key == "*" else type_below(inner[0], key)
    return None


def nested_keys(annotation: Any, prefix: str = "") -> Iterator[tuple[str, FieldInfo]]:
    """Yield every key below a type, with its dotted path. Paths omit the names in maps and the indexes of lists."""
    if isinstance(annotation, type) and issubclass(annotation, Section):
        for key, field in fields_of(annotation).items():
            yield prefix + key, field
            yield from nested_keys(field.annotation, f"{prefix}{key}.")
    for argument in get_args(annotation):
        yield from nested_keys(argument, prefix)


def is_later(section: type[Section], key: str) -> bool:
    """Whether this key is planned for a future release."""
    return any(key in LATER.get(model.__name__, ()) for model in section.__mro__)


def right_file(section: type[Section], key: str) -> str:
    """A hint for a key that belongs in another file; otherwise empty."""
    return MISPLACED_KEYS.get(key, "") if section.__name__ == "Platform" else ""


def other_kind(section: type[Section], key: str) -> str:
    """`tasks` or `services`, if only that other kind of unit has this key; otherwise empty."""
    if not issubclass(section, (Service, Task)) or key not in fields_of(Class):
        return ""
    return "tasks" if key in fields_of(Task) else "services"
