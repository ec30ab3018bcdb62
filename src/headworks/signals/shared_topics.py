"""Follows the records of a node's own topic to the shared topic that has their central history. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from headworks.model.specs import UnitSpec
from headworks.model.stage.specs import SHARED, StageSpec, without_topic_options


def shared_topic_of(units: Iterable[UnitSpec], topic: str) -> str:
    """Empty if none receives them unchanged."""
    stages = [unit.stage for unit in units if unit.stage is not None and unit.here != ()]
    reached = [topic]
    for name in reached:  # which grows meanwhile
        if name.startswith(f"{SHARED}:"):
            return name.removeprefix(f"{SHARED}:")
        copies = (stage for stage in stages if without_topic_options(stage.source) == name and _is_copy(stage))
        targets = (without_topic_options(target) for stage in copies for target in stage.targets)
        reached += [target for target in targets if target not in reached]
    return ""


def _is_copy(stage: StageSpec) -> bool:
    return not (stage.sql or stage.program or stage.plugin or stage.rule)
