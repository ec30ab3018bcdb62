"""Looks up the partitions and the id of a topic."""

from headworks.errors import Corrupt, Denied, Error, NotFound, Unavailable
from headworks.streams.client.group_offsets import short_id
from headworks.streams.client.interface import KafkaClient, TopicPartition
lazy from headworks.streams.broker.problem_reports import damages


def has_topic(client: KafkaClient, name: str) -> bool:
    """Whether a listing would show the topic, without the cost of describing all others."""
    try:
        return name in client.topics([name])
    except NotFound, Denied:
        return False
    except Error as error:
        if not error.code.startswith("kafka_"):  # the broker has not responded
            raise
        return name in client.topics()  # which omits a topic with corrupt metadata


def partitions_of(cluster: KafkaClient, name: str) -> list[TopicPartition]:
    """The partitions of a topic. Raises NotFound, listing the available topics, if it does not exist."""
    existing = cluster.topics()
    if name not in existing and (damage := reported_damage(cluster).get(name)):
        raise Corrupt(damage, hint="run `hw doctor records` for repair instructions")
    if name not in existing:
        hint = (
            f"available topics: {', '.join(sorted(topic for topic in existing if not topic.startswith('__')))}"
            if existing
            else ""
        )
        raise NotFound(f"cannot find the topic {name}", hint=hint or "declare it under `topics:`", code="no_such_topic")
    return [(name, part.number) for part in existing[name].partitions]


def reported_damage(cluster: KafkaClient) -> dict[str, str]:
    """The corruption that the embedded broker has reported."""
    return {} if cluster.home is None else damages(cluster.home)


def id_of(client: KafkaClient, name: str) -> tuple[str, int]:
    """A topic's id and partition count. The id is empty in old clusters."""

    def describe() -> tuple[str, int]:
        try:
            topic = client.topics([name])[name]
        except NotFound as error:  # it may be about to be created
            raise Unavailable(error.message, hint=error.hint) from error
        return short_id(topic.id), len(topic.partitions)

    return client.persist(describe)
