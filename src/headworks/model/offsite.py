"""The settings of off-site backups. `backup:` stores them in the environment of a task."""

from typing import NamedTuple

from headworks.model.specs import PlatformSpec, UnitSpec

TASK, RECIPE = "backup", "restic"


class OffsiteSettings(NamedTuple):
    """See `config/schema/backup.py`."""

    task: UnitSpec
    every_s: float
    keep_s: float
    drill_every_s: float
    drill_directory: str
    exclude: list[str]
    append_only: bool = False
    verify_bytes: int | None = None  # None: the default for the kind of repository


def offsite_settings(platform: PlatformSpec | None) -> OffsiteSettings | None:
    """None if the platform has no `backup:`."""
    task = platform.units.get(f"main/{TASK}") if platform is not None else None
    if task is None or task.provides is None or task.provides.recipe != RECIPE:
        return None
    every_s, keep_s, drill_s = (float(task.env[f"BACKUP_{name}"]) for name in ("EVERY", "KEEP_FOR", "DRILL_EVERY"))
    directory, exclude = task.env["BACKUP_DRILL_DIRECTORY"], task.env["BACKUP_EXCLUDE"].splitlines()
    append_only = "BACKUP_APPEND_ONLY" in task.env
    verify_bytes = int(task.env["BACKUP_VERIFY"]) if "BACKUP_VERIFY" in task.env else None
    return OffsiteSettings(task, every_s, keep_s, drill_s, directory, exclude, append_only, verify_bytes)
