"""Consumer groups whose members randomly join, crash, rejoin and stall converge on one reader per partition.

Safety: each request gets one response, and no partition has two owners within a generation. Liveness: once the faults
stop, all live members are in one generation and every partition is assigned.
"""

import random
from typing import Any

import pytest

from headworks.streams.broker.coordinator.group import ConsumerGroup, GroupMember
from headworks.streams.broker.coordinator.group_state import GroupState
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.groups import SyncGroup
from support.broker_members import SESSION_MS, Play

PARTITIONS = 6


class Reader:
    """A conforming client: it joins, syncs, sends heartbeats and obeys the responses."""

    def __init__(self, play: Play, instance: str | None) -> None:
        self.play, self.instance, self.connection = play, instance, object()
        self.member, self.ticket = "", 0
        self.joined: Any = None
        self.share: bytes | None = None

    def join(self) -> None:
        self.joined = self.share = None
        self.ticket = self.play.join(
            self.member, instance=self.instance, twice=self.instance is None, connection=self.connection
        )

    def lose_connection(self) -> None:
        """Drop the connection and the pending response; the client retries on a new connection."""
        lost, self.connection = self.connection, object()
        if self.ticket:
            self.ticket, self.joined = 0, None
        self.play.disconnect(lost)

    def step(self) -> None:
        """Read a pending response, or send a heartbeat."""
        if self.ticket:
            answer = self.play.answers.get(self.ticket)
            if answer is not None:
                self.ticket = 0
                self._read(answer)
        elif self.joined is None:
            self.join()
        else:
            self._obey(self.play.group.heartbeat(self.member, self.instance, self.joined.generation, self.play.now_ms))

    def _read(self, answer: Any) -> None:
        if answer.error:
            self.member = answer.member if answer.error == error_codes.MEMBER_ID_REQUIRED else self.member
            self._obey(answer.error)
        elif isinstance(answer, SyncGroup.Response):
            self.share = answer.assignment
        else:
            self.joined, self.member = answer, answer.member
            names = [member.member for member in answer.members]
            shares = {name: bytes(range(number, PARTITIONS, len(names))) for number, name in enumerate(names)}
            self.ticket = self.play.sync(answer, shares, instance=self.instance)

    def _obey(self, error: int) -> None:
        if error in {error_codes.UNKNOWN_MEMBER, error_codes.FENCED_INSTANCE, error_codes.ILLEGAL_GENERATION}:
            self.member = "" if error != error_codes.ILLEGAL_GENERATION else self.member
        if error:
            self.join()


def check_always(readers: list[Reader]) -> None:
    owners: dict[tuple[int, int], Reader] = {}
    for reader in readers:
        for partition in reader.share or b"":
            position = reader.joined.generation, partition
            assert owners.setdefault(position, reader) is reader, f"two readers of {position}"


def history(seed: int, group: ConsumerGroup | None = None) -> None:
    chance = random.Random(seed)
    play = Play(settle_ms=chance.choice((0, 100)))
    if group:
        play.group = group
    readers: list[Reader] = []
    for _ in range(chance.randrange(20, 150)):
        roll = chance.random()
        if roll < 0.08 and len(readers) < PARTITIONS:
            taken = {reader.instance for reader in readers}
            instance = chance.choice([None, *sorted({"a", "b", "c"} - taken)])
            readers.append(Reader(play, instance))
        elif roll < 0.12 and readers:
            crashed = readers.pop(chance.randrange(len(readers)))
            if chance.random() < 0.7:  # otherwise its machine is lost, unnoticed by the broker
                play.disconnect(crashed.connection)
        elif roll < 0.15 and readers:
            gone = readers.pop(chance.randrange(len(readers)))
            play.leave(gone.member, gone.instance)
        elif roll < 0.18 and readers:
            number = chance.randrange(len(readers))
            play.disconnect(readers[number].connection)
            readers[number] = Reader(play, readers[number].instance)  # it crashes and is back at once
        elif roll < 0.22 and readers:
            chance.choice(readers).lose_connection()
        for reader in readers:
            if chance.random() < 0.8:
                reader.step()
        check_always(readers)
        play.wait(chance.choice((0, 10, 1000, SESSION_MS // 2, SESSION_MS + 1)))
    for _ in range(60):
        for reader in readers:
            reader.step()
        play.wait(SESSION_MS // 4)
    check_always(readers)
    generations = {reader.joined and reader.joined.generation for reader in readers}
    assert play.group.state is (GroupState.STABLE if readers else GroupState.EMPTY)
    assert len(generations) <= 1, generations
    assert not readers or sorted(b"".join(reader.share or b"" for reader in readers)) == list(range(PARTITIONS))


@pytest.mark.parametrize("block", range(8))
def test_each_partition_eventually_has_one_consumer(block: int) -> None:
    for seed in range(block * 100, block * 100 + 100):
        try:
            history(seed)
        except AssertionError as error:
            raise AssertionError(f"seed {seed}: {error}") from error


class Forgetful(ConsumerGroup):
    """An injected bug: a member that syncs after the leader gets no assignment."""

    def _sync_response(self, member: GroupMember) -> SyncGroup.Response:
        answer = super()._sync_response(member)
        return answer if member.syncing is not None else SyncGroup.Response(assignment=b"")


def test_an_injected_bug_is_detected() -> None:
    def fails(seed: int) -> bool:
        try:
            history(seed, Forgetful("g", settle_ms=0))
        except AssertionError:
            return True
        return False

    assert any(fails(seed) for seed in range(100))
