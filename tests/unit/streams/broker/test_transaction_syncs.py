"""How often writers wait for a sync, and that acknowledged writes are durable."""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

from headworks.errors import Unavailable
from headworks.home import Layout
from headworks.streams.broker import transaction_log
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.client.interface import Move
from headworks.streams.log.committed_reader import CommittedReader
from headworks.streams.log.record_batch import Record
from headworks.streams.log.recovery.inventory import POINT_NAME
from headworks.streams.log.recovery.recovery_point import decode_point
from headworks.streams.log.segment import size_of
from headworks.streams.protocol.produce import Produce
from support.inside import Inside, InsideConnection

RECORDS = [Record(b"%d" % number, b"") for number in range(20)]  # for all partitions


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[EmbeddedClient]:
    monkeypatch.setattr(transaction_log, "SYNC_LATE_MS", 3_600_000)
    with Inside(tmp_path) as inside, inside.cluster(0.0) as client:
        client.create_topic("orders", 3, {})
        yield client


@pytest.fixture
def trips(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The number of requests in each round trip."""
    request_counts, exchange = list[int](), InsideConnection._exchange

    def counted(self: InsideConnection, frames: Sequence[bytes], wait_s: float) -> list[bytes]:
        request_counts.append(len(frames))
        return exchange(self, frames, wait_s)

    monkeypatch.setattr(InsideConnection, "_exchange", counted)
    return request_counts


def is_synced(home: Path, topic: str) -> bool:
    folder = home / Layout.TOPICS / f"{topic}-0"
    point = decode_point((folder / POINT_NAME).read_bytes())
    return point is not None and point.written == size_of(folder)


def test_an_append_to_several_partitions_is_one_request(cluster: EmbeddedClient, trips: list[int]) -> None:
    writer = cluster.producer()
    firsts = writer.append("orders", RECORDS)
    trips.clear()
    assert sum(writer.append("orders", RECORDS).values()) == len(RECORDS)
    assert trips == [1] and firsts == {0: 0, 1: 0, 2: 0}


def test_records_after_an_unacknowledged_append_are_not_treated_as_duplicates(
    cluster: EmbeddedClient, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    writer, ask = cluster.producer(), cluster.ask

    def without_answer(kind: Any, request: Any) -> Any:
        answer = ask(kind, request)
        if kind.key == Produce.key:
            raise Unavailable("the answer is lost")
        return answer

    with monkeypatch.context() as patch, pytest.raises(Unavailable):
        patch.setattr(cluster, "ask", without_answer)
        writer.append("orders", [Record(None, b"first")], 0)
    writer.append("orders", [Record(None, b"second")], 0)
    with CommittedReader(tmp_path / Layout.TOPICS / "orders-0") as reader:
        assert [record.value for record in reader.read(0)[0]] == [b"first", b"second"]


@pytest.mark.parametrize(("value", "expected"), [(b"", [1]), (bytes(200_000), [1, 1, 1, 2, 1])], ids=["small", "large"])
def test_a_whole_transaction_is_one_request_if_it_fits(
    value: bytes, expected: list[int], cluster: EmbeddedClient, trips: list[int]
) -> None:
    writer, topic_partition = cluster.transactions("t"), ("orders", 0)
    for offset in (1, 2):
        trips.clear()
        writer.commit_records(
            "orders", [Record(b"k", value)] * 3, Move("g", {topic_partition: offset}, {topic_partition: "note"})
        )
        assert offset == 1 or trips == expected
        assert cluster.committed("g") == {topic_partition: (offset, "note")}
    batches = [stored_batch for number in range(3) for stored_batch in cluster.stored(("orders", number), 0)[0]]
    assert sum(len(stored_batch.records) for stored_batch in batches) >= 3


def test_a_later_offset_is_confirmed_when_no_power_failure_can_repeat_the_transaction(
    cluster: EmbeddedClient, tmp_path: Path
) -> None:
    """Replaying the transaction would overwrite the later offset."""
    writer = cluster.transactions("t")
    writer.append("orders", RECORDS)
    writer.commit("g", {("orders", 0): 7})
    assert is_synced(tmp_path, "orders") and is_synced(tmp_path, "__consumer_offsets")
    assert not is_synced(tmp_path, "__transaction_state"), "its last record has had a sync of its own"
    cluster.commit_offsets("g", {("orders", 0): 0})
    assert is_synced(tmp_path, "__transaction_state")
