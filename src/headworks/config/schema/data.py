"""Schema of `data:`, the persistent data of a unit. Read next: `config/building/data.py`."""

from typing import Annotated, Any, Literal

from pydantic import BeforeValidator, Field

from headworks.config.reading.yaml_nodes import TypedText
from headworks.config.schema.field_types import Boolean, Command, Constant, Duration, Size
from headworks.config.schema.section import Section, one_or_many

EXCLUDES_MAX = 100


class DataSnapshot(Section):
    """How a running server takes part in the instant of a backup. `pause` is shorthand for `{}`. See
    [snapshots](../operations/backup-hooks.md#snapshots).
    """

    flush: Command | None = Field(
        default=None, description="A command that makes the server save its state just before it is paused."
    )
    command: Command | None = Field(
        default=None,
        description="For a server with a write-ahead log, which is not paused: a command that implements the snapshot "
        "protocol.",
    )
    exclude: Annotated[list[Constant], one_or_many] = Field(
        default=[], description="Glob patterns of the files that a snapshot omits because the server recreates them."
    )


def _as_snapshot(value: Any) -> Any:
    if isinstance(value, TypedText) and str(value) != "pause":
        raise ValueError("expected `pause` or a map, such as `{flush: [./save]}`")
    return {} if isinstance(value, TypedText) else value


class Data(Section):
    """Persistent data of a unit. `data: true` uses the defaults. See
    [data directories](../operations/volumes.md#data-directories).
    """

    directory: Constant = Field(
        default="",
        description="The subdirectory of `${data_dir}` that holds this unit's data. Default: all of `${data_dir}`. "
        "Required with `dump` in a deployed app, whose units share `${data_dir}`.",
    )
    size: Size | None = Field(
        default=None,
        description="Make `${data_dir}` a [volume](../operations/volumes.md#limit-the-size-of-a-database) of this "
        "size, named `UNIT.data`. In a deployed app, use `volume` instead.",
    )
    volume: Constant = Field(
        default="",
        description="The name of a volume that holds this unit's data, so that the other keys apply to that volume. "
        "In platform.yaml, `${data_dir}` is then its path.",
    )
    snapshot: Annotated[
        DataSnapshot | None,
        BeforeValidator(_as_snapshot, json_schema_input_type=Literal["pause"] | DataSnapshot),
    ] = Field(
        default=None,
        description="Back up the directory at the same instant as the topics and other servers. `pause` suits a server "
        "that only appends to its files or replaces them by rename.",
    )
    dump: Command | None = Field(
        default=None,
        description="A command that writes a dump of the running service to stdout. Without `snapshot`, `hw backup` "
        "saves the dump instead of the directory. It runs with the unit's user, working directory and environment.",
    )
    load: Command | None = Field(
        default=None,
        description="A command that reads the dump from stdin after `hw restore`. It runs once the `ready` check "
        "passes; the service becomes ready when it succeeds.",
    )
    load_at_start: Boolean = Field(
        default=False,
        description="Replaces `load` for a server that can only load a dump at startup. After `hw restore`, "
        "`$HEADWORKS_DUMP` is the path of the dump, which is deleted once the `ready` check passes.",
    )
    timeout: Duration = Field(
        default=3600.0, description="Time limit for each of `dump`, `load` and the `snapshot` commands."
    )
    exclude: Annotated[list[Constant], one_or_many] = Field(
        default=[],
        description=f"Up to {EXCLUDES_MAX} glob patterns that backups skip, relative to the directory: "
        '`[cache, "*.log"]`. `*` also matches `/`.',
    )
    backup: Boolean = Field(
        default=True, description="`false`: backups skip the directory, and the unit starts empty after a restore."
    )


def as_data(value: Any) -> Any:
    """`data: true` is short for `data: {}`; `data: false` overrides a class."""
    if not isinstance(value, TypedText):
        return value
    if not isinstance(value.value, bool):
        raise ValueError("expected `true` or a map, such as `{directory: db}`")
    return {} if value.value else None
