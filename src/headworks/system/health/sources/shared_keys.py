"""Conditions of topics in which several edge nodes write the same key, so that their readings merge."""

from collections.abc import Iterator
from pathlib import Path

from headworks.model.health.conditions import Condition, Kind
from headworks.model.specs import PlatformSpec
from headworks.signals.labels import topic_labels
from headworks.streams.broker.problem_reports import shared_keys


def shared_key_conditions(home: Path, platform: PlatformSpec | None) -> Iterator[Condition]:
    """Reads the report of this node's broker."""
    units, topics = (platform.units, platform.topics) if platform else ({}, {})
    for topic, key, nodes in shared_keys(home):
        merging = "rules and reports merge"
        fix = "put ${node} in the devices' names, or set `per_node: true` on the topic in the servers' platform.yaml"
        if topic in topics and topics[topic].per_node:  # a rule gets its subject when its own file is loaded
            outdated = [
                unit.stage.rule.name
                for unit in units.values()
                if unit.stage and unit.stage.rule and not unit.stage.rule.by
                if topic in topic_labels(units.values(), (), unit.stage.source).topics
            ]
            if not outdated:
                continue
            merging, fix = f"the rule {outdated[0]} merges", "deploy its app again, or declare it beside the topic"
        text = f"{' and '.join(nodes)} both write the key {key!r} to {topic}, so {merging} their readings"
        yield Condition(
            f"shared-keys:{topic}", text, fix, f"hw topic tail {topic}", final=True, kind=Kind.TOPICS_WARNING
        )
