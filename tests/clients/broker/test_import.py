"""`hw topic export`, `import` and `empty` behave alike on our broker and Kafka, even after an interrupted import."""

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient

from headworks.cli.context import CliContext
from headworks.errors import Conflict
from headworks.operations.topics.export_import import Compacted, read_batches, read_files, write_files
from headworks.streams.client import topics
from headworks.streams.client.connect import connect
from headworks.streams.client.interface import END, START, KafkaClient
from headworks.streams.log.compaction import rewrite_batch
from headworks.streams.log.record_batch import Record, pack, read_header, seal
from support.broker_server import Running
from support.broker_talk import now_ms
from support.log_batches import records_in
from support.waiting import TIMEOUT_S, wait_for

BATCHES = 4
KEPT = {"retention.ms": "-1"}  # though the records are old


@pytest.fixture
def cluster(place: str) -> Iterator[KafkaClient]:
    with connect(place, TIMEOUT_S) as connected:
        yield connected


@pytest.fixture
def export(cluster: KafkaClient, name: str, tmp_path: Path) -> Path:
    """Two partitions with four batches each."""
    topics.create(cluster, name, 2, {})
    writer = cluster.producer()
    for number in range(BATCHES):
        for partition in range(2):
            writer.append(name, [Record(b"k", b"%d" % number), Record(b"l", b"x" * number)], partition)
    folder = tmp_path / "whole"
    write_files(CliContext().message, cluster, name, folder)
    for path, own in zip(sorted(folder.glob("*/*.log")), records(folder), strict=True):  # one batch from a cluster
        path.write_bytes(b"".join(seal(pack(own[at : at + 2]), at) for at in range(0, len(own), 2)))
    return folder


def records(folder: Path) -> list[list[Record]]:
    """Return the records in the files without batch boundaries, which an external cluster does not expose."""
    return [records_in(path) for path in sorted(folder.glob("*/*.log"))]


def cut(folder: Path, left: tuple[int, ...]) -> Path:
    """Truncate the export to these batch counts per partition, as an interrupted import would."""
    short = folder.with_name("short")
    shutil.rmtree(short, ignore_errors=True)
    shutil.copytree(folder, short)
    for path, count in zip(sorted(short.glob("*/*.log")), left, strict=True):
        data, size = path.read_bytes(), 0
        for _ in range(count):
            header = read_header(data, size)
            assert header is not None
            size += header.size
        path.write_bytes(data[:size])
    return short


def values(cluster: KafkaClient, topic: str) -> list[bytes | None]:
    topic_partition = (topic, 0)
    span = [cluster.offsets([topic_partition], where)[topic_partition] for where in (START, END)]
    return [
        record.value
        for fetched in read_batches(cluster, topic_partition, span[0], span[1])
        for record in fetched.records
    ]


def test_an_interrupted_import_resumes(cluster: KafkaClient, export: Path, name: str) -> None:
    for number, left in enumerate([(0, 0), (1, 0), (3, 0), (BATCHES, 0), (BATCHES, 2), (BATCHES, BATCHES)]):
        copy = f"{name}-{number}"
        read_files(CliContext().message, cluster, cut(export, left), topic=copy)
        read_files(CliContext().message, cluster, export, topic=copy)
        write_files(CliContext().message, cluster, copy, export.with_name(copy))
        assert records(export.with_name(copy)) == records(export) != [], left


def test_importing_into_the_exported_topic_adds_nothing(cluster: KafkaClient, export: Path, name: str) -> None:
    before = values(cluster, name)
    read_files(CliContext().message, cluster, export)
    assert values(cluster, name) == before != []
    cluster.producer().append(name, [Record(b"k", b"later")], 0)
    with pytest.raises(Conflict, match="already contains other records"):
        read_files(CliContext().message, cluster, export)


def test_an_import_resumes_after_the_oldest_records_expired(
    cluster: KafkaClient, export: Path, name: str, address: str
) -> None:
    copy = f"{name}-copy"
    read_files(CliContext().message, cluster, cut(export, (3, 1)), topic=copy)
    forget(address, (copy, 0), 2)
    read_files(CliContext().message, cluster, export, topic=copy)
    assert values(cluster, copy) == [b"1", b"x", b"2", b"xx", b"3", b"xxx"]
    forget(address, (copy, 0), 3)
    with pytest.raises(Conflict):  # in the middle of a batch: another client wrote that
        read_files(CliContext().message, cluster, export, topic=copy)


