"""Extras that a reinstallation has removed. Running stages work without them, and fail at their next start."""

from collections.abc import Iterator
from pathlib import Path

from headworks import extras
from headworks.config.needed_extras import unit_extras
from headworks.foundation import installer
from headworks.model.health.conditions import Condition
from headworks.model.specs import PlatformSpec


def extra_conditions(home: Path, spec: PlatformSpec | None) -> Iterator[Condition]:
    """One fault for each missing extra of a unit or of the SQL endpoint."""
    needed = unit_extras(spec.units.values()) if spec else set()
    if spec is not None and spec.sql is not None:
        needed.add("query")
    for extra in sorted(needed):
        if not (extras.is_installed(extra) or extras.is_installed_for_units(extra, home)):
            text = f"the configuration needs the extra `{extra}`, which is not installed"
            yield Condition(f"extra:{extra}", text, "Install it.", installer.install_command(extra), final=True)
