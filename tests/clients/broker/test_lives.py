"""The broker as a process: its address, heartbeats, many clients, and recovery after SIGKILL."""

import json
import socket
import struct
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from headworks.streams.log.isolation import visible_records
from headworks.streams.log.journal import Journal
from headworks.streams.log.record_batch import Record, unpack
from support.broker_server import Running, Wire, has_ended, running
from support.broker_talk import batch, create, fetch, join, now_ms, produce, send_fetch, send_produce, sync
from support.waiting import TIMEOUT_S, wait_for

CONNECTIONS = 1000


@pytest.fixture
def home(short_path: Path) -> Path:
    return short_path


@pytest.fixture
def alone(home: Path) -> Iterator[Running]:
    """A broker for one test, which may kill it."""
    with running(home) as started:
        yield started
        assert "Traceback" not in started.errors()


def commit(wire: Wire, group: str, topic: str, offset: int, *, generation: int = -1, member: str = "") -> int:
    partition = {
        "partition_index": 0,
        "committed_offset": offset,
        "committed_leader_epoch": -1,
        "committed_metadata": "",
    }
    answer = wire.ask(
        "OffsetCommit", 8, group_id=group, generation_id_or_member_epoch=generation, member_id=member,
        group_instance_id=None, topics=[{"name": topic, "partitions": [partition]}],
    )  # fmt: skip
    error: int = answer.topics[0].partitions[0].error_code
    return error


def committed(wire: Wire, group: str) -> list[int]:
    answer = wire.ask("OffsetFetch", 7, group_id=group, topics=None, require_stable=False)
    return [partition.committed_offset for topic in answer.topics for partition in topic.partitions]


def test_the_broker_keeps_its_address(alone: Running) -> None:
    host, port = alone.address.split(":")
    assert host == "127.0.0.1"
    kept = json.loads((alone.home / "runtime" / "broker" / "broker.json").read_text())
    assert (kept["schema"], kept["port"]) == ("hw.broker/1", int(port))
    before = alone.address
    assert alone.end() == 0
    alone.start()
    assert alone.address == before


def test_the_address_is_kept_though_its_file_is_damaged(alone: Running) -> None:
    file, before = alone.home / "runtime/broker/broker.json", alone.address
    kept = file.read_bytes()
    alone.end()
    file.write_bytes(b"\0" * len(kept))
    alone.start()
    assert (alone.address, file.read_bytes()) == (before, kept)
    assert file.with_suffix(".damaged").read_bytes() == b"\0" * len(kept)
    assert "restored it from its copy" in alone.errors()


def test_a_second_broker_does_not_start(alone: Running, short_path: Path) -> None:
    second = Running(alone.home)
    with pytest.raises(AssertionError, match="it is locked by another process"):
        second.start()
    assert second.process is not None
    assert second.process.wait(TIMEOUT_S) == 7


def test_the_broker_sends_readiness_and_heartbeats(home: Path) -> None:
    ear = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    ear.settimeout(TIMEOUT_S)
    ear.bind(str(home / "ear"))
    broker = Running(home, env={"NOTIFY_SOCKET": str(home / "ear"), "WATCHDOG_USEC": "200000"})
    broker.start()
    try:
        again = b"READY=1\nWATCHDOG=1"  # the listener may have missed the first notification
        assert [ear.recv(100) for _ in range(3)] == [b"READY=1", again, again]
    finally:
        assert broker.end() == 0
    ear.close()


def test_acknowledged_records_survive_sigkill(alone: Running) -> None:
    """Records, offsets and group membership survive, and members continue without a rebalance."""
    with Wire(alone.address) as wire:
        create(wire, "t")
        assert produce(wire, "t", batch(b"a", b"b")).base_offset == 0
        joined = join(wire, "g")
        sync(wire, "g", joined, {joined.member_id: b"share"})
        who = {"generation": joined.generation_id, "member": joined.member_id}
        assert commit(wire, "g", "t", 1, **who) == 0
    alone.kill()
    with Wire(alone.address) as wire:
        assert [record.value for record in unpack(bytes(fetch(wire, "t", 0).records))] == [b"a", b"b"]
        assert committed(wire, "g") == [1]
        assert commit(wire, "g", "t", 2, **who) == 0
        assert bytes(sync(wire, "g", joined, {}).assignment) == b"share"
        assert join(wire, "g", joined.member_id).generation_id == joined.generation_id + 1


