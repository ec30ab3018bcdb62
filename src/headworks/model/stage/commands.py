"""The `hw stage` commands that must run on a certain node, in the form in which another node passes them on."""

from typing import Any

from msgspec import Struct


class Acknowledge(Struct, frozen=True, tag="ack"):
    """`hw stage ack`."""

    stage: str


class RepairRelease(Struct, frozen=True, tag="repair"):
    """`hw stage repair`."""

    stage: str
    release: int
    confirmed: bool


class ReplaySource(Struct, frozen=True, tag="replay"):
    """`hw stage replay`."""

    stage: str
    start: str
    target: str | None
    partial_windows: bool
    confirmed: bool


class RecomputeRange(Struct, frozen=True, tag="recompute"):
    """`hw stage recompute` with a range."""

    stage: str
    start_ms: int | None
    end_ms: int | None
    targets: tuple[str, ...]
    archive: bool
    force: bool
    confirmed: bool


StageCommand = Acknowledge | RepairRelease | ReplaySource | RecomputeRange


class StageCommandResult(Struct, frozen=True):
    """The progress messages of a command, and either its response or its error."""

    messages: list[str]
    response: dict[str, Any] = {}
    error: dict[str, Any] | None = None
    schema: str = "hw.stage.command/1"
