"""Locates a platform's topics. Every start imports this module, so the readers are imported lazily.

Read next: `topic_source.py`.
"""

from collections.abc import Callable
from typing import NamedTuple

from headworks.config.cluster_connection import broker_endpoint
from headworks.model.scheduling.trigger_input import EVENTS_TOPIC
from headworks.model.specs import PlatformSpec, TopicSpec, UnitSpec
from headworks.nodes import topic_location
from headworks.nodes.topic_location import TopicLocation, is_triggered_by_shared
lazy from headworks.streams.client.connect import ClusterAddress
lazy from headworks.system.scheduling.cluster_topic import ClusterTopic, FollowedTopic
lazy from headworks.system.scheduling.topic_source import EventsTopic, FileTopic, TopicSource


def undeclared(_: str) -> TopicSpec | None:
    """For topics without a declaration."""
    return None


class StreamsEngine(NamedTuple):
    """The location of the platform's topics.

    `declared` returns a topic's current declaration, and `nodes` identifies the node that stores the topics.
    `is_shared` is set for a unit that may move between nodes, and `moves` for a task whose position moves with it.
    """

    home: str
    engine: str = "embedded"
    declared: Callable[[str], TopicSpec | None] = undeclared
    nodes: TopicLocation = TopicLocation()
    is_shared: bool = False
    moves: bool = False

    @classmethod
    def of(cls, home: str, spec: PlatformSpec | None) -> StreamsEngine:
        """Create the engine that a configuration specifies."""
        if spec is None:
            return cls(home)
        return cls(
            home, spec.engines.get("streams", "embedded"), spec.topics.get, topic_location.read_cached(str(home))
        )

    def for_unit(self, unit: UnitSpec | None) -> StreamsEngine:
        """Return the engine that a unit's triggers read from."""
        if unit is None or not is_triggered_by_shared(unit):
            return self._replace(is_shared=False, moves=False)
        return self._replace(is_shared=True, moves=unit.kind == "task")

    @property
    def kind(self) -> str:
        """The tag of trigger positions. For a movable task it is the same on all nodes."""
        if self.engine.startswith("kafka:"):  # but migrated topics keep their marks
            return "kafka"
        return "node" if self._is_on_other_node and not self.moves else "own"

    @property
    def is_remote(self) -> bool:
        """Whether the topics are stored outside this home."""
        return self.is_cluster or self._is_on_other_node

    @property
    def _is_on_other_node(self) -> bool:
        return self.nodes.role == "uses" or (self.nodes.role == "own" and self.is_shared)

    def place(self) -> ClusterAddress:
        """Return the address that a client connects to."""
        is_shared = self.is_shared and not self.is_cluster
        return (is_shared and self.nodes.shared_address) or broker_endpoint(self.home, self._effective)

    @property
    def is_cluster(self) -> bool:
        """Whether the topics are in an external Kafka cluster."""
        return self._effective.startswith("kafka:")

    @property
    def _effective(self) -> str:
        return self.nodes.engine(self.engine, shared=self.is_shared)

    def open(self, topic: str, *, follow: bool = False) -> TopicSource:
        """Open a topic, which need not exist yet. `follow` optimizes for continuous polling.

        The platform's own events are always read from its home.
        """
        if topic == EVENTS_TOPIC:
            return EventsTopic(self.home, topic)
        if self.is_remote:
            return (FollowedTopic if follow else ClusterTopic)(self.place, topic, self.kind)
        return FileTopic(self.home, topic)