def begin(wire: Wire, topic: str, timeout_ms: int = 60_000) -> dict[str, Any]:
    """Open a transaction that writes to partition 0."""
    me = wire.ask(
        "InitProducerId", 4, transactional_id="x", transaction_timeout_ms=timeout_ms, producer_id=-1, producer_epoch=-1
    )
    assert me.error_code == 0
    ids = {"producer_id": me.producer_id, "producer_epoch": me.producer_epoch}
    added = wire.ask(
        "AddPartitionsToTxn", 3, v3_and_below_transactional_id="x", v3_and_below_producer_id=me.producer_id,
        v3_and_below_producer_epoch=me.producer_epoch, v3_and_below_topics=[{"name": topic, "partitions": [0]}],
    )  # fmt: skip
    assert added.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code == 0
    records = transactional(batch(b"in"), me.producer_id, me.producer_epoch)
    assert produce(wire, topic, records, transaction="x").error_code == 0
    return ids


def transactional(records: bytes, producer_id: int, epoch: int) -> bytes:
    import google_crc32c

    data = bytearray(records)
    struct.pack_into(">h", data, 21, 0x10)
    struct.pack_into(">qhi", data, 43, producer_id, epoch, 0)
    struct.pack_into(">I", data, 17, google_crc32c.value(bytes(data[21:])))
    return bytes(data)


def seen(wire: Wire, topic: str) -> list[bytes | None]:
    """Return the records that a read_committed consumer sees."""
    response = fetch(wire, topic, 0, isolation=1)
    aborted = [(entry.producer_id, entry.first_offset) for entry in response.aborted_transactions or ()]
    return [entry.value for entry in visible_records(bytes(response.records or b""), 0, aborted)[0]]


@pytest.mark.parametrize("commits", [True, False])
def test_an_open_transaction_survives_kill_9(alone: Running, commits: bool) -> None:
    with Wire(alone.address) as wire:
        create(wire, "t")
        ids = begin(wire, "t")
    alone.kill()
    with Wire(alone.address) as wire:
        assert seen(wire, "t") == []
        assert wire.ask("EndTxn", 3, transactional_id="x", committed=commits, **ids).error_code == 0
        assert seen(wire, "t") == ([b"in"] if commits else [])
        assert fetch(wire, "t", 0, isolation=1).last_stable_offset == 2


def test_a_transaction_that_takes_too_long_is_aborted(alone: Running) -> None:
    """The producer is fenced, and can recover with a new epoch (KIP-360)."""
    with Wire(alone.address) as wire:
        create(wire, "t")
        ids = begin(wire, "t", timeout_ms=5_000)
        wait_for(lambda: fetch(wire, "t", 0, isolation=1).last_stable_offset == 2, "the abort")
        assert seen(wire, "t") == []
        assert wire.ask("EndTxn", 3, transactional_id="x", committed=True, **ids).error_code == 90
        again = wire.ask("InitProducerId", 4, transactional_id="x", transaction_timeout_ms=1000, **ids)
        assert (again.error_code, again.producer_epoch) == (0, ids["producer_epoch"] + 1)


def test_a_successor_fences_a_zombie(alone: Running) -> None:
    with Wire(alone.address) as wire:
        create(wire, "t")
        old = begin(wire, "t")
        new = begin(wire, "t")
        assert new["producer_epoch"] > old["producer_epoch"]
        assert wire.ask("EndTxn", 3, transactional_id="x", committed=True, **old).error_code == 90
        late = transactional(batch(b"late"), old["producer_id"], old["producer_epoch"])
        assert produce(wire, "t", late, transaction="x").error_code == 47
        assert wire.ask("EndTxn", 3, transactional_id="x", committed=True, **new).error_code == 0
        assert seen(wire, "t") == [b"in"], "the second one"
        assert fetch(wire, "t", 2, isolation=1).last_stable_offset == 4


