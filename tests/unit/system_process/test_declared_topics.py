"""Messages about a Kafka cluster that was unavailable and has recovered."""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from headworks.errors import Unavailable
from headworks.model.specs import TopicSpec
from headworks.nodes.topic_location import TopicLocation
from headworks.system.processes.declared_topics import DeclaredTopics


def test_a_cluster_that_refuses_one_topic_is_not_away(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    spec = SimpleNamespace(topics={"spare": TopicSpec("spare", 1)})
    state = SimpleNamespace(spec=spec, shutting_down=False)
    controller: Any = SimpleNamespace(state=state, on_commit=[])
    place = "kafka://cluster"
    broker: Any = SimpleNamespace(
        state="external", external=True, engine=place, process=SimpleNamespace(on_up=[]), place=lambda: place,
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
