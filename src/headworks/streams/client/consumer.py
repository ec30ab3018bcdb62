"""A consumer group member, which reads its assigned partitions of some topics.

    with Consumer(Cluster(address), "recorder", ["plc.raw"]) as member:
        for record in member.read(wait_ms=1000): …         # (topic, partition, record)
        member.commit()                                    # everything read so far is processed

It uses Kafka's group protocol with the `range` assignor, so other members may use other clients. A background thread
sends heartbeats, however long a record takes to process. A rebalance can move partitions at any time; records whose
offsets were not committed are then redelivered to the new owner.

Read next: `records.py`, and `broker/coordinator/group.py` for the coordinator.
"""

import itertools
import os
import sys
import threading
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from uuid import UUID

from headworks.errors import Conflict, Error, NotFound, Refused, Unavailable
from headworks.names import instance_of
from headworks.streams.client import groups
from headworks.streams.client.embedded_cluster import Cluster
from headworks.streams.client.errors import check
from headworks.streams.client.group_offsets import undamaged_offsets
from headworks.streams.client.interface import (
    END,
    START,
    WRITER_REPLACED,
    ConsumerRecord,
    StoredBatch,
    TopicPartition,
    Transactions,
)
from headworks.streams.client.messages import ClientFetch
from headworks.streams.client.records import fetch, fetch_request, fetched_batches, offsets
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.fields import Message, decode, encode, int16, int32, many, raw, text
from headworks.streams.protocol.groups import Heartbeat, JoinGroup, LeaveGroup, OffsetCommit, SyncGroup

SESSION_MS, REBALANCE_MS = 30_000, 60_000
HEARTBEAT_INTERVAL_S = 3.0
HEARTBEATS_PER_CHECK = 10  # heartbeats between the leader's checks for new partitions
ASSIGNOR = "range"


_joined: Counter[str] = Counter()  # how often this process has joined each group


class Subscription(Message):
    """The topics that a member subscribes to, as sent to the group leader."""

    version: int = int16(default=0)
    topics: list[str] = many(text())
    more: bytes | None = raw(default=None, nullable=True)


class TopicAssignment(Message):
    topic: str = text()
    partitions: list[int] = many(int32())


class Assignment(Message):
    """The partitions assigned to a member."""

    version: int = int16(default=0)
    shares: list[TopicAssignment] = many(TopicAssignment, default=())
    more: bytes | None = raw(default=None, nullable=True)


def assign_ranges(
    subscriptions: Mapping[str, Iterable[str]], partitions: Mapping[str, int]
) -> dict[str, dict[str, list[int]]]:
    """Divide each topic's partitions into equal ranges among its subscribers, in name order. Pure."""
    assignments: dict[str, dict[str, list[int]]] = {member: {} for member in subscriptions}
    for topic, count in partitions.items():
        members = sorted(member for member, topics in subscriptions.items() if topic in topics)
        start = 0
        for index, member in enumerate(members):
            size = count // len(members) + (index < count % len(members))
            if size:
                assignments[member][topic] = list(range(start, start + size))
            start += size
    return assignments


def instance_of_run(group: str) -> str | None:
    """A static membership id that stays the same across the runs of a unit. None outside a unit."""
    instance = instance_of(os.environ.get("HEADWORKS_RUN", "")).replace("/", ".")
    _joined[group] += 1
    return f"{instance}-{_joined[group]}" if instance else None


def _partition_counts(cluster: Cluster, topics: Iterable[str]) -> dict[str, int]:
    """Count each topic's partitions. A missing topic has 0, so that it does not block members that read others."""
    names = sorted(topics)
    try:
        metadata = cluster.topics(names)
    except NotFound:
        metadata = cluster.topics()
    return {name: len(metadata[name].partitions) if name in metadata else 0 for name in names}


def _as_retriable(error: NotFound) -> Unavailable:
    """Make the error retriable, because a missing topic may be about to be recreated."""
    return Unavailable(error.message, hint=error.hint)


