"""Chooses the stage whose files are the history of a topic. Pure."""

from collections.abc import Iterable

from headworks.connector_api.registry import ARCHIVE_KINDS, LOCAL_ARCHIVE_KINDS, connectors_of
from headworks.model.specs import UnitSpec
from headworks.model.stage.specs import Address, StageSpec, without_topic_options
from headworks.names import short


def archive_targets(stage: StageSpec, kind: str = "") -> list[Address]:
    """The targets of this kind, or of any in `ARCHIVE_KINDS`."""
    return [address for _, address, _ in connectors_of(stage) if address.kind in ((kind,) if kind else ARCHIVE_KINDS)]


def topic_archives(units: Iterable[UnitSpec]) -> dict[str, tuple[UnitSpec, Address]]:
    """For each source, the first stage by name that copies it unchanged. A directory is preferred to a bucket."""
    copies = [
        (without_topic_options(unit.stage.source), unit, target)
        for unit in units
        if unit.stage and not unit.stage.changes_records
        for target in archive_targets(unit.stage)
    ]
    copies.sort(key=lambda copy: (copy[2].kind not in LOCAL_ARCHIVE_KINDS, short(copy[1].full_name)))
    return {source: (unit, target) for source, unit, target in reversed(copies)}
