"""The consumer group state machine of Kafka's classic protocol. Pure.

When a member joins, leaves or changes its subscription, all members must rejoin (PREPARING). Once all have joined or
the rebalance times out, each gets a response, and the leader gets the member list (COMPLETING). The leader then assigns
the partitions (STABLE). A member that sends no heartbeat within its session timeout is removed.

Time is an argument. A request that may have to wait passes an opaque *ticket*, and `take_responses` returns the
responses by ticket. If `changed` is set, the group must be persisted before they are sent. Call `tick` at `due_ms`.

A rebalance does not wait for a member that disconnected while joining, though it may rejoin until the others have. Nor
does it wait for a member id that its client has lost or replaced.

A *static* member has an instance id, and can rejoin within its session timeout without causing a rebalance.

States: `group_state.py`. Called by `broker/group_coordinator.py`.
"""

from collections.abc import Iterable
from typing import Any, NamedTuple

from msgspec import Struct, field

from headworks.errors import Refused
from headworks.streams.broker.coordinator.group_state import GroupEvent, GroupState, next_state
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.fields import Message, decode, int16, many, text
from headworks.streams.protocol.groups import JoinGroup, LeaveGroup, SyncGroup

SESSION_MS_MIN, SESSION_MS_MAX = 100, 30 * 60 * 1000
SETTLE_MS = 100  # a new group waits this long for more members, to rebalance only once
MEMBERS_MAX = 5000
RETURN_MS = 3000  # time for a disconnected member to fetch its assignment over a new connection


class _Subscription(Message):
    """The common prefix of consumer metadata. The rest is opaque to the broker."""

    version: int = int16()
    topics: list[str] = many(text())


def _subscribed(metadata: bytes) -> list[str]:
    try:
        subscription: _Subscription = decode(_Subscription, metadata, 0, 0, flexible=False)
    except Refused:  # a client with a custom metadata format
        return []
    return subscription.topics


class JoiningClient(NamedTuple):
    """A joining client.

    `new_id` becomes its member id if it has none. `asks_twice` means that it supports MEMBER_ID_REQUIRED.
    """

    client: str
    host: str
    new_id: str
    connection: Any
    asks_twice: bool = True
    may_skip: bool = True  # supports `skip_assignment`


class GroupMember(Struct):
    """A group member. `joining` and `syncing` are the tickets of its pending requests."""

    id: str
    instance: str | None
    client: str
    host: str
    session_ms: int
    rebalance_ms: int
    protocols: list[tuple[str, bytes]]
    deadline_ms: int
    assignment: bytes = b""
    joining: Any = None
    syncing: Any = None
    synced: bool = False
    connection: Any = None  # of its latest join
    gone: bool = False  # that connection closed during the join

    def metadata(self, protocol: str | None) -> bytes:
        return dict(self.protocols).get(protocol or "", b"")


