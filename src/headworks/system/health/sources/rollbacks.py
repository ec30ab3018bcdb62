"""Conditions of automatic rollbacks of the platform itself. Those of apps are in `core/releases/release_alerts.py`."""

from collections.abc import Iterator

from headworks.core.config_history import applied_before
from headworks.host import platform_versions
from headworks.model.health.conditions import Condition, Kind
from headworks.model.releases.releases import OF_FILES
from headworks.model.state import State


def rollback_conditions(home: str, state: State) -> Iterator[Condition]:
    """Report a rejected version of Headworks or of platform.yaml until the next one is applied. Reads a file."""
    versions = platform_versions.versions_of(home)
    if versions is not None and versions.rejected is not None and (note := platform_versions.note(versions)):
        yield Condition("rollback:headworks", note, "install a corrected version", "hw versions", kind=Kind.DEPLOYMENT)
    history = applied_before(state)
    if len(history) > 1 and history[-2].outcome == "rolled back":
        text = f"platform.yaml was rolled back {history[-2].reason}"
        fix = "apply a corrected file, or reapply this one with `hw up DIRECTORY --again`"
        yield Condition("rollback:platform.yaml", text, fix, f"hw releases {OF_FILES}", kind=Kind.DEPLOYMENT)
