"""Authorizes the requests of guests and authenticated users, by topic, consumer group and API.

Users read and write the topics that `broker:` in platform.yaml grants them, and use their own consumer groups and
transactional ids. They cannot create, alter or delete anything else. Denials use Apache Kafka's ACL error codes.
Internal topics such as `logs` must be granted by name, not by pattern. Guests may also create shared topics.
"""

from collections.abc import Callable
from fnmatch import fnmatchcase
from typing import Any, NamedTuple

from headworks.streams.access import BrokerUser, Guest
from headworks.streams.broker.fetch import COORDINATORS
from headworks.streams.broker.pending_request import PendingRequest
from headworks.streams.log.log import Guard
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.api import Api, PartitionResult, TopicResult
from headworks.streams.protocol.configs import DescribeConfigs
from headworks.streams.protocol.fetch import Fetch
from headworks.streams.protocol.groups import (
    DeleteGroups,
    DescribeGroups,
    Heartbeat,
    JoinGroup,
    LeaveGroup,
    ListGroups,
    OffsetCommit,
    OffsetDelete,
    OffsetFetch,
    SyncGroup,
)
from headworks.streams.protocol.inspection import (
    DescribeProducers,
    DescribeTransactions,
    DescribeUserScramCredentials,
    ListTransactions,
)
from headworks.streams.protocol.produce import PartitionOutcome, Produce
from headworks.streams.protocol.records import ListOffsets, OffsetForLeaderEpoch
from headworks.streams.protocol.topics import CreateTopics, DescribeLogDirs, Metadata
from headworks.streams.protocol.transactions import (
    AddOffsetsToTxn,
    AddPartitionsToTxn,
    EndTxn,
    InitProducerId,
    OnePhaseCommit,
    SharedCommit,
    TxnOffsetCommit,
)

Method = Callable[[PendingRequest], Any]
READ_APIS = {Fetch, OffsetCommit, TxnOffsetCommit}
WRITE_APIS = {Produce, AddPartitionsToTxn}
DESCRIBE_APIS = {
    DescribeConfigs,
    ListOffsets,
    Metadata,
    OffsetForLeaderEpoch,
}  # allowed with either read or write access
END_TRANSACTION_APIS = {EndTxn, InitProducerId}  # the topics are those already in the transaction
TRANSACTION_APIS = {AddOffsetsToTxn, AddPartitionsToTxn, EndTxn, InitProducerId, Produce, TxnOffsetCommit}
GROUP_APIS = {AddOffsetsToTxn, Heartbeat, JoinGroup, LeaveGroup, OffsetCommit, OffsetDelete, SyncGroup, TxnOffsetCommit}
STAGE_APIS = {CreateTopics, OnePhaseCommit, OffsetCommit, TxnOffsetCommit}  # a stage stores its position in its target
GUEST_APIS = {CreateTopics, DescribeLogDirs, DescribeProducers, DescribeTransactions}
CLUSTER_APIS = {DescribeLogDirs, DescribeUserScramCredentials, OnePhaseCommit, SharedCommit}


class _Several(NamedTuple):
    """For a multi-group or multi-transaction API: its request field, response field and builder of denials."""

    asked: str
    answered: str
    refuse: Callable[[Any], Any]


BATCH_APIS = {
    DeleteGroups: _Several(
        "groups",
        "groups",
        lambda name: DeleteGroups.Response.Group(group=name, error=error_codes.GROUP_AUTHORIZATION_FAILED),
    ),
    DescribeGroups: _Several(
        "groups",
        "groups",
        lambda name: DescribeGroups.Response.Group(group=name, state="", error=error_codes.GROUP_AUTHORIZATION_FAILED),
    ),
    DescribeTransactions: _Several(
        "transactions",
        "transactions",
        lambda name: DescribeTransactions.Response.Transaction(
            transaction=name, error=error_codes.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
        ),
    ),
    OffsetFetch: _Several(
        "groups",
        "groups",
        lambda entry: OffsetFetch.Response.Group(
            group=entry.group, topics=[], error=error_codes.GROUP_AUTHORIZATION_FAILED
        ),
    ),
}


