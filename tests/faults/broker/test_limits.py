"""The broker stays within its limits on open files and memory, without losing records."""

import os
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from headworks.streams.broker.problem_reports import damages
from headworks.streams.client import topics
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.client.interface import END
from headworks.streams.log.record_batch import Record
from support.broker_server import Running, Wire, running
from support.waiting import wait_for

SHORTAGES = "runtime/broker/shortages"
FILES_MAX = 256
PARTITIONS = 150  # a quarter of them would take all files
READERS, PARTS = 60, 20
MEMORY_BYTES_MAX = 80_000_000


def test_partitions_may_outnumber_the_open_file_limit(short_path: Path) -> None:
    places = [("many", number) for number in range(PARTITIONS)]
    with running(short_path, files_max=FILES_MAX) as broker, EmbeddedClient(broker.address) as cluster:
        assert broker.process
        topics.create(cluster, "many", PARTITIONS, {})
        assert set(cluster.offsets_and_damage(places, END)[0].values()) == {0}
        writer = cluster.producer()
        for _, number in places:
            writer.append("many", [Record(None, b"%d" % number)], number)
        seen = {
            fetched.partition: [record.value for record in fetched.records] for fetched in everything(cluster, places)
        }
        assert seen == {number: [b"%d" % number] for number in range(PARTITIONS)}
        assert broker.process.poll() is None and damages(short_path) == {} and "Errno" not in broker.errors()


def everything(cluster: EmbeddedClient, places: list[tuple[str, int]]) -> Iterator[Any]:
    left = dict.fromkeys(places, 0)
    while left:
        for fetched in list(cluster.fetch(left)):
            del left[fetched.topic, fetched.partition]
            yield fetched


def test_clients_beyond_the_open_file_limit_wait_and_are_reported(short_path: Path) -> None:
    with running(short_path, files_max=FILES_MAX) as broker:
        assert broker.process
        with EmbeddedClient(broker.address) as cluster, ExitStack() as others:
            cluster.producer().append("t", [Record(None, b"1")])
            for _ in range(FILES_MAX):
                others.enter_context(Wire(broker.address))
            wait_for(lambda: "new clients have to wait" in (short_path / SHORTAGES).read_text())
            for number in range(2, 20):
                cluster.producer().append("t", [Record(None, b"%d" % number)])
            topics.create(cluster, "new", 3, {})
            cluster.producer().append("new", [Record(None, b"1")])
        with EmbeddedClient(broker.address) as cluster:
            cluster.producer().append("t", [Record(None, b"20")])
            assert cluster.offsets_and_damage([("t", 0)], END)[0] == {("t", 0): 20}
        wait_for(lambda: (short_path / SHORTAGES).read_text() == "")
        assert broker.process.poll() is None and damages(short_path) == {} and "Errno" not in broker.errors()


def most_memory(broker: Running) -> int:
    """Return the peak memory in bytes."""
    assert broker.process
    status = Path(f"/proc/{broker.process.pid}/status").read_text()
    return int(status.partition("VmHWM:")[2].split()[0]) * 1024


def ask_for_all(wire: Wire, partitions: int) -> None:
    """A Fetch with the limits that most clients have."""
    start = {"current_leader_epoch": -1, "fetch_offset": 0, "last_fetched_epoch": -1, "log_start_offset": -1}
    asked = [{"partition": number, **start, "partition_max_bytes": 1 << 20} for number in range(partitions)]
    wire.send(
        "Fetch",
        12,
        replica_id=-1,
        max_wait_ms=500,
        min_bytes=1,
        max_bytes=50 << 20,
        isolation_level=0,
        session_id=0,
        session_epoch=-1,
        topics=[{"topic": "t", "partitions": asked}],
        forgotten_topics_data=[],
        rack_id="",
    )


def test_many_slow_readers_share_the_memory_and_none_starves(short_path: Path) -> None:
    with running(short_path) as broker, EmbeddedClient(broker.address) as cluster, ExitStack() as readers:
        topics.create(cluster, "t", PARTS, {})
        writer = cluster.producer()
        for number in range(PARTS):
            writer.append("t", [Record(None, os.urandom(200_000))] * 6, number)
        before = most_memory(broker)
        wires = [readers.enter_context(Wire(broker.address)) for _ in range(READERS)]
        for wire in wires:
            ask_for_all(wire, PARTS)
        writer.append("t", [Record(None, b"meanwhile")], 0)  # served last, so all others were processed
        for wire in wires:
            partitions = wire.answer("Fetch", 12).responses[0].partitions
            assert {partition.error_code for partition in partitions} == {0} and any(
                partition.records for partition in partitions
            )
        assert most_memory(broker) - before < MEMORY_BYTES_MAX
