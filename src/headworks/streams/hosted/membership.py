"""Adds and removes members. Each function is idempotent, and raises Unavailable until its goal is reached.

A replacement has a new id, so an empty disk never votes or leads in the name of a member that had data.
"""

from collections.abc import Sequence
from ctypes import c_int16

from headworks.errors import Unavailable
from headworks.streams.address import LOOPBACK_HOST
from headworks.streams.client.errors import check
from headworks.streams.hosted.admin import REPLICAS, BrokerAdmin
from headworks.streams.hosted.quorum import (
    AddRaftVoter,
    DescribeQuorum,
    Listener,
    QuorumState,
    RemoveRaftVoter,
    UnregisterBroker,
)
from headworks.streams.protocol.inspection import ElectLeaders, ListPartitionReassignments

BROKER_NOT_REGISTERED, DUPLICATE_VOTER, VOTER_NOT_FOUND = 102, 126, 127
UNCLEAN = 1


def check_synced(admin: BrokerAdmin, member: int) -> None:
    """The member votes, serves clients, and is an in-sync replica of all its partitions."""
    partitions = admin.partitions().values()
    _check_voting(admin, [member])
    if lagging := sum(member in state.replicas and member not in state.in_sync for state in partitions):
        raise Unavailable(f"member {member} is catching up on {lagging} partitions")


def check_complete(admin: BrokerAdmin, member: int) -> None:
    """The member has every committed record, so no position in a copy of its files is ahead of the records."""
    if missing := sum(member not in state.in_sync for state in admin.partitions().values()):
        raise Unavailable(f"member {member} is not an in-sync replica of {missing} partitions")


def listener_at(controller_port: int) -> Listener:
    """The endpoint of a member's controller."""
    return Listener(name="CONTROLLER", host=LOOPBACK_HOST, port=c_int16(controller_port).value)


def take_over(admin: BrokerAdmin, member: int) -> None:
    """After `hw service recover`, make the only member lead all partitions with the records that it has."""
    if any(state.leader != member for state in admin.partitions().values()):
        admin.ask(ElectLeaders, ElectLeaders.Request(kind=UNCLEAN, topics=None))
    _replicate(admin, [member])
    check_complete(admin, member)


def join(admin: BrokerAdmin, member: int, controller_port: int, members: Sequence[int]) -> None:
    """Take over partitions, and only then become a voter: the member must not count as in sync without them."""
    quorum = _quorum(admin)
    if any(voter.id == member for voter in quorum.voters):
        return
    observer = next((observer for observer in quorum.observers if observer.id == member), None)
    if observer is None:
        raise Unavailable(f"member {member} has not fetched the metadata yet")
    _replicate(admin, members)
    request = AddRaftVoter.Request(id=member, directory=observer.directory, listeners=[listener_at(controller_port)])
    if (response := admin.ask(AddRaftVoter, request)).error != DUPLICATE_VOTER:
        check(response.error, f"add voter {member}", response.message)


def leave(admin: BrokerAdmin, former: Sequence[int], members: Sequence[int]) -> None:
    """Move the partitions of former members, then remove their votes and registrations."""
    if voters := [voter for voter in _quorum(admin).voters if voter.id in former]:
        _replicate(admin, members)
        _check_voting(admin, members)
    for voter in voters:
        response = admin.ask(RemoveRaftVoter, RemoveRaftVoter.Request(id=voter.id, directory=voter.directory))
        if response.error != VOTER_NOT_FOUND:
            check(response.error, f"remove voter {voter.id}", response.message)
    for member in former:
        response = admin.ask(UnregisterBroker, UnregisterBroker.Request(id=member))
        if response.error != BROKER_NOT_REGISTERED:
            check(response.error, f"unregister broker {member}", response.message)
    if any(set(state.replicas).intersection(former) for state in admin.partitions().values()):  # created meanwhile
        _replicate(admin, members)


def target_replicas(current: Sequence[int], members: Sequence[int], rotation: int) -> list[int]:
    """Keep the replicas on members, and fill up to three. `rotation` spreads the new ones."""
    kept = [broker for broker in current if broker in members]
    start = rotation % len(members)
    others = [member for member in (*members[start:], *members[:start]) if member not in kept]
    return kept + others[: max(0, REPLICAS - len(kept))]


def _replicate(admin: BrokerAdmin, members: Sequence[int]) -> None:
    changes = {
        key: target
        for key, state in admin.partitions().items()
        if (target := target_replicas(state.replicas, members, state.number + len(key[0]))) != list(state.replicas)
    }
    if absent := set(members).difference(admin.node_ids):
        raise Unavailable(f"member {min(absent)} is unavailable")
    response = admin.ask(ListPartitionReassignments, ListPartitionReassignments.Request())
    check(response.error, "list reassignments", response.message)
    moving = {
        (topic.name, partition.number): set(partition.replicas).difference(partition.removing)
        for topic in response.topics
        for partition in topic.partitions
    }
    admin.reassign({key: target for key, target in changes.items() if moving.get(key) != set(target)})
    if changes or moving:
        raise Unavailable(f"replicating {len(changes.keys() | moving)} partitions")


def _check_voting(admin: BrokerAdmin, members: Sequence[int]) -> None:
    if missing := set(members) - {voter.id for voter in _quorum(admin).voters if voter.id in admin.node_ids}:
        raise Unavailable(f"member {min(missing)} has not joined the quorum")


def _quorum(admin: BrokerAdmin) -> QuorumState:
    kind = DescribeQuorum.Request.Topic
    request = DescribeQuorum.Request(topics=[kind(name="__cluster_metadata", partitions=[kind.Partition(number=0)])])
    response: DescribeQuorum.Response = admin.ask(DescribeQuorum, request)
    check(response.error, "describe the quorum", response.message)
    state = response.topics[0].partitions[0]
    check(state.error, "describe the quorum", state.message)
    return state
