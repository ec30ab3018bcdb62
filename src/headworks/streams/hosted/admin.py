"""The administrator's connection to one hosted broker, which forwards requests to the controller.

confluent-kafka cannot reassign partitions or change the quorum, and Kafka's own tools cost a JVM start for each check.
"""

from collections.abc import Mapping
from itertools import groupby

from headworks.streams.address import LOOPBACK_HOST
from headworks.streams.client.connection import BrokerConnection
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.client.errors import check
from headworks.streams.client.interface import TopicPartition
from headworks.streams.protocol.administration import AlterPartitionReassignments
from headworks.streams.protocol.login import SaslAuthenticate, SaslHandshake
from headworks.streams.protocol.topics import Metadata

ADMIN = "admin"
REPLICAS = 3
PartitionState = Metadata.Response.Topic.Partition


class BrokerAdmin(EmbeddedClient):
    """Requests for records work only for the partitions that this broker leads."""

    is_single_broker = False

    def __init__(self, port: int, password: str, patience_s: float) -> None:
        super().__init__(f"{LOOPBACK_HOST}:{port}", patience_s)
        self._password = password

    def _connect(self) -> BrokerConnection:
        connection = super()._connect()
        check(connection.ask(SaslHandshake, SaslHandshake.Request(mechanism="PLAIN")).error, "log in to Kafka")
        request = SaslAuthenticate.Request(data=f"\0{ADMIN}\0{self._password}".encode())
        response = connection.ask(SaslAuthenticate, request)
        check(response.error, "log in to Kafka", response.message)
        return connection

    def partitions(self) -> dict[TopicPartition, PartitionState]:
        """All partitions, including those of internal topics."""
        return {(name, state.number): state for name, topic in self.topics().items() for state in topic.partitions}

    def reassign(self, replicas: Mapping[TopicPartition, list[int]]) -> None:
        """Start moving partitions to these brokers."""
        kind = AlterPartitionReassignments.Request.Topic
        for name, keys in groupby(sorted(replicas), lambda key: key[0]):
            topic = kind(name=name, partitions=[kind.Partition(number=key[1], replicas=replicas[key]) for key in keys])
            response = self.ask(AlterPartitionReassignments, AlterPartitionReassignments.Request(topics=[topic]))
            for result in (response, *(partition for topic in response.topics for partition in topic.partitions)):
                check(result.error, f"reassign {name}", result.message)
