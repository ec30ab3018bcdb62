"""What guests and clients that have logged in may do: by user, topic, consumer group and kind of request.

Users read and write the topics that `broker:` in platform.yaml gives them. They use consumer groups and transactional
ids of their own. They create, change and delete nothing else. Refusals have the error codes of Apache Kafka with access
lists. The platform's own topics, such as `logs`, must be named without a pattern. Guests may also create shared topics.
"""

from __future__ import annotations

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
    TxnOffsetCommit,
)

Method = Callable[[PendingRequest], Any]
READING = {Fetch, OffsetCommit, TxnOffsetCommit}
WRITING = {Produce, AddPartitionsToTxn}
LOOKING = {DescribeConfigs, ListOffsets, Metadata, OffsetForLeaderEpoch}  # users who may read or write may do this
ENDING = {EndTxn, InitProducerId}  # the transaction itself says which topics are meant
OF_TRANSACTIONS = {AddOffsetsToTxn, AddPartitionsToTxn, EndTxn, InitProducerId, Produce, TxnOffsetCommit}
OF_GROUPS = {AddOffsetsToTxn, Heartbeat, JoinGroup, LeaveGroup, OffsetCommit, OffsetDelete, SyncGroup, TxnOffsetCommit}
OF_STAGES = {CreateTopics, OnePhaseCommit, OffsetCommit, TxnOffsetCommit}  # a stage stores its position in its target
OF_GUESTS = {CreateTopics, DescribeLogDirs, DescribeProducers, DescribeTransactions}
OF_THE_CLUSTER = {DescribeLogDirs, DescribeUserScramCredentials, OnePhaseCommit}


class _Several(NamedTuple):
    """A request for several groups or transactions: its field, that of the response, and a refused entry there."""

    asked: str
    answered: str
    refuse: Callable[[Any], Any]


SEVERAL = {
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
        lambda one: OffsetFetch.Response.Group(
            group=one.group, topics=[], error=error_codes.GROUP_AUTHORIZATION_FAILED
        ),
    ),
}


def topic_guard(user: BrokerUser, api: type[Api]) -> Guard | None:
    """Which topics a request of this kind may use."""
    if api in ENDING:
        return None
    patterns: tuple[str, ...] = ()
    if user.is_edge and api in OF_STAGES:
        patterns += user.write + (user.read if api is OnePhaseCommit else ())
    if isinstance(user, Guest) and api in OF_GUESTS:
        patterns += user.write
    if api in READING or api in LOOKING:
        patterns += user.read
    if api in WRITING or api in LOOKING:
        patterns += user.write

    def may_use(name: str, is_own: bool) -> bool:
        return (
            name in patterns and not user.is_edge if is_own else any(fnmatchcase(name, pattern) for pattern in patterns)
        )

    return may_use


def response_for(user: BrokerUser, pending: PendingRequest, method: Method) -> Any:
    """The response of `method`, as far as this user may have it."""
    api, request = pending.api, pending.request
    if error := _error(user, pending):
        return _refused(pending, error)
    if api is Metadata:
        may_write = user.is_edge and all(topic.name in user.write for topic in request.topics or ())
        request.may_create = request.may_create and (may_write or isinstance(user, Guest))
    elif api in SEVERAL:
        return _answer_some(user, pending, method)
    response = method(pending)
    if api is Metadata and request.topics is None:  # the broker's own ones are always found, since it uses them itself
        response.topics = [one for one in response.topics if one.name not in COORDINATORS]
    elif api is ListGroups:
        response.groups = [one for one in response.groups if user.may_use_group(one.group)]
    elif api is ListTransactions:
        response.transactions = [one for one in response.transactions if user.may_use_group(one.transaction)]
    return response


def _error(user: BrokerUser, pending: PendingRequest) -> int:
    """Why this user may not ask this at all; 0 when it may."""
    api, request = pending.api, pending.request
    if api is OnePhaseCommit and user.is_edge:
        if not user.may_use_group(request.transaction):
            return error_codes.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
        if request.offsets and not user.may_use_group(request.group):
            return error_codes.GROUP_AUTHORIZATION_FAILED
        return error_codes.TOPIC_AUTHORIZATION_FAILED if request.batches and request.topic not in user.write else 0
    if api in OF_THE_CLUSTER and not (isinstance(user, Guest) and api in OF_GUESTS):
        return error_codes.CLUSTER_AUTHORIZATION_FAILED
    if api in OF_TRANSACTIONS and request.transaction is not None and not user.may_use_group(request.transaction):
        return error_codes.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    names_group = api in OF_GROUPS or (api is OffsetFetch and pending.version < 8)
    return error_codes.GROUP_AUTHORIZATION_FAILED if names_group and not user.may_use_group(request.group) else 0


def _refused(pending: PendingRequest, error: int) -> Any:
    """A response that says this about everything that was asked."""
    api, request = pending.api, pending.request
    if api is Produce:
        return [PartitionOutcome(place, error) for place, _ in request.batches]
    if api in {AddPartitionsToTxn, OffsetCommit, TxnOffsetCommit}:
        topics = [
            TopicResult(
                name=topic.name,
                partitions=[
                    PartitionResult(number=one if isinstance(one, int) else one.number, error=error)
                    for one in topic.partitions
                ],
            )
            for topic in request.topics
        ]
        return api.Response(topics=topics)
    if api is DescribeUserScramCredentials:  # librdkafka 2 crashes when the error stands above the users
        told = "only the platform may list broker users"
        named = [api.Response.Result(user=one.name, error=error, message=told) for one in request.users or ()]
        return api.Response(results=named)
    return api.Response(error=error, **({"folders": []} if api is DescribeLogDirs else {}))


def _answer_some(user: BrokerUser, pending: PendingRequest, method: Method) -> Any:
    """Answer for those that are this user's, and refuse the others."""
    asked, answered, refuse = SEVERAL[pending.api]
    all_ = list(getattr(pending.request, asked))
    own = [one for one in all_ if user.may_use_group(one if isinstance(one, str) else one.group)]
    setattr(pending.request, asked, own)
    response = method(pending)
    setattr(response, answered, [*getattr(response, answered), *(refuse(one) for one in all_ if one not in own)])
    return response
