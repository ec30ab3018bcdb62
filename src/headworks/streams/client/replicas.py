"""Choosing, checking and changing the replication factor of topics. Pure.

Kafka defaults to one replica, which would be lost with its broker. Topics therefore get three, or one per broker in a
smaller cluster. The replicas of an existing topic change only through a `reassignment` plan, which `hw topic replicas`
writes for Kafka's own tool to execute.

Read next: `topics.py`, which creates the topics.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from headworks.errors import Unavailable
from headworks.model.specs import TopicSpec
from headworks.streams.protocol.topics import Metadata

COPIES = 3
Topic = Metadata.Response.Topic


def copies_for(nodes: Sequence[int], requested: int | None = None) -> int:
    """The replication factor of a new topic, or -1 for the cluster's default. `Unavailable` with too few brokers."""
    if requested is not None and nodes and requested > len(nodes):
        raise Unavailable(
            f"{requested} replicas require {requested} brokers, but the cluster currently has {len(nodes)}"
        )
    return requested or min(COPIES, len(nodes)) or -1


def copies_of(topic: Topic) -> int:
    """The smallest replica count among a topic's partitions."""
    return min((len(part.replicas) for part in topic.partitions), default=0)


def wrong_copies(specs: Iterable[TopicSpec], topics: Mapping[str, Topic]) -> dict[str, str]:
    """A message for each declared topic whose replication factor differs from `replicas:`."""
    wrong = {}
    for spec in specs:
        copies = copies_of(topics[spec.name]) if spec.name in topics else spec.replicas
        if spec.replicas and copies != spec.replicas:
            has = "1 replica" if copies == 1 else f"{copies} replicas"
            wrong[spec.name] = (
                f"the topic has {has} instead of {spec.replicas}; run `hw topic replicas {spec.name}` for instructions"
            )
    return wrong


def single_copies(specs: Iterable[TopicSpec], topics: Mapping[str, Topic], nodes: Sequence[int]) -> list[str]:
    """The declared topics that have only one replica in a multi-broker cluster, without asking for that."""
    if len(nodes) < 2:
        return []
    names = [spec.name for spec in specs if spec.replicas is None and spec.name in topics]
    return sorted(name for name in names if copies_of(topics[name]) == 1)


def reassignment(topic: Topic, nodes: Sequence[int], copies: int) -> dict[str, Any]:
    """Build a plan for `kafka-reassign-partitions`.

    Existing replicas stay in place where possible, and new ones go to the least loaded brokers.
    """
    load = Counter(dict.fromkeys(nodes, 0))
    load.update(node for part in topic.partitions for node in part.replicas if node in load)
    parts = []
    for part in sorted(topic.partitions, key=lambda p: p.number):
        replicas = sorted((node for node in part.replicas if node in load), key=lambda node: node != part.leader)[
            :copies
        ]
        while len(replicas) < min(copies, len(nodes)):
            replicas.append(min((node for node in load if node not in replicas), key=lambda node: (load[node], node)))
            load[replicas[-1]] += 1
        parts.append({"topic": topic.name, "partition": part.number, "replicas": replicas})
    return {"version": 1, "partitions": parts}
