"""Completes the wiring of a chain whose targets have variables, such as the `data_dir` of a stage.

A consumer group is named after its expanded target. The applied configuration has only a placeholder there.
"""

from collections.abc import Mapping
from contextlib import suppress

from headworks.connector_api.declaration import UNRESOLVED
from headworks.connector_api.registry import parse_address
from headworks.errors import Error
from headworks.model.specs import PlatformSpec
from headworks.model.stage.specs import group_of, stage_in, stage_of_group, target_of_group
from headworks.system.runs.spawn_request import Installation, expand


def unresolved_stages(wiring: Mapping[str, str]) -> set[str]:
    """The position names of the stages that may have a placeholder."""
    return {stage_of_group(group) for group in wiring if UNRESOLVED in target_of_group(group)}


def resolved_wiring(home: str, platform: PlatformSpec, wiring: Mapping[str, str]) -> dict[str, str]:
    """Blocks. A stage that cannot be expanded cannot run either, and keeps its placeholder."""
    unresolved, resolved = unresolved_stages(wiring), dict(wiring)
    for unit in platform.units.values():
        if unit.stage is None or (name := unit.stage.position_name(unit.app, unit.name)) not in unresolved:
            continue
        if not any("${" in target for target in unit.stage.targets):
            continue
        with suppress(Error, ValueError):
            launch = expand(Installation(home, secret=b""), platform, unit, f"{unit.full_name}#0")
            targets = stage_in(launch.env).targets
            groups = [group_of(name, parse_address(target)) for target in targets]
            source = next(source for group, source in wiring.items() if stage_of_group(group) == name)
            resolved = {group: topic for group, topic in resolved.items() if stage_of_group(group) != name}
            resolved |= dict.fromkeys(groups, source)
    return resolved
