"""The schema of placement: the nodes on which a deployed unit may run, and the resources that it reserves.

Read next: `config/building/placement.py`, `core/cluster/placement.py`.
"""

from typing import Annotated, Any, Literal

from pydantic import BeforeValidator, Field, ValidationInfo

from headworks.config.reading.yaml_nodes import TypedText
from headworks.config.schema.field_types import Constant, Number, Size, Text, constant
from headworks.config.schema.section import Section, one_or_many
from headworks.model.limits import CPUS_MAX

ONLY_DEPLOYED = ("node", "needs", "exclusive", "lease", "access")  # unit keys that are invalid in platform.yaml


class Needs(Section):
    """Resources reserved for each instance during placement. They are not enforced as limits."""

    memory: Size | None = Field(default=None, description="Memory, such as `500MB`.")
    cpus: Number | None = Field(default=None, ge=0, le=CPUS_MAX, description="Number of CPUs, such as `2` or `0.5`.")


class Access(Section):
    """Cluster resources that a unit uses on an edge node, in addition to its stage addresses and bindings."""

    read: Annotated[list[Text], one_or_many] = Field(default=[], description="Shared topics that it reads.")
    write: Annotated[list[Text], one_or_many] = Field(default=[], description="Shared topics that it writes.")
    services: Annotated[list[Constant], one_or_many] = Field(
        default=[], description="Services whose published ports it connects to, such as `api` or `main/db`."
    )


def _as_nodes(value: Any, info: ValidationInfo) -> Any:
    """A name is short for a list of one name; labels stay a map."""
    if not isinstance(value, TypedText | list | dict):
        return value
    if isinstance(value, dict) and isinstance(value.get("every"), dict):
        labels = value["every"]
        if len(value) > 1 or not labels or not all(isinstance(label, TypedText) for label in labels.values()):
            raise ValueError("expected all labels inside `every`: write `{every: {role: edge}}`")
        return {"every": _as_nodes(labels, info)}
    words = value if isinstance(value, dict) else dict(enumerate(value if isinstance(value, list) else [value]))
    if not all(isinstance(item, TypedText) for item in words.values()):
        raise ValueError("expected a node name or labels: write `any`, `every`, a name, or `{site: north}`")
    texts = {name: constant(item, info) for name, item in words.items()}
    return texts if isinstance(value, dict) else list(texts.values())


Nodes = Annotated[
    list[str] | dict[str, str] | dict[str, dict[str, str]] | None,
    BeforeValidator(
        _as_nodes,
        json_schema_input_type=Literal["any", "every"]
        | Constant
        | list[Constant]
        | dict[str, Constant]
        | dict[Literal["every"], dict[str, Constant]]
        | None,
    ),
]
