"""The group coordinator: handles consumer group requests and persists group state.

`broker/coordinator/group.py` makes the decisions. This module delivers the responses, sets the timers, and writes state
and offsets to `__consumer_offsets` before responding. A commit takes effect once it is durable.

If a stored offset is corrupt, its group gets an error rather than an older offset, until it commits a new one. Other
groups are unaffected.
"""

import uuid
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from headworks.errors import Error
from headworks.foundation.timeline import timeline_of
from headworks.model.stage.specs import is_position, target_of_group
from headworks.streams.broker.coordinator import stored_records
from headworks.streams.broker.coordinator.described_group import describe_group
from headworks.streams.broker.coordinator.group import ConsumerGroup, JoiningClient
from headworks.streams.broker.coordinator.group_state import GroupState
from headworks.streams.broker.pending_request import Connection, PendingRequest, handles
from headworks.streams.broker.server.event_loop import EventLoop, Timer
from headworks.streams.log.consumer_offsets import (
    OFFSETS_CONFIGS,
    OFFSETS_TOPIC,
    CommittedOffset,
    group_partition,
    key_of,
    keys_in,
    read_committed_offset,
    value_of,
)
from headworks.streams.log.log import Log
from headworks.streams.log.partition import Partition
from headworks.streams.log.record_batch import Record
from headworks.streams.log.recovery.known_damage import read_with_damage
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.api import PartitionResult, TopicResult
from headworks.streams.protocol.error_codes import code_of
from headworks.streams.protocol.groups import (
    ConsumerGroupHeartbeat,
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
from headworks.streams.protocol.topics import OPERATIONS_OF_GROUPS
from headworks.streams.protocol.transactions import TxnOffsetCommit

METADATA_BYTES_MAX = 4096
RETENTION_MS = 7 * 24 * 3600 * 1000  # of an unused group without offsets, or beyond `GROUPS_MAX`
OFFSETS_RETENTION_MS = 400 * 24 * 3600 * 1000  # covers a yearly job
GROUPS_MAX = 10_000
STARTUP_GRACE_MS = 3600 * 1000  # consumers could not commit while the broker was down
Unstable = Callable[[str, str, int], bool]
Positions = dict[tuple[str, int], CommittedOffset]


class GroupCoordinator:
    """Coordinates all consumer groups.

    `unstable(group, topic, partition)` reports whether an open transaction is about to change that offset.
    `when_synced(group, on_done)` calls `on_done` once no restart can replay a transaction and so overwrite an offset.
    """

    def __init__(self, log: Log, loop: EventLoop) -> None:
        self._log, self._loop = log, loop
        self.unstable: Unstable = lambda _group, _topic, _partition: False
        self.when_synced: Callable[[str, Callable[[], None]], None] = lambda _group, on_done: on_done()
        self.is_declared: Callable[[str], bool] = lambda _group: False  # see `streams/declared_readers.py`
        self.is_stage: Callable[[str], bool] = lambda _group: False
        self.on_join: Callable[[str], None] = lambda _group: None
        self._groups: dict[str, ConsumerGroup] = {}
        self._positions: dict[str, Positions] = {}
        self._pending_offsets: dict[int, list[CommittedOffset]] = {}  # written but not yet durable; one group per list
        self._connections: dict[Connection, set[str]] = {}  # the groups joined over each connection
        self._timers: dict[str, tuple[int, Timer]] = {}
        self._damaged: set[tuple[str, str, int]] = set()  # corrupt offsets, as (group, topic, partition)
        self._loaded = False
        self._expiry_starts_ms = loop.now_ms() + STARTUP_GRACE_MS

    # --- persistence --------------------------------------------------------------------------------------------------

    def load(self) -> None:
        """Load the stored groups and offsets, unless already loaded."""
        if self._loaded:
            return
        if OFFSETS_TOPIC not in self._log.topics:
            self._log.create(OFFSETS_TOPIC, configs=OFFSETS_CONFIGS, internal=True, now_ms=self._loop.wall_ms())
        for number in range(self._log.topic(OFFSETS_TOPIC).partitions):
            partition = self._log.partition(OFFSETS_TOPIC, number)
            assert isinstance(partition, Partition)
            for record in read_with_damage(partition.segments, partition.damage):
                if isinstance(record, bytes):
                    self._damaged.update(key for key in keys_in(record) if not self.check(*key[1:], None))
                else:
                    self._replay_record(record)
        self._loaded = True
        for group in self._groups.values():
            self._arm(group)

    def _replay_record(self, record: Record) -> None:
        assert record.key is not None
        name = stored_records.group_name(record.key)
        if name is not None:
            self._groups.pop(name, None)
            if record.value is not None:
                now_ms, wall_ms = self._loop.now_ms(), self._loop.wall_ms()
                self._groups[name] = stored_records.read_group(name, record.value, now_ms, wall_ms)
            return
        position = read_committed_offset(record.key, record.value or value_of(CommittedOffset("", "", 0, 0)))
        if position is None:
            return
        key = position.topic, position.partition
        self._damaged.discard((position.group, *key))
        if record.value is None:
            self._positions.get(position.group, {}).pop(key, None)
        else:
            self._positions.setdefault(position.group, {})[key] = position

    def _write(
        self, group: str, records: list[tuple[bytes, bytes | None]], on_done: Callable[[], None] | None
    ) -> Partition:
        """Append to the group's partition, and call `on_done` once durable. Without `on_done`, nothing is synced."""
        now_ms, count = self._loop.wall_ms(), self._log.topic(OFFSETS_TOPIC).partitions
        partition = self._log.partition(OFFSETS_TOPIC, group_partition(group, count))
        assert isinstance(partition, Partition)
        batch = [Record(key, value, (), now_ms) for key, value in records]
        written = partition.write(batch, now_ms=now_ms, coordinator=True, sync=on_done is not None)
        if on_done is not None:
            partition.when(written.last_offset + 1, lambda: self.when_synced(group, on_done))
        return partition

    def _group(self, name: str) -> ConsumerGroup:
        """Return the group, or a new empty one that is not registered yet."""
        self.load()
        return self._groups.get(name) or ConsumerGroup(name, empty_since_ms=self._loop.now_ms())

    # --- members ----------------------------------------------------------------------------------------------------

    @handles(JoinGroup)
    def join_group(self, pending: PendingRequest) -> JoinGroup.Response | None:
        request: JoinGroup.Request = pending.request
        if not request.group:
            return JoinGroup.Response(error=error_codes.INVALID_GROUP, member=request.member)
        caller = JoiningClient(
            client=pending.client,
            host=f"/{pending.connection.host}",
            new_id=f"{request.instance or pending.client}-{uuid.uuid4()}",
            connection=pending.connection,
            asks_twice=pending.version >= 4,
            may_skip=pending.version >= 9,
        )
        group = self._group(request.group)
        group.join(request, caller, pending, self._loop.now_ms())
        if group.members or group.expected:
            self._groups[group.name] = group
            self._watch(pending.connection, group.name)
            self.on_join(group.name)
        self._persist_and_respond(group)
        return None

    def _watch(self, connection: Connection, group: str) -> None:
        """Notify the group when this connection closes."""
        if connection not in self._connections:
            self._connections[connection] = set()
            # Deferred, since it may close in the middle of a group operation. Broker shutdown leaves groups unchanged.
            connection.on_close(lambda ended: self._loop.soon(lambda: self._disconnected(ended)))
        self._connections[connection].add(group)

    def _disconnected(self, connection: Connection) -> None:
        for name in self._connections.pop(connection, ()):
            group = self._groups.get(name)
            if group is not None:
                group.disconnected(connection, self._loop.now_ms())
                self._persist_and_respond(group)

    @handles(ConsumerGroupHeartbeat)
    def consumer_group_heartbeat(self, _: PendingRequest) -> ConsumerGroupHeartbeat.Response:
        return ConsumerGroupHeartbeat.Response(
            error=error_codes.UNSUPPORTED_VERSION,
            message="cannot use the new consumer group protocol with this broker: set group.protocol to classic",
        )

    @handles(SyncGroup)
    def sync_group(self, pending: PendingRequest) -> SyncGroup.Response | None:
        request: SyncGroup.Request = pending.request
        group = self._group(request.group)
        group.sync(request, pending, self._loop.now_ms())
        self._persist_and_respond(group)
        return None

    @handles(Heartbeat)
    def heartbeat(self, pending: PendingRequest) -> Heartbeat.Response:
        request: Heartbeat.Request = pending.request
        group = self._group(request.group)
        error = group.heartbeat(request.member, request.instance, request.generation, self._loop.now_ms())
        return Heartbeat.Response(error=error)

    @handles(LeaveGroup)
    def leave_group(self, pending: PendingRequest) -> LeaveGroup.Response:
        request: LeaveGroup.Request = pending.request
        group = self._group(request.group)
        leaving = request.members if pending.version >= 3 else [LeaveGroup.Request.Member(member=request.member)]
        left = [
            LeaveGroup.Response.Member(
                member=member.member, instance=member.instance, error=group.leave(member, self._loop.now_ms())
            )
            for member in leaving
        ]
        self._persist_and_respond(group)
        if pending.version < 3:
            return LeaveGroup.Response(error=left[0].error)
        return LeaveGroup.Response(members=left)

    def _persist_and_respond(self, group: ConsumerGroup) -> None:
        """Send a group's pending responses, after persisting the group if it has changed."""
        responses = group.take_responses()

        def send() -> None:
            for pending, response in responses:
                pending.answer(response)

        if group.changed:
            group.changed = False
            value = stored_records.group_value(group, self._loop.wall_ms())
            try:
                self._write(group.name, [(stored_records.group_key(group.name), value)], send)
            except Error:  # disk full: the group keeps working, but a restart restores an older state
                send()
        else:
            send()
        self._arm(group)

    def _arm(self, group: ConsumerGroup) -> None:
        """Schedule the group's next tick. A timer that fires early is harmless."""
        due_ms = group.due_ms()
        set_ms, timer = self._timers.get(group.name, (None, None))
        if due_ms is None or (set_ms is not None and set_ms <= due_ms):
            return
        if timer:
            timer.cancel()
        self._timers[group.name] = due_ms, self._loop.at(due_ms, lambda: self._on_timer(group.name))

    def _on_timer(self, name: str) -> None:
        self._timers.pop(name, None)
        group = self._groups.get(name)  # may have been replaced since the timer was set
        if group is not None:
            group.tick(self._loop.now_ms())
            self._persist_and_respond(group)

    # --- offsets ------------------------------------------------------------------------------------------------------

    @handles(OffsetCommit)
    def offset_commit(self, pending: PendingRequest) -> OffsetCommit.Response | None:
        request: OffsetCommit.Request = pending.request
        group = self._group(request.group)
        error = group.may_commit(request.member, request.instance, request.generation, self._loop.now_ms())
        positions: list[CommittedOffset] = []
        response = OffsetCommit.Response(topics=[])
        for topic in request.topics:
            result = TopicResult(name=topic.name, partitions=[])
            response.topics.append(result)
            for requested in topic.partitions:
                partition_error = error or self.check(topic.name, requested.number, requested.metadata)
                result.partitions.append(PartitionResult(number=requested.number, error=partition_error))
                if not partition_error:
                    positions.append(self.position(request.group, topic.name, requested))
        try:
            self.apply(positions, lambda: pending.answer(response))
        except Error as failure:
            for result in response.topics:
                for partition in result.partitions:
                    partition.error = partition.error or code_of(failure)
            return response
        return None

    def may_commit(self, request: TxnOffsetCommit.Request) -> int:
        """Validate the sender's group membership, if the request claims one. Returns an error code."""
        if request.generation < 0 and not request.member:
            return error_codes.NONE
        group = self._group(request.group)
        return group.may_commit(request.member, request.instance, request.generation, self._loop.now_ms())

    def position(self, group: str, topic: str, request: Any) -> CommittedOffset:
        """Build the committed offset for one partition of a request."""
        now_ms = self._loop.wall_ms()
        return CommittedOffset(
            group, topic, request.number, request.offset, request.metadata or "", now_ms, request.leader_epoch
        )

    def check(self, topic: str, number: int, metadata: str | None) -> int:
        """Validate an offset commit for a partition. Returns an error code."""
        if not self._log.may_use(topic):
            return error_codes.TOPIC_AUTHORIZATION_FAILED
        if topic not in self._log.topics or not 0 <= number < self._log.topic(topic).partitions:
            return error_codes.UNKNOWN_TOPIC
        return (
            error_codes.METADATA_TOO_LARGE if len((metadata or "").encode()) > METADATA_BYTES_MAX else error_codes.NONE
        )

    def apply(self, positions: Iterable[CommittedOffset], on_done: Callable[[], None]) -> None:
        """Write the offsets of one group, and call `on_done` once they have taken effect."""
        batch = list(positions)

        def done() -> None:
            del self._pending_offsets[id(batch)]
            for position in batch:
                self._damaged.discard(position[:3])
                self._positions.setdefault(position.group, {})[position.topic, position.partition] = position
            on_done()

        if not batch:
            on_done()
            return
        self.load()
        self._pending_offsets[id(batch)] = batch
        try:
            self._write(batch[0].group, [(key_of(*position[:3]), value_of(position)) for position in batch], done)
        except Error:
            del self._pending_offsets[id(batch)]
            raise

    def apply_decided(self, positions: list[CommittedOffset]) -> Partition:
        """Apply one group's offsets at once, since recovery would replay them. Returns the partition written to."""
        self.load()
        group, keys = positions[0].group, {position[:3] for position in positions}
        self._positions.setdefault(group, {}).update(
            {(position.topic, position.partition): position for position in positions}
        )
        self._damaged -= keys
        for earlier in self._pending_offsets.values():
            earlier[:] = [position for position in earlier if position[:3] not in keys]
        return self._write(group, [(key_of(*position[:3]), value_of(position)) for position in positions], None)

    @handles(OffsetFetch)
    def offset_fetch(self, pending: PendingRequest) -> OffsetFetch.Response:
        request: OffsetFetch.Request = pending.request
        self.load()
        if pending.version >= 8:
            return OffsetFetch.Response(groups=[self._positions_of(group, request.stable) for group in request.groups])
        result = self._positions_of(
            OffsetFetch.Request.Group(group=request.group, topics=request.topics), request.stable
        )
        return OffsetFetch.Response(topics=result.topics, error=result.error)

    def _positions_of(self, request: OffsetFetch.Request.Group, stable: bool) -> OffsetFetch.Response.Group:
        known: Mapping[tuple[str, int], CommittedOffset] = self._positions.get(request.group, {})
        if request.topics is None:
            by_topic: dict[str, list[int]] = {}
            for topic, number in sorted({*known, *(key[1:] for key in self._damaged if key[0] == request.group)}):
                by_topic.setdefault(topic, []).append(number)
        else:
            by_topic = {requested.name: requested.partitions for requested in request.topics}
        topics = []
        for name, numbers in by_topic.items():
            partitions = []
            for number in numbers:
                result = OffsetFetch.Response.Group.Topic.Partition(number=number)
                position = known.get((name, number))
                if stable and self.unstable(request.group, name, number):
                    result.error = error_codes.UNSTABLE_OFFSETS
                elif (request.group, name, number) in self._damaged:
                    result.error = error_codes.CORRUPT_MESSAGE
                elif position:
                    result.offset, result.metadata = position.offset, position.metadata
                    result.leader_epoch = position.leader_epoch
                partitions.append(result)
            topics.append(OffsetFetch.Response.Group.Topic(name=name, partitions=partitions))
        return OffsetFetch.Response.Group(group=request.group, topics=topics)

    def positions_of(self, group: str) -> Mapping[tuple[str, int], CommittedOffset]:
        """The committed offsets of a group, by topic and partition."""
        if not self._loaded and OFFSETS_TOPIC in self._log.topics:
            self.load()
        return self._positions.get(group, {})

    def positions_in(self, topic: str, number: int) -> list[CommittedOffset]:
        """The committed offsets of all groups in a partition. A corrupt one counts as 0."""
        if not self._loaded and OFFSETS_TOPIC in self._log.topics:
            self.load()
        topic_partition = topic, number
        corrupt = [CommittedOffset(*key, 0) for key in self._damaged if key[1:] == topic_partition]
        return [*(known[topic_partition] for known in self._positions.values() if topic_partition in known), *corrupt]

    def has_members(self, name: str) -> bool:
        """Whether a consumer is in the group now."""
        return name in self._groups and bool(self._groups[name].members)

    def exported_topics(self) -> set[str]:
        """The topics that stages read for targets outside this broker."""
        if OFFSETS_TOPIC in self._log.topics:
            self.load()
        targets = {group: target_of_group(group) for group in self._positions}
        exporting = [group for group, target in targets.items() if target and target not in self._log.topics]
        return {topic for group in exporting for topic, _ in self._positions[group]}

    def forget_topic(self, topic: str) -> None:
        """Delete the offsets of a deleted topic, which would be wrong for a new topic of the same name."""
        self.load()
        for group in {*self._positions, *(offsets[0].group for offsets in self._pending_offsets.values() if offsets)}:
            self._forget(group, lambda key: key[0] == topic)

    def _forget(self, group: str, matches: Callable[[tuple[str, int]], bool]) -> None:
        """Delete matching offsets, including unsynced ones, which would otherwise take effect when synced."""
        known = self._positions.get(group, {})
        unsynced = [batch for batch in self._pending_offsets.values() if batch and batch[0].group == group]
        written = {(position.topic, position.partition) for positions in unsynced for position in positions}
        keys = [key for key in sorted({*known, *written}) if matches(key)]
        if keys:
            self._write(group, [(key_of(group, *key), None) for key in keys], lambda: None)
            for key in keys:
                known.pop(key, None)
            for positions in unsynced:
                positions[:] = [position for position in positions if (position.topic, position.partition) not in keys]

    # --- group administration -----------------------------------------------------------------------------------------

    def _names(self) -> list[str]:
        self.load()
        known = {name for name, positions in self._positions.items() if positions}
        return sorted({*known, *self._groups, *(key[0] for key in self._damaged)})

    @handles(ListGroups)
    def list_groups(self, pending: PendingRequest) -> ListGroups.Response:
        request: ListGroups.Request = pending.request
        states = {state.lower() for state in request.states}
        groups, topics = [], set(request.topics)
        for name in self._names():
            if topics and topics.isdisjoint(topic for topic, _ in self._positions.get(name, ())):
                continue
            group = self._groups.get(name) or ConsumerGroup(name)
            matches = not states or group.state.value.lower() in states
            if matches and (not request.types or "classic" in {kind.lower() for kind in request.types}):
                protocol_type = group.protocol_type or ""
                groups.append(
                    ListGroups.Response.Group(group=name, protocol_type=protocol_type, state=group.state.value)
                )
        return ListGroups.Response(groups=groups)

    @handles(DescribeGroups)
    def describe_groups(self, pending: PendingRequest) -> DescribeGroups.Response:
        request: DescribeGroups.Request = pending.request
        known = set(self._names())
        response = DescribeGroups.Response(
            groups=[
                describe_group(self._groups.get(name) or ConsumerGroup(name))
                if name in known
                else DescribeGroups.Response.Group(group=name, state=GroupState.DEAD.value)
                for name in request.groups
            ]
        )
        if request.operations:
            for group in response.groups:
                group.operations = OPERATIONS_OF_GROUPS
        return response

    @handles(DeleteGroups)
    def delete_groups(self, pending: PendingRequest) -> DeleteGroups.Response:
        request: DeleteGroups.Request = pending.request
        errors = [(name, self._refusal(name) or self._delete(name)) for name in request.groups]
        return DeleteGroups.Response(
            groups=[DeleteGroups.Response.Group(group=name, error=error) for name, error in errors]
        )

    def _refusal(self, name: str) -> int:
        """Protect a declared reader, which would mistake a missing offset for its first start."""
        is_needed = self.is_declared(name) and self.positions_of(name) and not self.has_members(name)
        return error_codes.GROUP_AUTHORIZATION_FAILED if is_needed else error_codes.NONE

    def _delete(self, name: str) -> int:
        if name not in self._names():
            return error_codes.GROUP_NOT_FOUND
        group = self._groups.get(name)
        try:
            error = group.delete() if group else error_codes.NONE
            if not error:
                self._groups.pop(name, None)
                self._forget(name, lambda _: True)
                self._positions.pop(name, None)
                self._damaged = {key for key in self._damaged if key[0] != name}
                self._write(name, [(stored_records.group_key(name), None)], lambda: None)
        except Error as failure:
            return code_of(failure)
        return error

    @handles(OffsetDelete)
    def offset_delete(self, pending: PendingRequest) -> OffsetDelete.Response:
        request: OffsetDelete.Request = pending.request
        if request.group not in self._names():
            return OffsetDelete.Response(error=error_codes.GROUP_NOT_FOUND)
        if self.is_stage(request.group):
            return OffsetDelete.Response(error=error_codes.GROUP_AUTHORIZATION_FAILED)
        subscribed = self._group(request.group).topics()
        response = OffsetDelete.Response(topics=[])
        keys = []
        for topic in request.topics:
            error = error_codes.GROUP_SUBSCRIBED if topic.name in subscribed else error_codes.NONE
            numbers = [partition.number for partition in topic.partitions]
            results = [PartitionResult(number=number, error=error) for number in numbers]
            response.topics.append(TopicResult(name=topic.name, partitions=results))
            if not error:
                keys += [(topic.name, number) for number in numbers]
        self._forget(request.group, lambda key: key in keys)
        return response

    def expire(self) -> None:
        """Delete long-unused groups, except those of declared readers and stages."""
        if not self._loaded or self._loop.now_ms() < self._expiry_starts_ms:
            return
        now, names = timeline_of(self._log.home).now(), self._names()
        unused: list[tuple[float, str]] = []
        for name in set(names) - {key[0] for key in self._damaged}:
            group, positions = self._groups.get(name), self._positions.get(name, {}).values()
            idle_ms = [now.age_s(position.committed_ms / 1000) * 1000 for position in positions]
            if group is not None:
                idle_ms.append(0 if group.members else self._loop.now_ms() - group.empty_since_ms)
            if min(idle_ms) >= RETENTION_MS and not any(is_position(name, position.metadata) for position in positions):
                unused.append((min(idle_ms), name))
        excess = len(names) - GROUPS_MAX
        for unused_ms, name in sorted(unused, reverse=True):
            positions = self._positions.get(name, {}).values()
            is_due = excess > 0 or (
                unused_ms >= OFFSETS_RETENTION_MS and not any(map(self._would_redeliver, positions))
            )
            if not positions or (is_due and not self.is_declared(name)):
                self._delete(name)
                excess -= 1

    def _would_redeliver(self, position: CommittedOffset) -> bool:
        """Whether a topic still has records that the group has read."""
        try:
            return self._log.partition(position.topic, position.partition).log_start < position.offset
        except Error:
            return position.topic in self._log.topics
