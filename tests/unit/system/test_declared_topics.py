"""Messages about a Kafka cluster that was unavailable and has recovered."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from headworks.errors import Unavailable
from headworks.model.specs import TopicSpec
from headworks.nodes.topic_location import TopicLocation
from headworks.streams.protocol.topics import Metadata
from headworks.system.processes.declared_topics import DeclaredTopics


def test_a_cluster_that_refuses_one_topic_is_still_available(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    spec = SimpleNamespace(topics={"spare": TopicSpec("spare", 1)})
    state = SimpleNamespace(spec=spec, shutting_down=False)
    controller: Any = SimpleNamespace(state=state, on_commit=[])
    location = "kafka://cluster"
    broker: Any = SimpleNamespace(
        state="external", external=True, engine=location, process=SimpleNamespace(on_up=[]), place=lambda: location,
        trouble=lambda: "", on_moved=[], topic_place=TopicLocation(), is_remote=True, is_elsewhere=False,
    )  # fmt: skip
    topics = DeclaredTopics(tmp_path, controller, broker)
    answers = [Unavailable("cannot reach the broker at k1:9092"), Unavailable("late", topics={"spare": "5 copies"})]

    def answer(*_: object) -> None:
        raise answers.pop(0)

    monkeypatch.setattr(topics, "_declare_now", answer)
    assert topics.cluster == "asked"
    asyncio.run(topics._declare())
    assert topics.cluster == "away" and topics.away == "the Kafka cluster is unreachable: the broker at k1:9092"
    asyncio.run(topics._declare())
    assert topics.cluster == "reached" and topics.away == ""


@pytest.mark.parametrize(("hosted", "named"), [(True, "declared, other"), (False, "declared")])
def test_topics_without_leaders_are_unavailable(tmp_path: Path, hosted: bool, named: str) -> None:
    state = SimpleNamespace(spec=SimpleNamespace(topics={"declared": TopicSpec("declared", 1)}))
    broker: Any = SimpleNamespace(
        external=True, engine="kafka://c", process=SimpleNamespace(on_up=[]), on_moved=[], is_elsewhere=False,
        topic_place=TopicLocation(kafka_url="kafka://c" * hosted),
    )  # fmt: skip
    controller: Any = SimpleNamespace(state=state, on_commit=[])
    topics, kind = DeclaredTopics(tmp_path, controller, broker), Metadata.Response.Topic
    for leader, away in ((-1, f"the Kafka cluster has partitions without a leader in {named}"), (1, "")):
        partition = kind.Partition(number=0, leader=leader, replicas=[1], in_sync=[])
        topics._note_leaders({name: kind(name=name, partitions=[partition]) for name in ("declared", "other")})
        topics._note_reachable()
        assert (topics.away, topics.cluster) == (away, "away" if away else "reached")
