"""Schema of `volumes:`. Read next: `config/building/volumes.py`."""

from typing import Annotated, Literal

from pydantic import Field

from headworks.config.schema.field_types import Boolean, Duration, Size, one_of
from headworks.config.schema.section import Section


class Volume(Section):
    """Named storage that units reference as `${volume:NAME}`. See [volumes](../operations/volumes.md)."""

    size: Size | None = Field(
        default=None,
        description="An enforced size from `16MB` to `16000GB`, allocated by `sudo hw volume apply`. It can grow but "
        "not shrink. Default: a plain directory without a limit.",
    )
    kind: Annotated[Literal["filesystem", "block"], one_of] = Field(
        default="filesystem", description="`block` provides a raw device instead of a directory, and requires `size`."
    )
    expire: Duration | None = Field(
        default=None, description="Delete files that have not changed for this long, unless they are open."
    )
    backup: Boolean = Field(
        default=True, description="`false`: backups skip the volume, and it is empty after a restore."
    )