class ConsumerGroup(Struct):
    """A consumer group. Methods return Kafka error codes, with 0 for success."""

    name: str
    settle_ms: int = SETTLE_MS
    state: GroupState = GroupState.EMPTY
    generation: int = 0
    protocol_type: str | None = None
    protocol: str | None = None
    leader: str = ""
    members: dict[str, GroupMember] = field(default_factory=dict)
    instances: dict[str, str] = field(default_factory=dict)  # -> member id
    expected: dict[str, int] = field(default_factory=dict)  # ids issued with MEMBER_ID_REQUIRED -> expiry time
    awaited: dict[str, Any] = field(default_factory=dict)  # ids in `expected` that block a rebalance -> connection
    changed: bool = False
    empty_since_ms: int = 0
    _answers: list[tuple[Any, Any]] = field(default_factory=list)
    _gather_from_ms: int = 0  # a new group waits for more members until then; reset to 0 afterwards
    _gather_until_ms: int = 0

    def take_responses(self) -> list[tuple[Any, Any]]:
        """(ticket, response) for all requests that can be answered now."""
        responses, self._answers = self._answers, []
        return responses

    def _transition(self, event: GroupEvent) -> None:
        self.state = next_state(self.state, event)

    # --- joining ----------------------------------------------------------------------------------------------------

    def join(self, request: JoinGroup.Request, caller: JoiningClient, ticket: Any, now_ms: int) -> None:
        """Handle a JoinGroup request from a new or existing member."""
        error, member_id = self._may_join(request), request.member
        if not error and not member_id and request.instance in self.instances:
            self._rejoin_static(request, caller, ticket, now_ms)
            return
        if not error and not member_id and caller.asks_twice and request.instance is None:
            error, member_id = error_codes.MEMBER_ID_REQUIRED, caller.new_id
            self._discard_pending_ids(caller.connection)
            self.expected[member_id], self.awaited[member_id] = now_ms + request.session_timeout_ms, caller.connection
        if error:
            self._answers.append((ticket, JoinGroup.Response(error=error, member=member_id)))
            return
        member = self.members.get(member_id)
        if member is None:
            self._discard_expected(member_id)
            self._add(request, caller, ticket, now_ms)
            return
        member.connection, member.gone = caller.connection, False
        if self._needs_rebalance(member, request):
            self._update(member, request)
            self._wait(member, ticket)
            self._rebalance(now_ms)
        else:
            member.deadline_ms = now_ms + member.session_ms
            self._answers.append((ticket, self._joined(member, leads=member.id == self.leader)))

    def _discard_expected(self, member_id: str) -> bool:
        self.awaited.pop(member_id, None)
        return self.expected.pop(member_id, None) is not None

    def _discard_pending_ids(self, connection: Any) -> None:
        """Stop waiting for the ids issued to a client that has disconnected or requested another."""
        self.awaited = {
            member_id: issued_on for member_id, issued_on in self.awaited.items() if issued_on is not connection
        }

    def disconnected(self, connection: Any, now_ms: int) -> None:
        """Stop waiting for the members and ids of a closed connection."""
        self._discard_pending_ids(connection)
        for member in self.members.values():
            if member.connection is not connection:
                continue
            member.connection = None
            if member.joining is not None:
                member.joining, member.gone, member.deadline_ms = None, True, now_ms + member.session_ms
            elif self.state is GroupState.COMPLETING and not member.synced:
                member.deadline_ms = min(member.deadline_ms, now_ms + RETURN_MS)
        self._try_complete_join(now_ms)

    def _may_join(self, request: JoinGroup.Request) -> int:
        if not SESSION_MS_MIN <= request.session_timeout_ms <= SESSION_MS_MAX:
            return error_codes.INVALID_SESSION_TIMEOUT
        if not request.protocols or not request.protocol_type:
            return error_codes.INCONSISTENT_PROTOCOL
        own = {request.member, self.instances.get(request.instance or "")}
        others = [member for member in self.members.values() if member.id not in own]
        if others and request.protocol_type != self.protocol_type:
            return error_codes.INCONSISTENT_PROTOCOL
        if others and not {protocol.name for protocol in request.protocols} & self._supported_by_all(others):
            return error_codes.INCONSISTENT_PROTOCOL
        if request.member:
            error = self._validate_member(request.member, request.instance)
            return (
                error_codes.NONE if error == error_codes.UNKNOWN_MEMBER and request.member in self.expected else error
            )
        return error_codes.GROUP_FULL if len(self.members) >= MEMBERS_MAX else error_codes.NONE

    def _validate_member(self, member_id: str, instance: str | None) -> int:
        """Return an error code unless a member has this id and instance."""
        if instance is not None:
            if instance not in self.instances:
                return error_codes.UNKNOWN_MEMBER
            if self.instances[instance] != member_id:
                return error_codes.FENCED_INSTANCE
        return error_codes.NONE if member_id in self.members else error_codes.UNKNOWN_MEMBER

    def _needs_rebalance(self, member: GroupMember, request: JoinGroup.Request) -> bool:
        """Whether this join triggers a rebalance, rather than repeating an earlier join."""
        same = member.protocols == [(protocol.name, protocol.metadata) for protocol in request.protocols]
        if self.state is GroupState.COMPLETING:
            return not same
        return self.state is not GroupState.STABLE or member.id == self.leader or not same

    def _add(self, request: JoinGroup.Request, caller: JoiningClient, ticket: Any, now_ms: int) -> None:
        member = GroupMember(
            request.member or caller.new_id,
            request.instance,
            caller.client,
            caller.host,
            0,
            0,
            [],
            now_ms,
            joining=ticket,
            connection=caller.connection,
        )
        self._update(member, request)
        member.deadline_ms = now_ms + member.session_ms
        self.members[member.id] = member
        self.protocol_type = request.protocol_type
        if member.instance is not None:
            self.instances[member.instance] = member.id
        self._rebalance(now_ms, new=True)

    @staticmethod
    def _update(member: GroupMember, request: JoinGroup.Request) -> None:
        member.protocols = [(protocol.name, protocol.metadata) for protocol in request.protocols]
        member.session_ms = request.session_timeout_ms
        member.rebalance_ms = request.rebalance_timeout_ms if request.rebalance_timeout_ms >= 0 else member.session_ms

    def _wait(self, member: GroupMember, ticket: Any) -> None:
        if member.joining is not None:  # a retry: the first request took too long
            self._answers.append((member.joining, self._join_error(member, error_codes.REBALANCE_IN_PROGRESS)))
        member.joining = ticket

    @staticmethod
    def _join_error(member: GroupMember, error: int) -> JoinGroup.Response:
        return JoinGroup.Response(error=error, member=member.id)

    def _rejoin_static(self, request: JoinGroup.Request, caller: JoiningClient, ticket: Any, now_ms: int) -> None:
        """Readmit a static member under a new id, fencing the old one."""
        assert request.instance is not None
        old_id = self.instances[request.instance]
        member = self.members.pop(old_id)
        self._fail_pending(member, error_codes.FENCED_INSTANCE)
        member.id, member.client, member.host = caller.new_id, caller.client, caller.host
        member.connection, member.gone = caller.connection, False
        self.members[member.id] = member
        self.instances[request.instance] = member.id
        was_leader, old_leader = self.leader == old_id, self.leader
        if was_leader:
            self.leader = member.id
        self._update(member, request)
        member.deadline_ms = now_ms + member.session_ms
        if self.state is not GroupState.STABLE or self._select_protocol() != self.protocol:
            self._wait(member, ticket)
            self._rebalance(now_ms)
            return
        self.changed = True
        response = self._joined(member, leads=was_leader and caller.may_skip)
        response.skip_assignment = was_leader and caller.may_skip
        if was_leader and not caller.may_skip:
            response.leader = old_leader  # so that it does not recompute the unchanged assignment
        self._answers.append((ticket, response))

    def _fail_pending(self, member: GroupMember, error: int) -> None:
        """Fail the pending requests of a removed or fenced member."""
        if member.joining is not None:
            self._answers.append((member.joining, self._join_error(member, error)))
        if member.syncing is not None:
            self._answers.append((member.syncing, SyncGroup.Response(error=error)))
        member.joining = member.syncing = None

    # --- rebalancing --------------------------------------------------------------------------------------------------

    def _rebalance(self, now_ms: int, *, new: bool = False) -> None:
        """Start or continue a rebalance, in which all members must rejoin."""
        if self.state is GroupState.COMPLETING:
            for member in self.members.values():
                if member.syncing is not None:
                    self._answers.append((member.syncing, SyncGroup.Response(error=error_codes.REBALANCE_IN_PROGRESS)))
                    member.syncing, member.deadline_ms = None, now_ms + member.session_ms
        if self.state is not GroupState.PREPARING:
            timeout_ms = max(member.rebalance_ms for member in self.members.values())
            self._gather_until_ms = now_ms + timeout_ms
            self._gather_from_ms = now_ms + self.settle_ms if self.state is GroupState.EMPTY else 0
        elif new and now_ms < self._gather_from_ms:
            self._gather_from_ms = min(now_ms + self.settle_ms, self._gather_until_ms)
        self._transition(GroupEvent.CHANGED)
        self._try_complete_join(now_ms)

    def _try_complete_join(self, now_ms: int) -> None:
        """Start the next generation once all members have joined or the rebalance has timed out."""
        if self.state is not GroupState.PREPARING or now_ms < self._gather_from_ms:
            return
        self._gather_from_ms = 0
        complete = not self.awaited and all(
            member.joining is not None or member.gone for member in self.members.values()
        )
        if not complete and now_ms < self._gather_until_ms:
            return
        for member in list(self.members.values()):
            if member.joining is None and member.instance is None:
                self._drop(member, error_codes.UNKNOWN_MEMBER)
        if not self.members:
            self._become_empty(now_ms)
            return
        joined = [member for member in self.members.values() if member.joining is not None]
        if not joined:  # only absent static members: wait until one joins or their sessions expire
            self._gather_until_ms = now_ms + max(member.rebalance_ms for member in self.members.values())
            return
        if self.leader not in self.members or self.members[self.leader].joining is None:
            self.leader = joined[0].id
        self._begin(joined, now_ms)

    def _begin(self, joined: list[GroupMember], now_ms: int) -> None:
        self.generation += 1
        self.protocol = self._select_protocol()
        self._transition(GroupEvent.GATHERED)
        self._gather_until_ms = now_ms + max(member.rebalance_ms for member in self.members.values())
        for member in self.members.values():
            member.synced = False
        for member in joined:
            self._answers.append((member.joining, self._joined(member, leads=member.id == self.leader)))
            member.joining = None
            member.deadline_ms = now_ms + member.session_ms

    def _supported_by_all(self, members: Iterable[GroupMember]) -> set[str]:
        """The protocols that all these members support."""
        return set.intersection(*({name for name, _ in member.protocols} for member in members))

    def _select_protocol(self) -> str:
        """Among the protocols that all members support, choose the one that most prefer."""
        common = self._supported_by_all(self.members.values())
        votes = dict.fromkeys((name for name, _ in next(iter(self.members.values())).protocols if name in common), 0)
        for member in self.members.values():
            votes[next(name for name, _ in member.protocols if name in common)] += 1
        return max(votes, key=votes.__getitem__)

    def _joined(self, member: GroupMember, *, leads: bool) -> JoinGroup.Response:
        all_members = [
            JoinGroup.Response.Member(member=peer.id, instance=peer.instance, metadata=peer.metadata(self.protocol))
            for peer in (self.members.values() if leads else ())
        ]
        return JoinGroup.Response(
            generation=self.generation,
            protocol_type=self.protocol_type,
            protocol=self.protocol or "",
            leader=self.leader,
            member=member.id,
            members=all_members,
        )

    # --- assignments --------------------------------------------------------------------------------------------------

    def sync(self, request: SyncGroup.Request, ticket: Any, now_ms: int) -> None:
        """Handle a SyncGroup request. The leader's request carries all assignments."""
        error = self._may_sync(request)
        if error:
            self._answers.append((ticket, SyncGroup.Response(error=error)))
            return
        member = self.members[request.member]
        member.deadline_ms = now_ms + member.session_ms
        member.synced = True
        if self.state is GroupState.STABLE:
            self._answers.append((ticket, self._sync_response(member)))
            return
        if member.syncing is not None:
            self._answers.append((member.syncing, SyncGroup.Response(error=error_codes.REBALANCE_IN_PROGRESS)))
        member.syncing = ticket
        if member.id == self.leader:
            self._assign({entry.member: entry.assignment for entry in request.assignments}, now_ms)

    def _may_sync(self, request: SyncGroup.Request) -> int:
        error = self._validate_member(request.member, request.instance)
        if error:
            return error
        if request.generation != self.generation:
            return error_codes.ILLEGAL_GENERATION
        if request.protocol_type not in {None, self.protocol_type} or request.protocol not in {None, self.protocol}:
            return error_codes.INCONSISTENT_PROTOCOL
        return error_codes.REBALANCE_IN_PROGRESS if self.state is GroupState.PREPARING else error_codes.NONE

    def _assign(self, assignments: dict[str, bytes], now_ms: int) -> None:
        self._transition(GroupEvent.ASSIGNED)
        self.changed = True
        for member in self.members.values():
            member.assignment = assignments.get(member.id, b"")
            if member.syncing is not None:
                self._answers.append((member.syncing, self._sync_response(member)))
                member.syncing = None
                member.deadline_ms = now_ms + member.session_ms

    def _sync_response(self, member: GroupMember) -> SyncGroup.Response:
        return SyncGroup.Response(
            protocol_type=self.protocol_type, protocol=self.protocol, assignment=member.assignment
        )

    # --- membership ---------------------------------------------------------------------------------------------------

    def heartbeat(self, member_id: str, instance: str | None, generation: int, now_ms: int) -> int:
        """Extend a member's session, and report whether it must rejoin."""
        error = self._validate_member(member_id, instance)
        if error:
            return error
        if generation != self.generation:
            return error_codes.ILLEGAL_GENERATION
        member = self.members[member_id]
        member.deadline_ms = now_ms + member.session_ms
        return error_codes.REBALANCE_IN_PROGRESS if self.state is GroupState.PREPARING else error_codes.NONE

    def may_commit(self, member_id: str, instance: str | None, generation: int, now_ms: int) -> int:
        """Validate the sender of an offset commit. Generation -1 denotes a non-member."""
        if generation < 0 and not member_id and instance is None:
            return error_codes.NONE if not self.members else error_codes.UNKNOWN_MEMBER
        error = self._validate_member(member_id, instance)
        if error:
            return error
        if generation != self.generation:
            return error_codes.ILLEGAL_GENERATION
        if self.state is GroupState.COMPLETING:
            return error_codes.REBALANCE_IN_PROGRESS
        member = self.members[member_id]
        member.deadline_ms = now_ms + member.session_ms
        return error_codes.NONE

    def leave(self, leaving: LeaveGroup.Request.Member, now_ms: int) -> int:
        """Remove a member by its id, or a static member by its instance."""
        if not leaving.member and leaving.instance is not None:
            member_id = self.instances.get(leaving.instance, "")
        else:
            member_id = leaving.member
        if not self._discard_expected(member_id):
            error = self._validate_member(member_id, leaving.instance)
            if error:
                return error
            self._remove(self.members[member_id], now_ms)
        self._try_complete_join(now_ms)
        return error_codes.NONE

    def _remove(self, member: GroupMember, now_ms: int) -> None:
        self._drop(member, error_codes.UNKNOWN_MEMBER)
        if not self.members:
            self._become_empty(now_ms)
        elif self.state is GroupState.PREPARING:
            self._try_complete_join(now_ms)
        else:
            self._rebalance(now_ms)

    def _drop(self, member: GroupMember, error: int) -> None:
        self._fail_pending(member, error)
        del self.members[member.id]
        if member.instance is not None:
            self.instances.pop(member.instance, None)

    def _become_empty(self, now_ms: int) -> None:
        self._transition(GroupEvent.DESERTED)
        self.generation += 1
        self.leader, self.protocol, self.changed, self.empty_since_ms = "", None, True, now_ms

    def topics(self) -> set[str]:
        """The subscribed topics; empty if this is not a group of consumers."""
        if self.protocol_type != "consumer":
            return set()
        return {topic for member in self.members.values() for topic in _subscribed(member.metadata(self.protocol))}

    def delete(self) -> int:
        """Delete the group, unless it has members."""
        if self.members or self.expected:
            return error_codes.NON_EMPTY_GROUP
        self._transition(GroupEvent.DELETED)
        return error_codes.NONE

    # --- time -------------------------------------------------------------------------------------------------------

    def tick(self, now_ms: int) -> None:
        """Expire sessions, unused member ids and rebalance deadlines."""
        for member_id in [member_id for member_id, until in self.expected.items() if until <= now_ms]:
            self._discard_expected(member_id)
        late = self.state is GroupState.COMPLETING and now_ms >= self._gather_until_ms
        for member in list(self.members.values()):
            waits = member.joining is not None or member.syncing is not None
            if member.id in self.members and (
                (not waits and member.deadline_ms <= now_ms) or (late and not member.synced)
            ):
                self._remove(member, now_ms)
        self._try_complete_join(now_ms)

    def due_ms(self) -> int | None:
        """The time of the next `tick`, possibly in the past, or None if none is needed."""
        times = [*self.expected.values()]
        times += [member.deadline_ms for member in self.members.values() if member.joining is member.syncing is None]
        if self.state in {GroupState.PREPARING, GroupState.COMPLETING}:
            times.append(self._gather_until_ms)
        if self.state is GroupState.PREPARING and self._gather_from_ms:
            times.append(self._gather_from_ms)
        return min(times, default=None)