class Consumer:
    """A `GroupReader` for the embedded broker. Not thread-safe.

    `first` is where to start in a partition without a committed offset. `instance` is a unique static membership id: if
    the member is killed, its successor with that id immediately resumes the same assignment.
    """

    def __init__(
        self, cluster: Cluster, group: str, topics: Iterable[str], first: int = START, instance: str | None = None
    ) -> None:
        self._cluster, self._group, self._topics, self._first = cluster, group, list(topics), first
        self._instance, self.kept_s = instance, 0.0
        self._counts: dict[str, int] | None = None  # leader only: the partition counts at the last assignment
        self._id, self._generation = "", -1
        self.places: dict[TopicPartition, int] = {}  # the next offset to read
        self._committed: dict[TopicPartition, int] = {}  # the committed offsets
        self._ids: dict[str, UUID] = {}  # of the subscribed topics
        self._missing = False  # one of them was missing at the last check
        self._joined, self._closed = threading.Event(), threading.Event()
        self._beats: threading.Thread | None = None

    def __enter__(self) -> Consumer:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    # --- reading

    def read(self, wait_ms: int = 1000, *, commit: bool = False) -> Iterator[ConsumerRecord]:
        if not self._joined.is_set():
            self.commit()  # best effort: uncommitted records are redelivered
            self.places, self._committed = {}, {}  # other members may take over, so these positions are void
            self._cluster.persist(self._join)
        if not self.places:  # more members than partitions
            self._closed.wait(wait_ms / 1000)
            return
        for batch in self._cluster.persist(lambda: self._fetch(wait_ms, commit=commit)):
            partition = (batch.topic, batch.partition)
            for record in batch.records:
                if not self._joined.is_set():
                    return
                if record.offset >= self.places[partition]:
                    yield ConsumerRecord(*partition, record)
                    self.places[partition] = record.offset + 1
            self.places[partition] = batch.header.last_offset + 1

    def _fetch(self, wait_ms: int, *, commit: bool) -> list[StoredBatch]:
        try:
            if self._missing:
                self._reset_recreated()
            if commit and (changed := self._uncommitted()):
                return self._commit_and_fetch(changed, wait_ms)
            return list(fetch(self._cluster, self.places, wait_ms))
        except NotFound as error:
            self._missing = True
            raise _as_retriable(error) from error
        except Refused as error:
            if error.code != f"kafka_{error_codes.OFFSET_OUT_OF_RANGE}":
                raise
            self._move_into_range(self.places)
            return []

    def _commit_and_fetch(self, changed: Mapping[TopicPartition, int], wait_ms: int) -> list[StoredBatch]:
        """Pipeline both requests, so that the broker syncs the offsets with the next records, not before them."""
        request = groups.commit_request(self._group, changed, (self._generation, self._id, self._instance))
        requests = [(OffsetCommit, request), (ClientFetch, fetch_request(self.places, wait_ms))]
        committed, fetched = self._cluster.ask_all(requests, wait_ms / 1000)
        if not any(part.error for topic in committed.topics for part in topic.partitions):
            self._committed |= changed
        elif not self.commit() or self._missing:  # `commit` handles each error code
            return []
        return list(fetched_batches(self._cluster, self.places, fetched))

    def _uncommitted(self) -> dict[TopicPartition, int]:
        return {
            partition: offset for partition, offset in self.places.items() if self._committed.get(partition) != offset
        }

    def _reset_recreated(self) -> None:
        """Restart each recreated topic at the position where a new group would start."""
        ids = {name: topic.id for name, topic in self._cluster.topics({topic for topic, _ in self.places}).items()}
        recreated = [partition for partition in self.places if ids[partition[0]] != self._ids.get(partition[0])]
        self.places |= offsets(self._cluster, recreated, self._first) if recreated else {}
        self._ids, self._missing = ids, False

    def _move_into_range(self, positions: Mapping[TopicPartition, int]) -> None:
        """Reset positions that retention has passed, or that lie beyond the end of a log that lost its records."""
        starts, ends = (offsets(self._cluster, list(positions), where) for where in (START, END))
        beyond = [partition for partition, offset in positions.items() if offset > ends[partition]]
        begins = offsets(self._cluster, beyond, self._first) if beyond else {}
        self.places = {
            **{partition: max(offset, starts[partition]) for partition, offset in positions.items()},
            **begins,
        }

    def commit(self) -> bool:
        """Commit the current positions. Return False if the group has rebalanced and others may own the partitions."""
        changed = self._uncommitted()
        if not changed:
            return True
        try:
            groups.commit_offsets(self._cluster, self._group, changed, (self._generation, self._id, self._instance))
        except NotFound:  # a topic was deleted, so its position is moot
            self._missing = True
            return True
        except Conflict:
            self._joined.clear()
            return False
        self._committed |= changed
        return True

    def commit_with(self, writer: Transactions) -> bool:
        positions = dict(self.places)
        try:
            writer.commit(self._group, positions, (self._generation, self._id, self._instance))
        except (Conflict, NotFound) as error:  # the group has rebalanced, or a topic was deleted
            if error.code in WRITER_REPLACED:
                raise
            writer.abort()
            self.places, self._committed = {}, {}  # the next `read` resumes from the committed offsets
            self._joined.clear()
            return False
        self._committed |= positions
        return True

    # --- membership

    def _join(self) -> None:
        """Join the group, or rejoin it during a rebalance."""
        subscription = encode(Subscription(topics=self._topics), 0, flexible=False)
        join_request = JoinGroup.Request(
            group=self._group,
            session_timeout_ms=SESSION_MS,
            rebalance_timeout_ms=REBALANCE_MS,
            member=self._id,
            instance=self._instance,
            protocol_type="consumer",
            protocols=[JoinGroup.Request.Protocol(name=ASSIGNOR, metadata=bytes(subscription))],
        )
        response = self._cluster.ask(JoinGroup, join_request, REBALANCE_MS / 1000)
        if response.error == error_codes.MEMBER_ID_REQUIRED:
            join_request.member = self._id = response.member
            response = self._cluster.ask(JoinGroup, join_request, REBALANCE_MS / 1000)
        self._check(response.error, "join")
        self._id, self._generation = response.member, response.generation
        is_leader = response.leader == self._id
        self._counts = {} if is_leader else None
        assignments = self._assign(response.members) if is_leader and not response.skip_assignment else []
        sync_request = SyncGroup.Request(
            group=self._group,
            generation=self._generation,
            member=self._id,
            instance=self._instance,
            protocol_type="consumer",
            protocol=ASSIGNOR,
            assignments=assignments,
        )
        synced = self._cluster.ask(SyncGroup, sync_request, REBALANCE_MS / 1000)
        self._check(synced.error, "get an assignment from")
        self._begin(synced.assignment)

    def _check(self, error: int, action: str) -> None:
        if error == error_codes.FENCED_INSTANCE:
            self._id = ""
            raise Conflict(
                f"cannot {action} group {self._group}: another consumer is using the instance id {self._instance}"
            )
        if error in {error_codes.UNKNOWN_MEMBER, error_codes.ILLEGAL_GENERATION}:
            self._id = "" if error == error_codes.UNKNOWN_MEMBER else self._id
            raise Unavailable(f"cannot {action} group {self._group}: its membership has changed")
        check(error, f"{action} group {self._group}")

    def _assign(self, members: Iterable[JoinGroup.Response.Member]) -> list[SyncGroup.Request.Assignment]:
        """As the leader: assign partitions to members."""
        subscriptions = {m.member: decode(Subscription, m.metadata, 0, 0, flexible=False).topics for m in members}
        self._cluster.topics(self._topics)  # raises NotFound if a subscribed topic is missing
        self._counts = _partition_counts(
            self._cluster, {topic for topics in subscriptions.values() for topic in topics}
        )
        assigned = assign_ranges(subscriptions, self._counts)
        assignments = []
        for member, by_topic in assigned.items():
            topic_assignments = [
                TopicAssignment(topic=topic, partitions=partitions) for topic, partitions in by_topic.items()
            ]
            data = bytes(encode(Assignment(shares=topic_assignments), 0, flexible=False))
            assignments.append(SyncGroup.Request.Assignment(member=member, assignment=data))
        return assignments

    def _begin(self, assignment: bytes) -> None:
        """Resume the newly assigned partitions from their committed offsets."""
        decoded = decode(Assignment, assignment, 0, 0, flexible=False) if assignment else Assignment()
        partitions = [
            (topic_assignment.topic, number)
            for topic_assignment in decoded.shares
            for number in topic_assignment.partitions
        ]
        committed = undamaged_offsets(self._group, *groups.offsets_and_lost(self._cluster, self._group, partitions))
        fresh = [partition for partition in partitions if partition not in committed]
        begins = offsets(self._cluster, fresh, self._first) if fresh else {}
        self._committed = {partition: committed[partition] for partition in partitions if partition in committed}
        self.places = {**self._committed, **begins}
        try:
            self._ids = {
                name: topic.id for name, topic in self._cluster.topics({name for name, _ in partitions}).items()
            }
        except NotFound as error:
            raise _as_retriable(error) from error
        self._joined.set()
        if self._beats is None:
            self._beats = threading.Thread(target=self._run_heartbeats, name=f"group {self._group}", daemon=True)
            self._beats.start()

    def _run_heartbeats(self) -> None:
        """Send heartbeats and detect rebalances. Runs in its own thread."""
        with self._cluster.another(0.0) as cluster:
            for beat in itertools.count(1):
                if self._closed.wait(HEARTBEAT_INTERVAL_S):
                    return
                if not self._joined.is_set():
                    continue
                generation = self._generation
                request = Heartbeat.Request(
                    group=self._group, generation=generation, member=self._id, instance=self._instance
                )
                try:
                    changed = bool(cluster.ask(Heartbeat, request).error)
                    changed = changed or (beat % HEARTBEATS_PER_CHECK == 0 and self._has_new_partitions(cluster))
                except Error:  # the broker is unavailable; retry within the session timeout
                    cluster.close()
                    continue
                if changed and generation == self._generation:
                    self._joined.clear()

    def _has_new_partitions(self, cluster: Cluster) -> bool:
        """As the leader, whether partitions were added since the assignment. Rejoining then triggers a rebalance."""
        counts = self._counts
        if counts is None:
            return False
        return _partition_counts(cluster, counts or self._topics) != counts

    def close(self) -> None:
        """Leave the group, so that others take over immediately. Uncommitted records are redelivered."""
        self._closed.set()
        if self._id:
            leaving = LeaveGroup.Request(
                group=self._group,
                member=self._id,
                members=[LeaveGroup.Request.Member(member=self._id, instance=self._instance)],
            )
            try:
                self._cluster.ask(LeaveGroup, leaving)
            except Unavailable, NotFound, Refused:
                pass  # the session will time out
        if self._beats is not None and not sys.is_finalizing():  # a daemon thread can no longer be joined then
            self._beats.join()
            self._beats = None
        self._id = ""
