"""Consumer groups and their offsets during deletions, tested through client requests."""

from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from headworks.streams.broker.group_coordinator import GroupCoordinator
from headworks.streams.broker.pending_request import handlers_of
from headworks.streams.broker.server.event_loop import EventLoop, Timer
from headworks.streams.log.consumer_offsets import CommittedOffset
from headworks.streams.log.log import Log
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.api import Api
from headworks.streams.protocol.groups import DeleteGroups, JoinGroup, LeaveGroup, OffsetFetch


class _Connection:
    host = "127.0.0.1"

    def on_close(self, call: Callable[[Any], None]) -> None:
        """The connection stays open."""


class _Client:
    """One connection to the coordinator."""

    def __init__(self, groups: GroupCoordinator) -> None:
        self._methods = handlers_of(groups)
        self._connection = _Connection()

    def ask(self, kind: type[Api], request: object) -> Any:
        """Return the response, which must be immediate."""
        answers = list[Any]()
        pending: Any = SimpleNamespace(
            request=request, version=5, client="c", connection=self._connection, answer=answers.append
        )
        response = self._methods[kind](pending)
        return answers[0] if response is None else response

    def offsets(self, group: str) -> dict[tuple[str, int], int]:
        response = self.ask(OffsetFetch, OffsetFetch.Request(group=group))
        return {
            (topic.name, partition.number): partition.offset
            for topic in response.topics
            for partition in topic.partitions
        }

    def join(self, session_ms: int, member: str = "") -> Any:
        return self.ask(JoinGroup, _join_request(session_ms, member))

    def join_later(self, answer: Callable[[Any], None]) -> None:
        """Join without requesting a member id first, as old clients do. The response arrives when the group starts."""
        pending: Any = SimpleNamespace(
            request=_join_request(30_000), version=3, client="c", connection=self._connection, answer=answer
        )
        self._methods[JoinGroup](pending)


def _join_request(session_ms: int, member: str = "") -> JoinGroup.Request:
    protocol = JoinGroup.Request.Protocol(name="range", metadata=b"")
    return JoinGroup.Request(
        group="g", session_timeout_ms=session_ms, member=member, protocol_type="consumer", protocols=[protocol]
    )


def test_an_in_flight_offset_commit_does_not_outlive_its_topic(tmp_path: Path) -> None:
    loop = EventLoop()
    messages: list[str] = []
    with Log.open(tmp_path) as log:
        groups = GroupCoordinator(log, loop)
        groups.apply(
            [CommittedOffset("g", "old", 0, 5), CommittedOffset("g", "kept", 0, 7)],
            lambda: messages.append("committed"),
        )
        groups.forget_topic("old")
        log.flush()
        assert messages == ["committed"]
        assert _Client(groups).offsets("g") == {("kept", 0): 7}
        assert _Client(GroupCoordinator(log, loop)).offsets("g") == {("kept", 0): 7}, "also after a restart"
    loop.close()


class _Clock(EventLoop):
    """An event loop whose timers the test fires."""

    def __init__(self) -> None:
        super().__init__()
        self.now = 0
        self.planned: list[tuple[int, Timer]] = []

    def now_ms(self) -> int:  # type: ignore[override]
        return self.now

    def at(self, due_ms: int, call: Callable[[], None]) -> Timer:
        self.planned.append((due_ms, Timer(call)))
        return self.planned[-1][1]

    def ring(self, now_ms: int) -> None:
        self.now = now_ms
        due = [timer.call for at, timer in self.planned if at <= now_ms]
        self.planned = [(at, timer) for at, timer in self.planned if at > now_ms]
        for call in filter(None, due):
            call()


def test_a_recreated_group_keeps_its_timer(tmp_path: Path) -> None:
    """An unused id stays valid until its session expires. The old group's timer fires first."""
    loop = _Clock()
    with Log.open(tmp_path) as log:
        client = _Client(GroupCoordinator(log, loop))
        first = client.join(session_ms=500)
        assert first.error == error_codes.MEMBER_ID_REQUIRED
        client.ask(LeaveGroup, LeaveGroup.Request(group="g", members=[LeaveGroup.Request.Member(member=first.member)]))
        (deleted,) = client.ask(DeleteGroups, DeleteGroups.Request(groups=["g"])).groups
        assert deleted.error == error_codes.NONE
        second = client.join(session_ms=1000)
        loop.ring(500)
        loop.ring(1000)
        assert client.join(1000, second.member).error == error_codes.UNKNOWN_MEMBER, "its time was over"
    loop.close()


class _RunningClock(_Clock):
    """Each reading takes a millisecond."""

    def now_ms(self) -> int:  # type: ignore[override]
        self.now += 1
        return self.now - 1


@pytest.mark.parametrize("late_ms", range(8))
def test_a_new_group_starts_if_its_delay_expires_between_two_clock_reads(tmp_path: Path, late_ms: int) -> None:
    """The second member extends the delay slightly beyond the first member's timer."""
    loop, answers = _RunningClock(), list[Any]()
    with Log.open(tmp_path) as log:
        groups = GroupCoordinator(log, loop)
        for _ in range(2):
            _Client(groups).join_later(answers.append)
        loop.ring(loop.planned[0][0] + late_ms)
        loop.ring(1000)
        assert [response.generation for response in answers] == [1, 1]
    loop.close()
