"""Topic replication: the default for new topics, its reporting, and the reassignment plan."""

import pytest

from headworks.errors import Unavailable
from headworks.model.specs import TopicSpec
from headworks.streams.client.replicas import copies_for, reassignment, single_copies, wrong_copies
from headworks.streams.protocol.topics import Metadata

Topic = Metadata.Response.Topic


def topic(*replicas: list[int]) -> Topic:
    parts = [Topic.Partition(number=at, leader=nodes[0], replicas=nodes) for at, nodes in enumerate(replicas)]
    return Topic(name="a", partitions=parts)


@pytest.mark.parametrize(
    ("nodes", "wanted", "copies"),
    [((1, 2, 3, 4), None, 3), ((1, 2), None, 2), ((1,), None, 1), ((), None, -1), ((1, 2, 3), 2, 2), ((), 2, 2)],
)
def test_a_new_topic_gets_the_expected_replica_count(nodes: tuple[int, ...], wanted: int | None, copies: int) -> None:
    assert copies_for(nodes, wanted) == copies


def test_a_topic_waits_for_missing_nodes() -> None:
    with pytest.raises(Unavailable, match="3 replicas require 3 brokers, but the cluster currently has 2"):
        copies_for((1, 2), 3)


def test_replication_problems_are_reported() -> None:
    topics = {"a": topic([1, 2], [2]), "b": topic([1]), "c": topic([3]), "d": topic([1, 2])}
    specs = [TopicSpec("a", replicas=2), TopicSpec("b"), TopicSpec("c", replicas=1), TopicSpec("d"), TopicSpec("new")]
    message = "the topic has 1 replica instead of 2; run `hw topic replicas a` for instructions"
    assert wrong_copies(specs, topics) == {"a": message}
    assert single_copies(specs, topics, (1, 2, 3)) == ["b"]
    assert single_copies(specs, topics, (1,)) == []


def test_a_plan_keeps_existing_replicas_and_spreads_new_replicas() -> None:
    def planned(copies: int, *replicas: list[int]) -> list[list[int]]:
        return [part["replicas"] for part in reassignment(topic(*replicas), (1, 2, 3), copies)["partitions"]]

    assert planned(2, [1], [1], [2]) == [[1, 3], [1, 2], [2, 3]]
    assert planned(3, [2], [3, 1]) == [[2, 1, 3], [3, 1, 2]]
    assert planned(1, [2, 3]) == [[2]]
    assert planned(2, [9, 1]) == [[1, 2]], "a node that is gone keeps nothing"
