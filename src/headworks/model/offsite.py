"""The settings of off-site backups. `backup:` stores them in the environment of a task."""

from __future__ import annotations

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


def offsite_settings(platform: PlatformSpec | None) -> OffsiteSettings | None:
    """None if the platform has no `backup:`."""
    task = platform.units.get(f"main/{TASK}") if platform is not None else None
    if task is None or task.provides is None or task.provides.recipe != RECIPE:
        return None
    every_s, keep_s, drill_s = (float(task.env[f"BACKUP_{name}"]) for name in ("EVERY", "KEEP_FOR", "DRILL_EVERY"))
    directory, exclude = task.env["BACKUP_DRILL_DIRECTORY"], task.env["BACKUP_EXCLUDE"].splitlines()
    return OffsiteSettings(task, every_s, keep_s, drill_s, directory, exclude)
