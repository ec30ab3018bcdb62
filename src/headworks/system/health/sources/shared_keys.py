"""Conditions of topics in which several edge nodes write the same key, so that their readings merge."""

from collections.abc import Iterator, Mapping
from pathlib import Path

from headworks.model.health.conditions import Condition, Kind
from headworks.model.specs import TopicSpec
from headworks.streams.broker.problem_reports import shared_keys


def shared_key_conditions(home: Path, topics: Mapping[str, TopicSpec]) -> Iterator[Condition]:
    """Reads the report of this node's broker."""
    for topic, key, nodes in shared_keys(home):
        if topic in topics and topics[topic].per_node:
            continue
        yield Condition(
            f"shared-keys:{topic}",
            f"{' and '.join(nodes)} both write the key {key!r} to {topic}, so rules and reports merge their readings",
            f"put ${{node}} in the names of the devices, or set `per_node: true` on the topic {topic} in the servers' "
            "platform.yaml; an app that runs only on edge nodes cannot set it",
            f"hw topic tail {topic}",
            kind=Kind.TOPICS_WARNING,
        )
