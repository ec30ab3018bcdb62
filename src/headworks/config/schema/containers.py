"""The schema of `mounts:`."""

from typing import Annotated

from pydantic import BeforeValidator, Field

from headworks.config.schema.field_types import Boolean, Text
from headworks.config.schema.section import Section, scalar_as


class ContainerMount(Section):
    """A host file or directory in a container. A path is shorthand for `{source: …}`."""

    source: Text = Field(description="Path on the host, relative to the configuration file.")
    read_only: Boolean = Field(default=False, description="Prevent the container from writing to it.")


Mounts = dict[
    str, Annotated[ContainerMount, BeforeValidator(scalar_as("source"), json_schema_input_type=str | ContainerMount)]
]
