"""The simulated cluster that is used for chains of stages responds like the real broker."""

import pytest

from headworks.errors import Conflict
from headworks.streams.client.interface import END, START, Move
from headworks.streams.log.record_batch import Record
from support.inside import Inside
from support.simulated_cluster import SimulatedCluster

FIRST, SECOND, TARGET = ("raw", 0), ("raw", 1), ("end", 0)
PARTITIONS = {"raw": 2, "end": 1}


@pytest.fixture(params=["broker", "simulated"])
def cluster(request, tmp_path):
    if request.param == "simulated":
        yield SimulatedCluster(PARTITIONS, lambda: None)
        return
    with Inside(tmp_path) as broker, broker.cluster() as client:
        for name, count in PARTITIONS.items():
            client.create_topic(name, count, {})
        yield client


def move(group, offset):
    return Move(group, {FIRST: offset}, {FIRST: f"at {offset}"})


def arrived(cluster):
    """The broker has markers between the records, so only values can be compared."""
    payloads, offset, end = [], cluster.offsets([TARGET], START)[TARGET], cluster.offsets([TARGET], END)[TARGET]
    while offset < end:
        batches = list(cluster.fetch({TARGET: offset}))
        payloads += [record.value for batch in batches for record in batch.records if record.offset >= offset]
        offset = batches[-1].following
    assert not list(cluster.fetch({TARGET: end}))
    return payloads


def test_topics_have_partitions_and_different_ids(cluster):
    described = cluster.topics(list(PARTITIONS))
    assert {name: len(topic.partitions) for name, topic in described.items()} == PARTITIONS
    assert described["raw"].id != described["end"].id


def test_a_commit_changes_only_the_listed_partitions(cluster):
    cluster.commit_offsets("one", {FIRST: 1, SECOND: 2}, "old")
    cluster.commit_offsets("one", {FIRST: 0}, "new")
    assert cluster.committed("one") == {FIRST: (0, "new"), SECOND: (2, "old")}
    assert cluster.committed("one", [SECOND, TARGET]) == {SECOND: (2, "old")}
    assert cluster.committed("unknown") == {}
    assert cluster.committed_of_groups(["one", "unknown"]) == {"one": cluster.committed("one"), "unknown": {}}
    assert list(cluster.list_groups()) == ["one"]
    assert [cluster.groups_of_topics([topic]) for topic in PARTITIONS] == [["one"], []]


def test_a_transaction_writes_records_and_offsets(cluster):
    writer, values = cluster.transactions("id"), [b"%d" % n for n in range(20)]
    writer.commit_moves([move("one", 1), move("two", 2)])
    writer.commit_records("end", [Record(b"0", value) for value in values], move("one", 20))
    assert arrived(cluster) == values
    assert [cluster.committed(group) for group in ("one", "two")] == [{FIRST: (20, "at 20")}, {FIRST: (2, "at 2")}]


def test_a_transactional_id_fences_only_its_earlier_writer(cluster):
    old, other, new = map(cluster.transactions, ("id", "other", "id"))
    with pytest.raises(Conflict):
        old.commit_moves([move("old", 1)])
    with pytest.raises(Conflict):
        old.commit_records("end", [Record(b"0", b"old")], move("old", 1))
    other.commit_records("end", [Record(b"0", b"other")], move("other", 1))
    new.commit_records("end", [Record(b"0", b"new")], move("new", 1))
    assert arrived(cluster) == [b"other", b"new"]
    assert cluster.committed("old") == {}
