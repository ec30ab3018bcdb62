"""The options of a redrive, which `hw topic redrive` and the console send to the API."""

from typing import Annotated

from msgspec import Meta, Struct


class RedriveOptions(Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/dead-letters/{topic}.

    `before` limits it to the dead letters that the user has seen: by partition, the offset after the last of them.
    `discard` removes them from the backlog without sending any.
    """

    limit: Annotated[int, Meta(ge=1)] | None = None
    every_s: Annotated[float, Meta(ge=0)] = 0.0
    all_readers: bool = False
    skip_undeliverable: bool = False
    overwrite: bool = False
    discard: bool = False
    before: dict[int, int] | None = None


class Redriven(Struct, frozen=True):
    """Response of POST /v1/dead-letters/{topic}."""

    summary: str
    warnings: list[str] = []
    schema: str = "hw.redrive/1"