def topic_guard(user: BrokerUser, api: type[Api]) -> Guard | None:
    """The guard that limits the topics this user may access through this API."""
    if api in END_TRANSACTION_APIS:
        return None
    patterns: tuple[str, ...] = ()
    if user.is_edge and api in STAGE_APIS:
        patterns += user.write + (user.read if api is OnePhaseCommit else ())
    if isinstance(user, Guest) and api in GUEST_APIS:
        patterns += user.write
    if api in READ_APIS or api in DESCRIBE_APIS:
        patterns += user.read
    if api in WRITE_APIS or api in DESCRIBE_APIS:
        patterns += user.write

    def may_use(name: str, is_own: bool) -> bool:
        return (
            name in patterns and not user.is_edge if is_own else any(fnmatchcase(name, pattern) for pattern in patterns)
        )

    return may_use


def response_for(user: BrokerUser, pending: PendingRequest, method: Method) -> Any:
    """Call `method` if the user is authorized, and filter its response."""
    api, request = pending.api, pending.request
    if error := _error(user, pending):
        return _refused(pending, error)
    if api is Metadata:
        may_write = user.is_edge and all(topic.name in user.write for topic in request.topics or ())
        request.may_create = request.may_create and (may_write or isinstance(user, Guest))
    elif api is InitProducerId:
        request.shared_commit = False
    elif api in BATCH_APIS:
        return _handle_permitted(user, pending, method)
    response = method(pending)
    if api is Metadata and request.topics is None:  # the guard never hides the coordinators' topics
        response.topics = [topic for topic in response.topics if topic.name not in COORDINATORS]
    elif api is ListGroups:
        response.groups = [group for group in response.groups if user.may_use_group(group.group)]
    elif api is ListTransactions:
        response.transactions = [entry for entry in response.transactions if user.may_use_group(entry.transaction)]
    return response


def _error(user: BrokerUser, pending: PendingRequest) -> int:
    """The error code if the user may not make this request at all, otherwise 0."""
    api, request = pending.api, pending.request
    if api is OnePhaseCommit and user.is_edge:
        if not user.may_use_group(request.transaction):
            return error_codes.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
        if request.offsets and not user.may_use_group(request.group):
            return error_codes.GROUP_AUTHORIZATION_FAILED
        may_write = all((batch.topic or request.topic) in user.write for batch in request.batches)
        return 0 if may_write else error_codes.TOPIC_AUTHORIZATION_FAILED
    if api in CLUSTER_APIS and not (isinstance(user, Guest) and api in GUEST_APIS):
        return error_codes.CLUSTER_AUTHORIZATION_FAILED
    if api in TRANSACTION_APIS and request.transaction is not None and not user.may_use_group(request.transaction):
        return error_codes.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    names_group = api in GROUP_APIS or (api is OffsetFetch and pending.version < 8)
    return error_codes.GROUP_AUTHORIZATION_FAILED if names_group and not user.may_use_group(request.group) else 0


def _refused(pending: PendingRequest, error: int) -> Any:
    """Build a response that reports `error` for everything requested."""
    api, request = pending.api, pending.request
    if api is Produce:
        return [PartitionOutcome(topic_partition, error) for topic_partition, _ in request.batches]
    if api in {AddPartitionsToTxn, OffsetCommit, TxnOffsetCommit}:
        topics = [
            TopicResult(
                name=topic.name,
                partitions=[
                    PartitionResult(number=partition if isinstance(partition, int) else partition.number, error=error)
                    for partition in topic.partitions
                ],
            )
            for topic in request.topics
        ]
        return api.Response(topics=topics)
    if api is DescribeUserScramCredentials:  # librdkafka 2 crashes on a top-level error
        message = "only the platform may list broker users"
        results = [api.Response.Result(user=user.name, error=error, message=message) for user in request.users or ()]
        return api.Response(results=results)
    if api is SharedCommit:
        return api.Response(error=error, results=[])
    return api.Response(error=error, **({"folders": []} if api is DescribeLogDirs else {}))


def _handle_permitted(user: BrokerUser, pending: PendingRequest, method: Method) -> Any:
    """Handle the entries that belong to this user, and deny the rest."""
    request_field, response_field, refuse = BATCH_APIS[pending.api]
    entries = list(getattr(pending.request, request_field))
    allowed = [entry for entry in entries if user.may_use_group(entry if isinstance(entry, str) else entry.group)]
    setattr(pending.request, request_field, allowed)
    response = method(pending)
    setattr(
        response,
        response_field,
        [*getattr(response, response_field), *(refuse(entry) for entry in entries if entry not in allowed)],
    )
    return response
