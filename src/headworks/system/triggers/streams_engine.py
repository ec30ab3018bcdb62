"""StreamsEngine: where the records of a platform are. Every start has one; the readers are loaded when one is needed.

Read next: `topic_source.py`.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from headworks.config.cluster_connection import place_of
from headworks.model.specs import PlatformSpec, TopicSpec
from headworks.model.trigger_input import EVENTS_TOPIC

if TYPE_CHECKING:
    from headworks.system.triggers.topic_source import TopicSource


def undeclared(_: str) -> TopicSpec | None:
    """For topics without a declaration."""
    return None


class StreamsEngine(NamedTuple):
    """Where the platform's records are. `declared`: how a topic is declared now."""

    home: str
    engine: str = "embedded"
    declared: Callable[[str], TopicSpec | None] = undeclared

    @classmethod
    def of(cls, home: str, spec: PlatformSpec | None) -> StreamsEngine:
        """As a configuration says."""
        return cls(home) if spec is None else cls(home, spec.engines.get("streams", "embedded"), spec.topics.get)

    @property
    def is_cluster(self) -> bool:
        """Whether others look after them."""
        return self.engine.startswith("kafka:")

    def open(self, topic: str, *, follow: bool = False) -> TopicSource:
        """One topic, which need not be there yet. `follow`: for looking again and again what is new. The platform's own
        events are always in its home.
        """
        from headworks.system.triggers.cluster_topic import ClusterTopic, FollowedTopic
        from headworks.system.triggers.topic_source import EventsTopic, FileTopic

        if topic == EVENTS_TOPIC:
            return EventsTopic(self.home, topic)
        if self.is_cluster:
            return (FollowedTopic if follow else ClusterTopic)(partial(place_of, self.home, self.engine), topic)
        return FileTopic(self.home, topic)
