"""Consumer group members without a broker: client behaviour as plain calls, on a fake clock."""

from typing import Any

from headworks.streams.broker.coordinator.group import ConsumerGroup, JoiningClient
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.groups import JoinGroup, LeaveGroup, SyncGroup

SESSION_MS, REBALANCE_MS = 10_000, 30_000


class Play:
    """A group and its clock. Each request gets a ticket number, which indexes its response in `answers`."""

    def __init__(self, settle_ms: int = 0) -> None:
        self.group = ConsumerGroup("g", settle_ms=settle_ms)
        self.now_ms = 1_000_000
        self.answers: dict[int, Any] = {}
        self.tickets = self.ids = 0

    def _ticket(self) -> int:
        self.tickets += 1
        return self.tickets

    def collect(self) -> None:
        """Collect the responses, one per ticket."""
        for ticket, response in self.group.take_responses():
            assert ticket not in self.answers, "a second answer"
            self.answers[ticket] = response

    def join(
        self,
        member: str = "",
        *,
        instance: str | None = None,
        protocols: tuple[str, ...] = ("range",),
        metadata: bytes = b"",
        twice: bool = False,
        **caller: Any,
    ) -> int:
        """Send a join request, by default on a new connection, and return its ticket."""
        ticket, self.ids = self._ticket(), self.ids + 1
        asked = JoinGroup.Request(
            group="g",
            session_timeout_ms=SESSION_MS,
            rebalance_timeout_ms=REBALANCE_MS,
            member=member,
            instance=instance,
            protocol_type="consumer",
            protocols=[JoinGroup.Request.Protocol(name=name, metadata=metadata) for name in protocols],
        )
        caller.setdefault("connection", object())
        client = JoiningClient("client", "/host", f"m{self.ids}", asks_twice=twice, **caller)
        self.group.join(asked, client, ticket, self.now_ms)
        self.collect()
        return ticket

    def sync(self, joined: JoinGroup.Response, shares: dict[str, bytes] | None = None, **more: Any) -> int:
        """Send a sync request and return its ticket. The leader passes all assignments."""
        ticket = self._ticket()
        asked = SyncGroup.Request(
            group="g",
            generation=joined.generation,
            member=joined.member,
            assignments=[
                SyncGroup.Request.Assignment(member=member_id, assignment=share)
                for member_id, share in (shares or {}).items()
            ],
            **more,
        )
        self.group.sync(asked, ticket, self.now_ms)
        self.collect()
        return ticket

    def leave(self, member: str = "", instance: str | None = None) -> int:
        error = self.group.leave(LeaveGroup.Request.Member(member=member, instance=instance), self.now_ms)
        self.collect()
        return error

    def disconnect(self, connection: object) -> None:
        self.group.disconnected(connection, self.now_ms)
        self.collect()

    def beat(self, joined: JoinGroup.Response) -> int:
        return self.group.heartbeat(joined.member, None, joined.generation, self.now_ms)

    def wait(self, ms: int) -> None:
        """Advance the clock, calling `tick` at the group's deadlines."""
        end_ms = self.now_ms + ms
        while (due_ms := self.group.due_ms()) is not None and due_ms <= end_ms:
            before = self.now_ms, self.group.due_ms()
            self.now_ms = max(self.now_ms, due_ms)
            self.group.tick(self.now_ms)
            self.collect()
            following = self.group.due_ms()
            assert following is None or following > self.now_ms, f"it would ring for ever: {before}"
        self.now_ms = end_ms

    def stable(self, *names: str | None) -> list[JoinGroup.Response]:
        """A stable group of static members (None: dynamic), each with its number as its assignment."""
        self.group.settle_ms, settle_ms = 1, self.group.settle_ms
        tickets = [self.join(instance=name) for name in names]
        self.wait(1)
        self.group.settle_ms = settle_ms
        joined = [self.answers[ticket] for ticket in tickets]
        assert all(response.error == error_codes.NONE for response in joined), joined
        leader = next(response for response in joined if response.leader == response.member)
        for response in joined:
            if response is not leader:
                self.sync(response)
        self.sync(leader, {response.member: b"%d" % number for number, response in enumerate(joined)})
        return joined
