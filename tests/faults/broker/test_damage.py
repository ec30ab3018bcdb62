"""Corruption of the broker's files affects only the clients whose records were damaged."""

import signal
from functools import partial
from pathlib import Path

import pytest

from headworks.errors import Corrupt, Error
from headworks.streams.broker.problem_reports import damages
from headworks.streams.client import group_offsets
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.log.record_batch import Record
from headworks.streams.log.recovery.damage_search import check_topics
from headworks.streams.log.recovery.repair import REQUEST_NAME
from support.broker_server import Running, running
from support.waiting import wait_for

PLACE = ("t", 0)
NAMES = ("one", "two", "three")


def lived(broker: Running) -> None:
    """Use groups and transactions, those of `two` last, then stop the broker."""
    with EmbeddedClient(broker.address) as cluster:
        cluster.producer().append("t", [Record(b"k", b"first")])
        for turn in range(20):
            for name in (*NAMES, "two"):
                cluster.commit_offsets(name, {PLACE: turn % 2})
        for name in (*NAMES, "two"):
            writer = cluster.transactions(name)
            writer.append("t", [Record(b"k", b"more")])
            writer.commit("readers", {PLACE: 1})
    broker.end()


def newest(home: Path, topic: str, name: bytes) -> tuple[Path, int]:
    """Locate the last occurrence of a name in an internal topic."""
    (segment,) = (home / "data" / f"{topic}-0").glob("*.log")
    return segment, segment.read_bytes().rindex(name)


def overwrite(segment: Path, at: int, data: bytes) -> None:
    with segment.open("r+b") as file:
        file.seek(at)
        file.write(data)


@pytest.mark.parametrize("shift", [-40, -8, 0, 12])
def test_a_corrupt_byte_affects_only_its_batch_which_can_be_discarded(short_path: Path, shift: int) -> None:
    with running(short_path) as broker:
        lived(broker)
        places = [newest(short_path, topic, b"two") for topic in ("__consumer_offsets", "__transaction_state")]
        for segment, at in places:
            overwrite(segment, at + shift, bytes([segment.read_bytes()[at + shift] ^ 0x21]))
        broker.start()
        with EmbeddedClient(broker.address, patience_s=0.0) as cluster:
            assert [group_offsets.committed_offsets(cluster, name)[PLACE] for name in ("one", "three")] == [1, 1]
            if shift:
                with pytest.raises(Corrupt, match="two"):
                    group_offsets.committed_offsets(cluster, "two")
            else:  # the name itself is corrupt, so the position has no known owner
                assert group_offsets.committed_offsets(cluster, "two") == {PLACE: 1}, "the one before it"
            for name in NAMES:  # like Kafka, the broker returns a retriable error while it ends a recovered transaction
                wait_for(partial(cluster.transactions, name), f"the producer {name}")
            wait_for(lambda: len(damages(short_path)) == 2, "both to be named")
            for segment, _ in places:
                (segment.parent / REQUEST_NAME).touch()
            wait_for(lambda: not damages(short_path), "both to be whole again")
        assert check_topics(short_path, lambda: False).damaged == []
        broker.kill()
        with EmbeddedClient(broker.address) as cluster:
            assert [group_offsets.committed_offsets(cluster, name)[PLACE] for name in NAMES] == [1, 1, 1]


def test_wider_corruption_affects_only_its_group_and_producer(short_path: Path) -> None:
    with running(short_path) as broker:
        lived(broker)
        for topic in ("__consumer_offsets", "__transaction_state"):
            segment, at = newest(short_path, topic, b"two")
            overwrite(segment, at - 12, b"\xfe" * 8)
        broker.start()
        with EmbeddedClient(broker.address, patience_s=0.0) as cluster:
            assert (
                group_offsets.committed_offsets(cluster, "one")
                == {PLACE: 1}
                == group_offsets.committed_offsets(cluster, "three")
            )
            with pytest.raises(Corrupt, match="two"):  # an older position would repeat records
                group_offsets.committed_offsets(cluster, "two")
            cluster.commit_offsets("two", {PLACE: 1})
            assert group_offsets.committed_offsets(cluster, "two") == {PLACE: 1}
            wait_for(lambda: len(damages(short_path)) == 2, "both to be named")
            assert set(damages(short_path)) == {"__consumer_offsets-0", "__transaction_state-0"}
        with EmbeddedClient(broker.address) as cluster:
            for name in NAMES:
                writer = cluster.transactions(name)
                writer.append("t", [Record(b"k", name.encode())])
                writer.commit("readers", {PLACE: 2})
            seen = [record.value for batch in cluster.fetch({PLACE: 0}) for record in batch.records]
            assert seen[-3:] == [b"one", b"two", b"three"], "no transaction is left open"


def test_missing_internal_state_is_reported_and_topics_are_served(short_path: Path) -> None:
    with running(short_path) as broker:
        lived(broker)
        for topic in ("__consumer_offsets", "__transaction_state"):
            newest(short_path, topic, b"two")[0].unlink()
            (short_path / "metadata" / f"{topic}.json").write_bytes(b"\xff")
        broker.start()
        with EmbeddedClient(broker.address) as cluster:
            cluster.producer().append("t", [Record(b"k", b"new")])
            cluster.commit_offsets("one", {PLACE: 1})
            cluster.transactions("one")
        wait_for(lambda: len(damages(short_path)) == 2, "both to be named")
        with pytest.raises(Error), EmbeddedClient(broker.address) as cluster:
            cluster.producer().append("__consumer_offsets", [Record(b"k", b"new")])


@pytest.mark.parametrize("lost", ["what was written about it", "its marker"])
def test_no_transaction_stays_open_because_of_damage(short_path: Path, lost: str) -> None:
    """It would block read_committed consumers forever."""
    with running(short_path) as broker:
        with EmbeddedClient(broker.address) as cluster:
            writer = cluster.transactions("one")
            writer.append("t", [Record(b"k", b"in it")])
            if lost == "its marker":
                writer.commit("readers", {PLACE: 1})
        broker.end(signal.SIGKILL)  # else the partition remembers how it ended
        if lost == "its marker":
            (segment,) = (short_path / "data/t-0").glob("*.log")
            overwrite(segment, segment.stat().st_size - 8, b"\xfe" * 8)
        else:
            newest(short_path, "__transaction_state", b"one")[0].unlink()
        broker.start()
        with EmbeddedClient(broker.address) as cluster:
            cluster.producer().append("t", [Record(b"k", b"behind it")])

            def seen() -> list[bytes | None]:
                fetched = [cluster.fetch({PLACE: offset}) for offset in (0, 2)]
                return [record.value for batches in fetched for batch in batches for record in batch.records]

            wait_for(lambda: b"behind it" in seen(), "the end of the transaction")
            assert (b"in it" in seen()) == (lost == "its marker")
