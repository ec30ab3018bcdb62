"""Read-only handlers for inspection tools: producers, transactions, and features that this broker lacks."""

import struct
from collections.abc import Mapping

from headworks.errors import Error
from headworks.streams.access import AccessFile
from headworks.streams.broker.coordinator.transaction import Transaction, TransactionState
from headworks.streams.broker.pending_request import PendingRequest, handles
from headworks.streams.broker.server.event_loop import EventLoop
from headworks.streams.log.log import Log
from headworks.streams.log.partition import Partition
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.api import TopicPartitions
from headworks.streams.protocol.error_codes import code_of
from headworks.streams.protocol.inspection import (
    CreateAcls,
    DeleteAcls,
    DescribeAcls,
    DescribeClientQuotas,
    DescribeProducers,
    DescribeTransactions,
    DescribeUserScramCredentials,
    ElectLeaders,
    ListPartitionReassignments,
    ListTransactions,
)
from headworks.streams.scram import HASHES, ITERATIONS

STATES = {stage: stage.name.title().replace("_", "") for stage in TransactionState}  # Kafka's names: PrepareCommit
ANY_NAME = 2  # a match type of DescribeClientQuotas
NO_ACCESS_LISTS = "this broker does not support ACLs"


def _bits(number: float) -> int:
    """The bit pattern of a float64."""
    return int.from_bytes(struct.pack(">d", number))


