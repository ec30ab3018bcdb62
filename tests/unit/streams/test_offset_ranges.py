"""Readers continue when retention deletes the offset that they have just looked up."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks.errors import Refused
from headworks.operations.topics.records import follow_records, newest_records
from headworks.stage.alarms.rule_delivery import offsets_of_arrival
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.client.offset_ranges import fetch_retained, records_in
from headworks.streams.log.record_batch import Record
from support.inside import Inside
from support.racing_deletion import delete_before_next_fetch

PARTITION = ("readings", 0)


def append(client: EmbeddedClient, times_ms: range) -> None:
    for time_ms in times_ms:
        client.producer().append("readings", [Record(None, b"value", (), time_ms)], 0)


@pytest.fixture
def client(tmp_path: Path) -> Iterator[EmbeddedClient]:
    """Five records, of which the next fetch finds the first two deleted."""
    with Inside(tmp_path) as inside, inside.cluster() as client:
        client.create_topic("readings", 1, {"retention.ms": "-1"})
        append(client, range(1, 6))
        delete_before_next_fetch(client, PARTITION, 2)
        yield client


def test_a_range_omits_deleted_records(client: EmbeddedClient) -> None:
    assert [record.offset for record in records_in(client, PARTITION, range(4))] == [2, 3]


def test_the_newest_records_omit_deleted_ones(client: EmbeddedClient) -> None:
    assert [record.offset for _, record in newest_records(client, "readings", 10)] == [2, 3, 4]


def test_a_rule_finds_its_start_among_the_retained_records(client: EmbeddedClient) -> None:
    assert offsets_of_arrival(client, "readings", since_ms=5) == {PARTITION: 4}


def test_an_offset_beyond_the_end_is_refused(client: EmbeddedClient) -> None:
    client.add_partitions("readings", 2)
    with pytest.raises(Refused, match="out of range"):
        fetch_retained(client, {PARTITION: 6, ("readings", 1): 0})


def test_other_partitions_are_read_from_their_own_offsets(client: EmbeddedClient) -> None:
    client.add_partitions("readings", 2)
    client.producer().append("readings", [Record(None, b"value")], 1)
    batches = fetch_retained(client, {PARTITION: 0, ("readings", 1): 0})
    offsets = [(batch.partition, record.offset) for batch in batches for record in batch.records]
    assert sorted(offsets) == [(0, 2), (0, 3), (0, 4), (1, 0)]


def test_a_follower_begins_later_but_leaves_no_gap(client: EmbeddedClient) -> None:
    records = follow_records(client, {PARTITION: 0}, None)
    assert [next(records)[1].offset for _ in range(3)] == [2, 3, 4]
    append(client, range(6, 8))
    delete_before_next_fetch(client, PARTITION, 6)
    with pytest.raises(Refused, match="from offset 5: the offset is out of range"):
        next(records)
