"""Admin requests that create, alter, describe and delete topics.

Used by `embedded.py`. Read next: `topics.py`, which builds on these operations.
"""

from collections.abc import Mapping, Sequence

from headworks.errors import Unavailable
from headworks.streams.client.embedded_cluster import Cluster
from headworks.streams.client.errors import check
from headworks.streams.client.interface import TopicPartition
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.configs import DELETE, FROM_TOPIC, SET, TOPIC, DescribeConfigs, IncrementalAlterConfigs
from headworks.streams.protocol.records import DeleteRecords
from headworks.streams.protocol.topics import CreatePartitions, CreateTopics, DeleteTopics


def create(cluster: Cluster, name: str, partitions: int, configs: Mapping[str, str]) -> None:
    """Create a topic. Raise `Conflict` if it exists."""
    settings = [CreateTopics.Request.Topic.Config(name=key, value=value) for key, value in configs.items()]
    topic = CreateTopics.Request.Topic(name=name, partitions=partitions, configs=settings)
    response = cluster.ask(CreateTopics, CreateTopics.Request(topics=[topic])).topics[0]
    check(response.error, f"create topic {name}", response.message)


def delete(cluster: Cluster, name: str) -> None:
    """Delete a topic and its records."""
    response = cluster.ask(DeleteTopics, DeleteTopics.Request(names=[name])).topics[0]
    check(response.error, f"delete topic {name}", response.message)


def add_partitions(cluster: Cluster, name: str, count: int) -> None:
    """Increase a topic's partitions to a total of `count`."""
    request = CreatePartitions.Request(topics=[CreatePartitions.Request.Topic(name=name, count=count)])
    response = cluster.ask(CreatePartitions, request).topics[0]
    check(response.error, f"resize {name} to {count} partitions", response.message)


def configs(cluster: Cluster, name: str, *, with_defaults: bool = False) -> dict[str, str]:
    """The non-default settings of a topic, or all of them."""
    request = DescribeConfigs.Request(resources=[DescribeConfigs.Request.Resource(type=TOPIC, name=name)])
    response = cluster.ask(DescribeConfigs, request).resources[0]
    check(response.error, f"describe topic {name}", response.message)
    return {
        config.name: config.value or "" for config in response.configs if with_defaults or config.source == FROM_TOPIC
    }


def change_configs(cluster: Cluster, name: str, desired: Mapping[str, str | None]) -> None:
    """Change settings; None restores the default."""
    changed = [
        IncrementalAlterConfigs.Request.Resource.Config(
            name=key, value=value, operation=DELETE if value is None else SET
        )
        for key, value in desired.items()
    ]
    request = IncrementalAlterConfigs.Request(
        resources=[IncrementalAlterConfigs.Request.Resource(type=TOPIC, name=name, configs=changed)]
    )
    response = cluster.ask(IncrementalAlterConfigs, request).resources[0]
    check(response.error, f"change topic {name}", response.message)


def delete_records(cluster: Cluster, places: Sequence[TopicPartition]) -> None:
    """Delete all current records of these partitions."""
    for name, number in places:
        partition = DeleteRecords.Request.Topic.Partition(number=number, offset=-1)
        request = DeleteRecords.Request(topics=[DeleteRecords.Request.Topic(name=name, partitions=[partition])])
        error = cluster.ask(DeleteRecords, request).topics[0].partitions[0].error
        if error == error_codes.POLICY_VIOLATION:  # this node does not have the new policy yet
            raise Unavailable(f"cannot delete records from {name}: the topic's settings do not allow it")
        check(error, f"delete records from {name}")
