"""Schema of `bind:`. Read next: `config/recipes/binding.py`."""

from typing import Annotated, Any

from pydantic import BeforeValidator, Field

from headworks.config.reading.yaml_nodes import TypedText
from headworks.config.schema.field_types import Boolean, Constant, Name
from headworks.config.schema.section import Section, scalar_as


class Bind(Section):
    """A binding to a provisioned service. A string is short for `{prefix: …}`.
    [More](../databases/services.md#bindings)
    """

    prefix: Constant = Field(default="", description="A prefix for the binding's environment variables: `OLD_`.")
    app: Name | None = Field(default=None, description="The app whose data the unit uses. Default: its own app.")
    read_only: Boolean = Field(default=False, description="Allow the unit only to read. Requires `postgresql`.")


def _as_bindings(value: Any) -> Any:
    """`bind: db` and `bind: [db]` are short for `bind: {db: {}}`."""
    names = [value] if isinstance(value, TypedText) else value
    if isinstance(names, list) and all(isinstance(name, TypedText) for name in names):
        return {str(name): {} for name in names}
    return value


Bindings = Annotated[
    dict[str, Annotated[Bind, BeforeValidator(scalar_as("prefix"), json_schema_input_type=str | Bind)]],
    BeforeValidator(_as_bindings, json_schema_input_type=str | list[str] | dict[str, str | Bind]),
]
