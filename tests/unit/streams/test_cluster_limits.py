"""Declared topics in managed clusters, which restrict settings that Headworks chooses."""

from collections.abc import Callable, Mapping
from typing import Any, cast

from headworks.errors import Conflict, NotFound, Refused, Unavailable
from headworks.model.specs import TopicSpec
from headworks.streams.client.interface import KafkaClient
from headworks.streams.client.topics import declare, renew
from headworks.streams.protocol.topics import Metadata

BYTES_MIN = 50 * 1024 * 1024


class Managed:
    """A cluster that rejects small segments."""

    node_ids = (1, 2, 3)

    def __init__(self) -> None:
        self.settings: dict[str, dict[str, str]] = {}

    def persist[T](self, work: Callable[[], T]) -> T:
        return work()

    def topics(self, _: object = None) -> dict[str, Metadata.Response.Topic]:
        part = Metadata.Response.Topic.Partition(number=0, leader=1, replicas=[1, 2, 3])
        return {name: Metadata.Response.Topic(name=name, partitions=[part]) for name in self.settings}

    def topic_configs(self, name: str) -> dict[str, str]:
        return self.settings[name]

    def create_topic(self, name: str, _: int, configs: Mapping[str, str], __: int = -1) -> None:
        self._check(configs)
        self.settings[name] = dict(configs)

    def change_configs(self, name: str, configs: Mapping[str, str | None]) -> None:
        self._check(configs)
        merged = {**self.settings[name], **configs}
        self.settings[name] = {key: value for key, value in merged.items() if value is not None}

    def _check(self, configs: Mapping[str, str | None]) -> None:
        if int(configs.get("segment.bytes") or BYTES_MIN) < BYTES_MIN:
            raise Refused("cannot do it: segment.bytes is too small", code="kafka_44")


def test_a_segment_size_rejected_by_the_cluster_is_omitted() -> None:
    cluster = Managed()

    def declared(**settings: Any) -> dict[str, str]:
        spec = TopicSpec("a", 1, retention_bytes=10_000_000, **settings)
        return declare(cast(KafkaClient, cluster), [spec], embedded=False)

    assert declared() == {}
    assert cluster.settings["a"]["retention.bytes"] == "10000000"
    assert "segment.bytes" not in cluster.settings["a"]
    assert declared(retention_s=3600.0) == {}
    assert cluster.settings["a"]["retention.ms"] == "3600000"
    assert "segment.bytes is too small" in declared(settings={"segment.bytes": "2000000"})["a"]


class SlowToDelete(Managed):
    """A cluster that still lists a deleted topic for a while, as old versions of Kafka do."""

    deleting = 0

    def persist[T](self, work: Callable[[], T]) -> T:
        while True:
            try:
                return work()
            except Unavailable:
                pass

    def delete_topic(self, name: str) -> None:
        del self.settings[name]
        self.deleting = 2

    def create_topic(self, name: str, _: int, configs: Mapping[str, str], __: int = -1) -> None:
        if self.deleting:
            self.deleting -= 1
            raise Conflict(f"cannot create {name}: it exists")
        super().create_topic(name, _, configs)

    def topic_configs(self, name: str) -> dict[str, str]:
        if name not in self.settings:
            raise NotFound(f"cannot find the topic {name}")
        return self.settings[name]


def test_an_emptied_topic_is_recreated_after_a_slow_deletion() -> None:
    cluster = SlowToDelete()
    cluster.settings["a"] = {"cleanup.policy": "compact"}
    renew(cast(KafkaClient, cluster), "a")
    assert cluster.settings == {"a": {"cleanup.policy": "compact"}}
