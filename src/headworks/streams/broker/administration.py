"""Handlers for requests to move replicas or change quotas, passwords and tokens. None has any effect.

Requesting the current assignment succeeds, so that declarative tools can be rerun. `protocol/administration.py`
explains why these APIs are advertised.
"""

from headworks.errors import Error
from headworks.home import Layout
from headworks.streams.broker.pending_request import PendingRequest, handles
from headworks.streams.broker.topics import NODE
from headworks.streams.log.log import Log
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.administration import (
    AlterClientQuotas,
    AlterPartitionReassignments,
    AlterReplicaLogDirs,
    AlterUserScramCredentials,
    CreateDelegationToken,
    DescribeDelegationToken,
    ExpireDelegationToken,
    RenewDelegationToken,
    TokenExpiry,
)
from headworks.streams.protocol.api import PartitionResult, TopicResult

Reassigned = AlterPartitionReassignments.Response.Topic
ONE_NODE = f"cannot assign replicas to other brokers: the only broker is {NODE}"
NO_QUOTAS = "cannot change quotas through the Kafka API: set them under `broker:` in platform.yaml"
DECLARED_USERS = "cannot change passwords through the Kafka API: declare users under `broker:` in platform.yaml"


class AdministrationHandler:
    """Rejects requests with Apache Kafka's error codes."""

    def __init__(self, log: Log) -> None:
        self._log = log

    def _missing(self, topic: str, number: int) -> int:
        """The error code for accessing a partition, or 0 if this client can use it."""
        try:
            self._log.partition(topic, number)
        except Error as error:
            return error_codes.code_of(error)
        return error_codes.NONE

    @handles(AlterReplicaLogDirs)
    def alter_replica_log_dirs(self, pending: PendingRequest) -> AlterReplicaLogDirs.Response:
        request: AlterReplicaLogDirs.Request = pending.request
        log_dir, topics = str(self._log.home / Layout.TOPICS), []
        for directory in request.folders:
            error = error_codes.NONE if directory.path == log_dir else error_codes.LOG_DIR_NOT_FOUND
            for topic in directory.topics:
                results = [
                    PartitionResult(number=number, error=self._missing(topic.name, number) or error)
                    for number in topic.partitions
                ]
                topics.append(TopicResult(name=topic.name, partitions=results))
        return AlterReplicaLogDirs.Response(topics=topics)

    @handles(AlterPartitionReassignments)
    def alter_partition_reassignments(self, pending: PendingRequest) -> AlterPartitionReassignments.Response:
        request: AlterPartitionReassignments.Request = pending.request
        return AlterPartitionReassignments.Response(
            topics=[
                Reassigned(
                    name=topic.name,
                    partitions=[
                        self._reassigned(topic.name, partition.number, partition.replicas)
                        for partition in topic.partitions
                    ],
                )
                for topic in request.topics
            ]
        )

    def _reassigned(
        self, topic: str, number: int, replicas: list[int] | None
    ) -> AlterPartitionReassignments.Response.Topic.Partition:
        if error := self._missing(topic, number):
            return Reassigned.Partition(number=number, error=error)
        if replicas is None:
            return Reassigned.Partition(number=number, error=error_codes.NO_REASSIGNMENT_IN_PROGRESS)
        if list(replicas) != [NODE]:
            return Reassigned.Partition(number=number, error=error_codes.INVALID_ASSIGNMENT, message=ONE_NODE)
        return Reassigned.Partition(number=number)

    @handles(AlterClientQuotas)
    def alter_client_quotas(self, pending: PendingRequest) -> AlterClientQuotas.Response:
        request: AlterClientQuotas.Request = pending.request
        refused = error_codes.POLICY_VIOLATION
        return AlterClientQuotas.Response(
            entries=[
                AlterClientQuotas.Response.Entry(error=refused, message=NO_QUOTAS, entities=entry.entities)
                for entry in request.entries
            ]
        )

    @handles(AlterUserScramCredentials)
    def alter_user_scram_credentials(self, pending: PendingRequest) -> AlterUserScramCredentials.Response:
        request: AlterUserScramCredentials.Request = pending.request
        users = [change.user for change in request.deletions] + [change.user for change in request.upsertions]
        refused = error_codes.POLICY_VIOLATION
        return AlterUserScramCredentials.Response(
            results=[
                AlterUserScramCredentials.Response.Result(user=user, error=refused, message=DECLARED_USERS)
                for user in dict.fromkeys(users)
            ]
        )

    @handles(CreateDelegationToken)
    def create_delegation_token(self, _: PendingRequest) -> CreateDelegationToken.Response:
        return CreateDelegationToken.Response(error=error_codes.DELEGATION_TOKENS_DISABLED)

    @handles(RenewDelegationToken)
    def renew_delegation_token(self, _: PendingRequest) -> TokenExpiry:
        return TokenExpiry(error=error_codes.DELEGATION_TOKENS_DISABLED)

    @handles(ExpireDelegationToken)
    def expire_delegation_token(self, _: PendingRequest) -> TokenExpiry:
        return TokenExpiry(error=error_codes.DELEGATION_TOKENS_DISABLED)

    @handles(DescribeDelegationToken)
    def describe_delegation_token(self, _: PendingRequest) -> DescribeDelegationToken.Response:
        return DescribeDelegationToken.Response(error=error_codes.DELEGATION_TOKENS_DISABLED)