def forget(address: str, place: tuple[str, int], offset: int) -> None:
    """Remove the records before an offset."""
    admin, asked = AdminClient({"bootstrap.servers": address}), TopicPartition(*place, offset)
    assert admin.delete_records([asked])[asked].result(TIMEOUT_S).low_watermark == offset


def test_an_import_refuses_a_topic_with_other_records_until_it_is_emptied(
    cluster: KafkaClient, export: Path, name: str
) -> None:
    copy = f"{name}-copy"
    topics.create(cluster, copy, 2, {"retention.ms": "-1"})
    cluster.producer().append(copy, [Record(b"k", b"other")], 1)
    with pytest.raises(Conflict, match="already contains other records") as refused:
        read_files(CliContext().message, cluster, export, topic=copy)
    assert f"hw topic empty {copy} --yes" in refused.value.hint
    assert values(cluster, copy) == [], "nothing was written to the partition that is empty"
    topics.empty(cluster, copy)
    assert cluster.offsets([(copy, 1)], START) == cluster.offsets([(copy, 1)], END) == {(copy, 1): 1}
    assert cluster.topic_configs(copy)["retention.ms"] == "-1"
    for _ in range(2):  # the second time everything is there
        read_files(CliContext().message, cluster, export, topic=copy)
        assert values(cluster, copy) == values(cluster, name)


def test_an_import_resumes_after_compaction(broker: Running, name: str, tmp_path: Path) -> None:
    """The newest record of each key is present, and no import accepts a topic that lacks one."""
    records = [Record(b"%d" % (number % 7), b"%d" % number + b"x" * 99, (), now_ms()) for number in range(900)]
    batches = [seal(pack(records[at : at + 3]), 0) for at in range(0, 900, 3)]
    (tmp_path / "whole/0").mkdir(parents=True)
    (tmp_path / "whole/0/00000000000000000000.log").write_bytes(b"".join(batches))
    settings = {"cleanup.policy": "compact", "segment.bytes": "4096"}
    (tmp_path / "whole/topic.json").write_text(json.dumps({"name": name, "partitions": 1, "settings": settings}))
    with connect(broker.address, TIMEOUT_S) as cluster:
        read_files(CliContext().message, cluster, cut(tmp_path / "whole", (200,)), embedded=True)
        wait_for(lambda: len(values(cluster, name)) < 300, "a compaction")
        read_files(CliContext().message, cluster, tmp_path / "whole", embedded=True)
        assert cluster.offsets([(name, 0)], END) == {(name, 0): 900}
        assert {record.value for record in records[-7:]} <= set(values(cluster, name))


def test_only_superseded_records_may_be_missing_after_compaction() -> None:
    first, second, other = (Record(key, b"v", (), 1, -1) for key in (b"k", b"k", b"l"))
    batch = seal(pack([first, second, other]), 0)
    for left, whole in (((0, 1, 2), True), ((1, 2), True), ((0, 2), False), ((1,), False), ((), False)):
        topic = Compacted()
        there = [record._replace(offset=50 + number) for number, record in enumerate([first, second, other])]
        assert topic.leaves(batch, 50, [there[number] for number in left])
        assert (not topic.missing) is whole
    assert not Compacted().leaves(batch, 50, [other._replace(offset=50)])
    deleted = seal(pack([first, first._replace(value=None)]), 0)
    topic = Compacted()
    assert topic.leaves(deleted, 0, []) and not topic.missing


def test_a_compacted_export_can_be_imported(cluster: KafkaClient, name: str, tmp_path: Path) -> None:
    """Covers batches with gaps and empty batches, which no broker accepts from a producer."""
    records = [Record(b"%d" % number, b"%d" % number, (), 1_700_000_000_000, number) for number in range(4)]
    whole = seal(pack(records), 0)
    header = read_header(whole)
    assert header is not None
    (tmp_path / "0").mkdir()
    parts = [rewrite_batch(header, [records[0], records[3]], None), rewrite_batch(header, [], None), whole]
    (tmp_path / "0/00000000000000000000.log").write_bytes(b"".join(parts))
    (tmp_path / "topic.json").write_text(json.dumps({"name": name, "partitions": 1, "settings": KEPT}))
    for _ in range(2):
        read_files(CliContext().message, cluster, tmp_path)
        assert values(cluster, name) == [b"0", b"3", b"0", b"1", b"2", b"3"]