def memory_kb(pid: int) -> int:
    """PSS of a process."""
    for line in Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines():
        if line.startswith("Pss:"):
            return int(line.split()[1])
    raise AssertionError("no Pss")


def test_a_thousand_connections_are_cheap(alone: Running) -> None:
    """Idle memory ≤ 40 MB; a connection costs a few kilobytes, also one that announces a huge frame."""
    assert alone.process is not None
    idle_kb = memory_kb(alone.process.pid)
    assert idle_kb < 40_000
    host, port = alone.address.split(":")
    with ExitStack() as stack:
        many = [stack.enter_context(socket.create_connection((host, int(port)), TIMEOUT_S)) for _ in range(CONNECTIONS)]
        for connection in many:
            connection.sendall(struct.pack(">i", 90_000_000) + b"x" * 10)
        with Wire(alone.address) as wire:
            assert wire.ask("ApiVersions", 0).error_code == 0
        assert memory_kb(alone.process.pid) - idle_kb < 30 * CONNECTIONS


def test_a_client_that_does_not_read_costs_little(alone: Running) -> None:
    """If a client does not read responses, its requests stay in its socket."""
    assert alone.process is not None
    with Wire(alone.address) as wire, Wire(alone.address) as lazy:
        create(wire, "big")
        for _ in range(40):
            produce(wire, "big", batch(b"x" * 500_000))
        before_kb = memory_kb(alone.process.pid)
        for _ in range(200):
            send_fetch(lazy, "big", 0)
        assert wire.ask("ApiVersions", 0).error_code == 0
        assert memory_kb(alone.process.pid) - before_kb < 50_000
        assert len([lazy.answer("Fetch", 12) for _ in range(200)]) == 200


def test_journals_of_other_processes_are_topics(home: Path) -> None:
    """Journals are read-only, and readable while they grow."""
    journal = Journal.open(home / "runtime" / "system" / "requests")
    journal.append([Record(value=b"one", timestamp_ms=now_ms())])
    with running(home) as broker, Wire(broker.address) as wire:
        topic = "runtime.system.requests"
        assert [record.value for record in unpack(bytes(fetch(wire, topic, 0).records))] == [b"one"]
        send_fetch(wire, topic, 1, wait_ms=60_000)
        journal.append([Record(value=b"two", timestamp_ms=now_ms())])
        grown = wire.answer("Fetch", 12).responses[0].partitions[0]
        assert [record.value for record in unpack(bytes(grown.records))] == [b"two"]
        assert produce(wire, topic, batch(b"no")).error_code == 17


def test_a_new_journal_is_discovered_on_request(alone: Running) -> None:
    """Until then the topic is reported as unknown, which is retriable; an invalid topic would be fatal."""
    with Wire(alone.address) as wire:
        assert look_up(wire, "store.changes") == 3
        journal = Journal.open(alone.home / "runtime" / "store" / "changes")
        journal.append([Record(value=b"one", timestamp_ms=now_ms())])
        assert look_up(wire, "store.changes") == 0
        session = alone.home / "runtime" / "sessions" / "ab12"
        Journal.open(session / "requests").append([Record(value=b"ps", timestamp_ms=now_ms())])
        assert look_up(wire, "runtime.sessions.ab12.requests") == 0


def look_up(wire: Wire, topic: str) -> int:
    """Return the error code of a consumer's metadata request."""
    answer = wire.ask(
        "Metadata", 9, topics=[{"name": topic}], allow_auto_topic_creation=True,
        include_cluster_authorized_operations=False, include_topic_authorized_operations=False,
    )  # fmt: skip
    error: int = answer.topics[0].error_code
    return error


def test_an_error_with_acks_0_closes_the_connection(alone: Running) -> None:
    with Wire(alone.address) as wire:
        send_produce(wire, "nowhere", batch(b"a"), acks=0)
        assert has_ended(wire)
