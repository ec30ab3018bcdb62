"""Suggests a device list where many stages differ only in their device. Each stage has its own commits and reports."""

from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress

import msgspec
from msgspec.structs import replace

from headworks.config.building.declared import Declared
from headworks.connector_api.registry import SOURCES, connector_by_prefix, parse_with_placeholders
from headworks.model.specs import UnitSpec
from headworks.model.stage.specs import StageSpec

SIMILAR_STAGES_MIN = 5


def suggest_device_lists(stages: Iterable[tuple[Declared, UnitSpec, StageSpec]]) -> None:
    """Warn once for each group of similar stages, at its first stage."""
    groups = defaultdict[tuple[str, tuple[str, ...], bytes], list[Declared]](list)
    for declared, unit, stage in stages:
        connector = connector_by_prefix(SOURCES, stage.source)
        if connector is not None and connector.hosts is not None and not stage.devices and "://" in stage.source:
            with suppress(ValueError):  # an invalid address has its own error
                options = _shared_options(stage)
                key = connector.hosts.example, tuple(sorted(options)), _shared_settings(unit, stage, options)
                groups[key].append(declared)
    for (example, option_names, _), members in groups.items():
        if len(members) >= SIMILAR_STAGES_MIN:
            message = f"{len(members)} stages read the same fields from different devices, such as `{members[1].name}`"
            hint = f"one stage with `from: {example}` and `hosts: csv:devices.csv` needs far less CPU time"
            if option_names:
                hint += f"; keep {', '.join(f'`{name}=`' for name in option_names)} in its address"
            members[0].warn(("from",), message, hint)


def _shared_options(stage: StageSpec) -> dict[str, str]:
    return {name: value for name, value in parse_with_placeholders(stage.source).options.items() if name != "name"}


def _shared_settings(unit: UnitSpec, stage: StageSpec, options: dict[str, str]) -> bytes:
    """The settings that all devices of a list have in common. Targets are omitted, since keys can replace them."""
    settings = replace(stage, source="", targets=(), wiring={}, formerly="")
    return msgspec.json.encode((unit.node, options, settings), order="deterministic")
