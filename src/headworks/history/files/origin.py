"""The origin of a file: the topic that its rows are an unchanged copy of. A stage can be edited, but its files stay."""

lazy import pyarrow.parquet as pq

from headworks.model.stage.specs import SHARED, StageSpec, is_topic, without_topic_options

ORIGIN = b"headworks.origin"  # file metadata
NO_TOPIC = "(none)"  # the stage changed the records, or had another kind of source


def stage_origin(stage: StageSpec) -> str:
    """The origin of the files that a stage writes with these settings."""
    source = without_topic_options(stage.source)
    return source if is_topic(source.removeprefix(f"{SHARED}:")) and not stage.changes_records else NO_TOPIC


def file_origin(footer: pq.FileMetaData) -> str:
    """Empty for a file of an earlier release."""
    return str((footer.metadata or {}).get(ORIGIN, b"").decode(errors="replace"))
