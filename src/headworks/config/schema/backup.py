"""The keys of `backup:`. Read next: `config/recipes/backup_task.py`."""

from typing import Annotated

from pydantic import Field

from headworks.config.schema.field_types import Boolean, Constant, Duration, Size, Text
from headworks.config.schema.section import Section, one_or_many


class Backup(Section):
    """Continuous, encrypted backups to a restic repository. See the [guide](../operations/backup.md)."""

    to: Text | None = Field(
        default=None,
        description="The restic repository, such as `s3:https://HOST/BUCKET`, `sftp:USER@HOST:/PATH` or a directory on "
        "another disk. It is created if necessary. Required.",
    )
    env: dict[str, Text] = Field(
        default={},
        description="Environment variables for restic, such as `AWS_SECRET_ACCESS_KEY: ${secret:offsite}`. The "
        "encryption key is generated, unless you set `RESTIC_PASSWORD`.",
    )
    every: Duration = Field(default=3600.0, description="Interval between backups, at least `10s`.")
    keep_for: Duration = Field(
        default=30 * 86400.0,
        description="How long backups are retained. They are thinned to hourly after two hours, and to daily after "
        "two days.",
    )
    exclude: Annotated[list[Constant], one_or_many] = Field(
        default=[],
        description="Glob patterns of user data to skip, relative to the home, as in `hw backup --exclude`. Those that "
        "begin with `./` are relative to the directory of platform.yaml.",
    )
    drill_every: Duration = Field(
        default=7 * 86400.0,
        description="Interval between drills, which restore the latest backup and start its servers. `0` disables "
        "them.",
    )
    drill_directory: Constant = Field(
        default="", description="Where a drill stores its copy of the platform. Default: in the home."
    )
    verify_per_day: Size | None = Field(
        default=None,
        description="How much stored data the daily verification reads. Missing and truncated files are found "
        "regardless of it. Default: 100GB for a directory, and 100MB for a remote repository.",
    )
    append_only: Boolean = Field(
        default=False,
        description="Never delete from the repository. Apply retention from a trusted machine with "
        "`hw backup --maintain KIT`.",
    )
