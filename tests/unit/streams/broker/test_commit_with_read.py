"""A member commits in the round trip of its next read, and before it leaves records to another release."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks.errors import Conflict
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.client.interface import END, GroupReader
from headworks.streams.log.record_batch import Record
from headworks.unit.handover import HandoverReader
from support.inside import Inside


@pytest.fixture
def client(tmp_path: Path) -> Iterator[EmbeddedClient]:
    with Inside(tmp_path) as inside, inside.cluster() as found:
        found.create_topic("raw", 1, {})
        found.producer().append("raw", [Record(None, b"a"), Record(None, b"b")])
        yield found


def read(member: GroupReader, *, commit: bool = False) -> list[bytes]:
    return [record.record.value for record in member.read(0, commit=commit)]


def committed(client: EmbeddedClient) -> list[int]:
    return [position.offset for position in client.committed("g").values()]


def test_a_read_commits_the_records_before_it_and_not_its_own(client: EmbeddedClient) -> None:
    with client.consumer("g", ["raw"]) as member:
        assert (read(member), read(member), committed(client)) == ([b"a", b"b"], [], [])
        client.producer().append("raw", [Record(None, b"c")])
        assert (read(member, commit=True), committed(client)) == ([b"c"], [2])
        assert (read(member, commit=True), committed(client)) == ([], [3])


def test_a_replaced_member_gets_no_records_with_its_refused_commit(client: EmbeddedClient) -> None:
    with client.consumer("g", ["raw"], instance="one") as old, client.consumer("g", ["raw"], instance="one") as new:
        assert read(old) == read(new) == [b"a", b"b"]
        client.producer().append("raw", [Record(None, b"c")])
        assert (read(old, commit=True), committed(client)) == ([], [])


def test_records_handled_just_before_a_handover_are_not_redelivered(client: EmbeddedClient) -> None:
    with HandoverReader("g", lambda: client.consumer("g", ["raw"]), lambda one: one.record.value == b"b") as member:
        assert (read(member), read(member), committed(client)) == ([b"a"], [], [1])


def test_an_idle_member_does_not_commit_the_same_offset_again(client: EmbeddedClient) -> None:
    def stored() -> int:
        name = "__consumer_offsets"
        places = [(name, partition.number) for partition in client.topics([name])[name].partitions]
        return sum(client.offsets(places, END).values())

    with client.consumer("g", ["raw"]) as member:
        assert (read(member), read(member, commit=True)) == ([b"a", b"b"], [])
        before = stored()
        assert (read(member, commit=True), stored()) == ([], before)


def test_a_member_that_may_hand_over_commits_with_its_read(client: EmbeddedClient) -> None:
    with HandoverReader("g", lambda: client.consumer("g", ["raw"]), lambda _: False) as member:
        assert (read(member), read(member, commit=True), committed(client)) == ([b"a", b"b"], [], [2])


def test_a_handover_does_not_commit_the_reads_of_a_failed_transaction(client: EmbeddedClient) -> None:
    with HandoverReader("g", lambda: client.consumer("g", ["raw"]), lambda one: one.record.value == b"b") as member:
        fenced = client.transactions("t")
        client.transactions("t")
        assert read(member) == [b"a"]
        with pytest.raises(Conflict):
            member.commit_with(fenced)
        assert (read(member), committed(client)) == ([], [])