class InspectionHandler:
    """Handles inspection requests. `transactions` is keyed by transactional id."""

    def __init__(self, log: Log, loop: EventLoop, transactions: Mapping[str, Transaction], access: AccessFile) -> None:
        self._log, self._loop, self._transactions, self._access = log, loop, transactions, access

    @handles(DescribeProducers)
    def describe_producers(self, pending: PendingRequest) -> DescribeProducers.Response:
        request: DescribeProducers.Request = pending.request
        return DescribeProducers.Response(
            topics=[
                DescribeProducers.Response.Topic(
                    name=topic.name, partitions=[self._producers_of(topic.name, number) for number in topic.partitions]
                )
                for topic in request.topics
            ]
        )

    def _producers_of(self, topic: str, number: int) -> DescribeProducers.Response.Topic.Partition:
        try:
            partition = self._log.partition(topic, number)
        except Error as error:
            return DescribeProducers.Response.Topic.Partition(number=number, error=code_of(error), message=str(error))
        if not isinstance(partition, Partition):  # an internal topic that is written without the broker
            return DescribeProducers.Response.Topic.Partition(number=number)
        starts = {transaction.producer_id: transaction.first_offset for transaction in partition.transactions()}
        producers = [
            DescribeProducers.Response.Topic.Partition.Producer(
                producer_id=producer_id,
                epoch=producer.epoch,
                last_sequence=producer.batches[-1].last_sequence if producer.batches else -1,
                last_timestamp_ms=producer.seen_ms,
                coordinator_epoch=producer.coordinator_epoch,
                transaction_start=starts.get(producer_id, -1),
            )
            for producer_id, producer in partition.state.producers.known.items()
        ]
        return DescribeProducers.Response.Topic.Partition(number=number, producers=producers)

    @handles(ListTransactions)
    def list_transactions(self, pending: PendingRequest) -> ListTransactions.Response:
        request: ListTransactions.Request = pending.request
        now_ms = self._loop.wall_ms()
        return ListTransactions.Response(
            unknown_states=[state for state in request.states if state not in STATES.values()],
            transactions=[
                ListTransactions.Response.Transaction(
                    transaction=transaction.name, producer_id=transaction.producer_id, state=STATES[transaction.stage]
                )
                for transaction in self._transactions.values()
                if (not request.states or STATES[transaction.stage] in request.states)
                and (not request.producer_ids or transaction.producer_id in request.producer_ids)
                and (request.older_than_ms < 0 or 0 <= transaction.started_ms < now_ms - request.older_than_ms)
            ],
        )

    @handles(DescribeTransactions)
    def describe_transactions(self, pending: PendingRequest) -> DescribeTransactions.Response:
        request: DescribeTransactions.Request = pending.request
        return DescribeTransactions.Response(
            transactions=[self._describe_transaction(name) for name in request.transactions]
        )

    def _describe_transaction(self, name: str) -> DescribeTransactions.Response.Transaction:
        transaction = self._transactions.get(name)
        if transaction is None:
            return DescribeTransactions.Response.Transaction(transaction=name, error=error_codes.TRANSACTION_NOT_FOUND)
        topics: dict[str, list[int]] = {}
        for topic, number in sorted(transaction.partitions):
            topics.setdefault(topic, []).append(number)
        return DescribeTransactions.Response.Transaction(
            transaction=name,
            state=STATES[transaction.stage],
            timeout_ms=transaction.timeout_ms,
            started_ms=transaction.started_ms,
            producer_id=transaction.producer_id,
            epoch=transaction.epoch,
            topics=[TopicPartitions(name=topic, partitions=numbers) for topic, numbers in topics.items()],
        )

    @handles(ElectLeaders)
    def elect_leaders(self, pending: PendingRequest) -> ElectLeaders.Response:
        """The only node already leads all partitions."""
        request: ElectLeaders.Request = pending.request
        return ElectLeaders.Response(
            topics=[
                ElectLeaders.Response.Topic(
                    name=topic.name,
                    partitions=[self._election_result(topic.name, number) for number in topic.partitions],
                )
                for topic in request.topics or ()
            ]
        )

    def _election_result(self, topic: str, number: int) -> ElectLeaders.Response.Topic.Partition:
        known = self._log.topics.get(topic)
        exists = known is not None and 0 <= number < known.partitions
        return ElectLeaders.Response.Topic.Partition(
            number=number, error=error_codes.ELECTION_NOT_NEEDED if exists else error_codes.UNKNOWN_TOPIC
        )

    @handles(ListPartitionReassignments)
    def list_partition_reassignments(self, _: PendingRequest) -> ListPartitionReassignments.Response:
        return ListPartitionReassignments.Response()

    # --- ACLs, quotas, passwords --------------------------------------------------------------------------------------

    @handles(DescribeAcls)
    def describe_acls(self, _: PendingRequest) -> DescribeAcls.Response:
        return DescribeAcls.Response(error=error_codes.SECURITY_DISABLED, message=NO_ACCESS_LISTS)

    @handles(CreateAcls)
    def create_acls(self, pending: PendingRequest) -> CreateAcls.Response:
        request: CreateAcls.Request = pending.request
        refused = CreateAcls.Response.Result(error=error_codes.SECURITY_DISABLED, message=NO_ACCESS_LISTS)
        return CreateAcls.Response(results=[refused] * len(request.rules))

    @handles(DeleteAcls)
    def delete_acls(self, pending: PendingRequest) -> DeleteAcls.Response:
        request: DeleteAcls.Request = pending.request
        refused = DeleteAcls.Response.Result(error=error_codes.SECURITY_DISABLED, message=NO_ACCESS_LISTS)
        return DeleteAcls.Response(results=[refused] * len(request.filters))

    @handles(DescribeClientQuotas)
    def describe_client_quotas(self, pending: PendingRequest) -> DescribeClientQuotas.Response:
        """Report user quotas. A logged-in user sees only its own."""
        filters, login = pending.request.components, pending.connection.login
        entry = DescribeClientQuotas.Response.Entry
        entries = []
        for name, user in sorted(self._access.now.users.items()):
            rates = {"producer_byte_rate": user.write_rate, "consumer_byte_rate": user.read_rate}
            values = [entry.Quota(key=key, value=_bits(rate)) for key, rate in rates.items() if rate is not None]
            matches = all(
                component.type == "user" and (component.match_type == ANY_NAME or component.match == name)
                for component in filters
            )
            if values and matches and (login is None or login.user == name):
                entries.append(entry(entities=[entry.Entity(type="user", name=name)], values=values))
        return DescribeClientQuotas.Response(entries=entries)

    @handles(DescribeUserScramCredentials)
    def describe_user_scram_credentials(self, pending: PendingRequest) -> DescribeUserScramCredentials.Response:
        """Users with passwords, which `broker:` in platform.yaml declares."""
        request: DescribeUserScramCredentials.Request = pending.request
        names = [user.name for user in request.users] if request.users else sorted(self._access.now.users)
        return DescribeUserScramCredentials.Response(results=[self._password_of(name) for name in names])

    def _password_of(self, name: str) -> DescribeUserScramCredentials.Response.Result:
        if name not in self._access.now.users:
            message = f"cannot find credentials for {name!r}: no such user"
            return DescribeUserScramCredentials.Response.Result(
                user=name, error=error_codes.RESOURCE_NOT_FOUND, message=message
            )
        credentials = [
            DescribeUserScramCredentials.Response.Result.Credential(mechanism=number, iterations=ITERATIONS)
            for number, _ in enumerate(HASHES, start=1)  # 1 is SCRAM-SHA-256, 2 is SCRAM-SHA-512
        ]
        return DescribeUserScramCredentials.Response.Result(user=name, credentials=credentials)
