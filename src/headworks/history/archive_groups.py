"""Recognizes the consumer groups of archives, so that a redriven record is archived once."""

from headworks.connector_api.registry import ARCHIVE_KINDS
from headworks.model.stage.specs import stage_of_group, target_of_group
from headworks.streams.client.dead_letters import original_of
from headworks.streams.log.record_batch import Record


def archive_of(group: str) -> tuple[str, str] | None:
    """The stage and kind of the archive that reads as a group, which outlast a change of its address."""
    kind = target_of_group(group).partition(".")[0]
    return (stage_of_group(group), kind) if kind in ARCHIVE_KINDS else None


def is_archived_already(record: Record, topic: str, group: str) -> bool:
    """Whether the archive that reads as `group` has the original of this record, because another reader failed."""
    original = original_of(record, topic)
    return original is not None and archive_of(original.group) != archive_of(group)
