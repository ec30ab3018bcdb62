"""The base class of the schema's models, and validators for the short forms of maps.

Read next: `platform.py` and `triggers.py`, which define the models.
"""

from collections.abc import Callable
from typing import Annotated, Any, Self

import msgspec
from pydantic import BaseModel, BeforeValidator, ConfigDict, GetCoreSchemaHandler, PlainValidator, model_validator

from headworks.config.reading.yaml_nodes import TypedText

NESTED = "section"  # in the metadata of a core schema: the section that validates the field


class Section(BaseModel):
    """The base of all models. It rejects unknown keys and implicit conversions, and treats `key: null` as absent.

    An unknown key is rejected even if it is null. Compiling a model takes milliseconds, and `hw up` waits for it.
    So pydantic compiles only the sections that a file has, each when it first meets one.
    """

    model_config = ConfigDict(strict=True, extra="forbid", frozen=True, populate_by_name=False, defer_build=True)

    @classmethod
    def __get_pydantic_core_schema__(cls, source: Any, handler: GetCoreSchemaHandler, /) -> Any:
        """As a field of another section, compile to just a call of this section's own validator."""
        if handler.field_name is None:
            return handler(source)
        call = PlainValidator(lambda value, info: cls.model_validate(value, context=info.context))
        return {**handler.generate_schema(Annotated[Any, call]), "metadata": {NESTED: cls}}

    @classmethod
    def defaults(cls) -> Self:
        """An instance with all defaults. Unlike `cls()`, this does not compile the model."""
        return cls.model_construct()

    def __deepcopy__(self, memo: dict[int, Any] | None = None) -> Self:
        """Share the frozen instance. pydantic would otherwise copy a default for each unit that uses it."""
        return self

    def to_spec[Spec: msgspec.Struct](self, spec: type[Spec], /, **built: Any) -> Spec:
        """Build a `model/` struct from `built` and the keys of the same name. `backoff` fills the field `backoff_s`."""
        keys = {field: field.removesuffix("_s") for field in spec.__struct_fields__ if field not in built}
        same = {field: getattr(self, key) for field, key in keys.items() if key in type(self).model_fields}
        return spec(**same, **built)

    @model_validator(mode="before")
    @classmethod
    def _without_nulls(cls, value: Any) -> Any:
        if not isinstance(value, dict) or None not in value.values():
            return value
        known = {field.alias or name for name, field in cls.model_fields.items()}
        return {key: item for key, item in value.items() if item is not None or key not in known}


def scalar_as(key: str) -> Callable[[Any], Any]:
    """`restart: always` is short for `restart: {policy: always}`."""
    return lambda value: {key: value} if isinstance(value, TypedText) else value


def scalar_as_flag(value: Any) -> Any:
    """`ready: spawned` is short for `ready: {spawned: true}`."""
    return {str(value): True} if isinstance(value, TypedText) else value


def names_as_conditions(condition: str) -> Callable[[Any], Any]:
    """`depends_on: [db]` is short for `depends_on: {db: ready}`."""

    def convert(value: Any) -> Any:
        names = [value] if isinstance(value, TypedText) else value
        return {str(name): condition for name in names} if isinstance(names, list) else value

    return convert


def _word_as_list(value: Any) -> Any:
    return [value] if isinstance(value, TypedText) else value


one_or_many = BeforeValidator(_word_as_list, json_schema_input_type=str | list[str])  # `x` is short for `[x]`
number_or_many = BeforeValidator(_word_as_list, json_schema_input_type=int | list[int])
