"""The parts of hosted Kafka's life cycle that need no Kafka server."""

import struct
from pathlib import Path

import pytest
from msgspec.structs import replace

from headworks.errors import Corrupt
from headworks.nodes.topic_location import HostedKafka, TopicLocation
from headworks.streams.hosted.membership import listener_at
from headworks.streams.hosted.metadata_log import EPOCHS_AHEAD, PARTITION, become_only_voter, broker_epoch
from headworks.streams.log.record_batch import Record, fault, pack, read_header, seal
from headworks.system.cluster.topics.hosted_topics import with_published


def registration(offset: int, member: int) -> bytes:
    return seal(pack([Record(None, struct.pack(">3bi?16sq", 1, 0, 4, member, False, b"", offset))]), offset)


def test_a_torn_write_is_neither_read_nor_kept(tmp_path: Path) -> None:
    (tmp_path / PARTITION).mkdir()
    (tmp_path / "meta.properties").write_text("node.id=1\ndirectory.id=founder00000000000001A\n")
    (tmp_path / PARTITION / f"{5:020}-{0:010}.checkpoint").write_bytes(registration(3, 1) + registration(4, 3))
    segment, intact = tmp_path / PARTITION / f"{5:020}.log", registration(5, 1) + registration(6, 2)
    segment.write_bytes(intact + registration(7, 1)[:-1])
    assert [broker_epoch(tmp_path, member) for member in (1, 2, 3, 4)] == [5, 6, 4, -1]
    with pytest.raises(Corrupt, match="data of member 2"):
        become_only_voter(tmp_path, 2, listener_at(9192))
    become_only_voter(tmp_path, 1, listener_at(9192))
    appended = segment.read_bytes().removeprefix(intact)
    header = read_header(appended)
    assert header is not None
    assert (header.base_offset, header.leader_epoch, fault(header, appended)) == (7, EPOCHS_AHEAD, "")


def test_the_end_of_a_migration_outranks_it_but_not_the_next_one() -> None:
    first = HostedKafka("kafka", (9092,), revision=7)
    end, second = replace(first, revision=1, ended=True), replace(first, revision=1, generation=1)
    returned = with_published(TopicLocation(kafka=first, kafka_url="kafka://a"), end)
    assert returned == TopicLocation(ended_migrations=1) == with_published(returned, first)
    assert with_published(with_published(returned, second), end).kafka == second
