"""Validates `raw:`, the topic in which a stage keeps the payloads of its source."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence

from headworks.config.building.declared import Declared
from headworks.connector_api.registry import SOURCES, parse_with_placeholders
from headworks.model.specs import TopicSpec
from headworks.model.stage.specs import StageSpec


def check_raw_topics(stages: Sequence[tuple[Declared, StageSpec]], topics: Mapping[str, TopicSpec]) -> None:
    """The topic must keep every payload of one source, and nothing else."""
    writers = Counter(topic for _, stage in stages for topic in (stage.raw, *stage.target_topics))
    for declared, stage in stages:
        if not stage.raw:
            continue
        topic = topics.get(stage.raw)
        if not _has_transient_payloads(stage.source):
            message = "`raw` requires a source with payloads that cannot be replayed, such as MQTT or a webhook"
            declared.refuse(("raw",), message, "remove `raw`", key=True)
        elif topic is None:
            hint = f"declare it: `topics: {{{stage.raw}: {{retention: 30d}}}}`"
            declared.refuse(("raw",), f"unknown topic `{stage.raw}`", hint)
        elif topic.compact or topic.schema is not None:
            declared.refuse(("raw",), f"`{stage.raw}` would not keep every payload", "remove its `compact` or `schema`")
        elif writers[stage.raw] > 1:
            declared.refuse(("raw",), f"`{stage.raw}` also receives other records", "use a separate topic")


def _has_transient_payloads(source: str) -> bool:
    try:
        connector = SOURCES[parse_with_placeholders(source).kind]
    except (ValueError, KeyError):  # already reported
        return True
    return not (connector.replayable or connector.check_fields)
