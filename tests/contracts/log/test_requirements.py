"""The guarantees of the log: corruption detection, rebuildable indexes and Kafka compatibility."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from headworks.errors import Corrupt, NotFound, Refused, Unavailable
from headworks.streams.log.consumer_offsets import CommittedOffset, key_of, read_committed_offset, value_of
from headworks.streams.log.journal import Journal
from headworks.streams.log.log import Log
from headworks.streams.log.partition import Partition
from headworks.streams.log.partitioner import partition_of
from headworks.streams.log.record_batch import Record
from support.log_batches import NOW_MS, sent_by, values
from support.waiting import wait_for


def fill(log: Log, records: int, name: str = "t") -> Partition:
    log.create(name, configs={"segment.bytes": "100000", "durability": "none"})
    partition = log.partition(name)
    assert isinstance(partition, Partition)
    for number in range(0, records, 100):
        batch = [Record(b"%d" % n, b"value %d" % n, (), NOW_MS + n) for n in range(number, number + 100)]
        partition.write(batch, now_ms=NOW_MS + number)
    return partition


@pytest.mark.parametrize("where", ["old", "new"])
def test_a_corrupt_byte_is_detected_and_located(tmp_path: Path, where: str) -> None:
    with Log.open(tmp_path) as log:
        folder = fill(log, 100_000).folder
        assert log.verify() == []
    segments = sorted(folder.glob("*.log"))
    assert len(segments) > 10
    victim = segments[3] if where == "old" else segments[-1]
    changed = victim.stat().st_size // 2 + 100
    with victim.open("r+b") as file:
        file.seek(changed)
        byte = file.read(1)
        file.seek(-1, os.SEEK_CUR)
        file.write(bytes([byte[0] ^ 1]))
    with Log.open(tmp_path) as log:
        (damage,) = log.verify()
        assert damage.detail["file"] == str(victim)
        assert 0 <= changed - damage.detail["position"] < 4000, "the batch that holds the byte"
        with pytest.raises(Corrupt):
            partition = log.partition("t")
            offset = int(victim.stem)
            while records := partition.records(offset):
                offset = records[-1].offset + 1


def test_no_byte_can_change_unnoticed(tmp_path: Path) -> None:
    with Log.open(tmp_path) as log:
        partition = fill(log, 0)
        starts = []
        for text in ("a", "b", "c"):
            starts.append(partition.size_bytes)
            partition.write(values(text, text * 9), now_ms=NOW_MS)
        (segment,) = partition.folder.glob("*.log")
        good = segment.read_bytes()
        for position in range(len(good)):
            segment.write_bytes(good[:position] + bytes([good[position] ^ 0x40]) + good[position + 1 :])
            (damage,) = log.verify()
            assert damage.detail["position"] == max(start for start in starts if start <= position)
        segment.write_bytes(good)
        assert log.verify() == []


def test_counts_and_settings_equal_a_recount(tmp_path: Path) -> None:
    with Log.open(tmp_path) as log:
        fill(log, 1000)
    with Log.open(tmp_path) as log:
        partition = log.partition("t")
        assert partition.count() == 1000 == sum(1 for _ in everything(partition))
        assert dict(log.topic("t").configs) == {"segment.bytes": "100000", "durability": "none"}


def everything(partition: Partition) -> list[Record]:
    out: list[Record] = []
    while batch := partition.records(out[-1].offset + 1 if out else partition.log_start):
        out += batch
    return out


def test_deleted_indexes_and_views_are_rebuilt_identically(tmp_path: Path) -> None:
    with Log.open(tmp_path) as log:
        partition = fill(log, 20_000)
        partition.append(sent_by((1, 0), 0, values("a"), transactional=True), now_ms=NOW_MS)
        partition.end_transaction(1, 0, commit=False, coordinator_epoch=0, now_ms=NOW_MS)
        partition.append(sent_by((2, 0), 0, values("b"), transactional=True), now_ms=NOW_MS)
    views = {
        path: path.read_bytes()
        for path in partition.folder.iterdir()
        if path.suffix in {".index", ".timeindex", ".json"}
    }
    assert len(views) > 10
    for path in views:
        path.unlink()
    with Log.open(tmp_path) as log:
        assert log.partition("t").offset_at(NOW_MS + 5000) == (NOW_MS + 5000, 5000)
    for path, data in views.items():
        assert path.read_bytes() == data, path.name


def test_records_are_appended_read_committed_and_found_by_key(tmp_path: Path) -> None:
    with Log.open(tmp_path) as log:
        log.create("orders", partitions=3)
        for number in range(50):
            key = b"%d" % (number % 10)
            log.partition("orders", partition_of(key, 3)).write(
                [Record(key, b"%d" % number, (), NOW_MS)], now_ms=NOW_MS
            )
        log.flush()
    with Log.open(tmp_path) as log:
        contents = [{record.key: record.value for record in everything(log.partition("orders", n))} for n in range(3)]
    assert sum(map(len, contents)) == 10, "all records of a key are in one partition"
    assert contents[partition_of(b"7", 3)][b"7"] == b"47", "in their order"


def test_committed_offsets_are_written_as_by_kafka() -> None:
    position = CommittedOffset("billing", "orders", 1, 7, "note", NOW_MS)
    assert read_committed_offset(key_of("billing", "orders", 1), value_of(position)) == position


@pytest.mark.parametrize(
    ("key", "hash_of_kafka"),
    [(b"21", -973932308), (b"foobar", -790332482), (b"a-little-bit-long-string", -985981536), (b"abc", 479470107)],
)
def test_keys_are_partitioned_as_by_kafka_clients(key: bytes, hash_of_kafka: int) -> None:
    assert partition_of(key, 1000) == (hash_of_kafka & 0x7FFFFFFF) % 1000


WRITER = """
import sys
from pathlib import Path
from headworks.streams.log.record_batch import Record
from headworks.streams.log.journal import Journal
journal = Journal.open(Path(sys.argv[1]))
for line in sys.stdin:
    journal.append([Record(b"k", line.encode(), (), 1000)])
"""


def test_journals_of_other_processes_are_read_only_topics(tmp_path: Path) -> None:
    folder = tmp_path / "journal"
    Journal.open(folder).close()
    command = [sys.executable, "-c", WRITER, str(folder)]
    with Log.open(tmp_path / "home") as log, subprocess.Popen(command, stdin=subprocess.PIPE, text=True) as writer:
        log.mount("runtime.system.requests", folder)
        partition = log.partition("runtime.system.requests")
        seen: list[Record] = []
        assert writer.stdin
        for text in ("first", "second"):
            risen: list[bool] = []
            partition.on_advance(lambda risen=risen: risen.append(True))
            print(text, file=writer.stdin, flush=True)
            wait_for(lambda risen=risen: log.refresh() or risen)
            seen += partition.records(len(seen))
        assert [record.value for record in seen] == [b"first\n", b"second\n"]
        with pytest.raises(NotFound):
            partition.read(3, 100)
        with pytest.raises(Refused):
            partition.write(values("x"), now_ms=NOW_MS)
        with pytest.raises(Refused):
            log.delete("runtime.system.requests")
        writer.stdin.close()


def test_a_failed_fsync_is_fatal(tmp_path: Path) -> None:
    log = Log.open(tmp_path)
    partition = fill(log, 100)
    reading, writing = os.pipe()
    os.dup2(writing, partition.segments.active.fd)  # a pipe cannot be synced
    with pytest.raises(Unavailable) as caught:
        wait_for_error(log)
    assert caught.value.code == "broken"
    with pytest.raises(Unavailable):
        partition.write(values("x"), now_ms=NOW_MS)
    log.close()
    os.close(reading)
    os.close(writing)


def wait_for_error(log: Log) -> None:
    partition = log.partition("t")
    assert isinstance(partition, Partition)
    partition.request_late_sync()
    wait_for(lambda: log._sync_threads._done)
    log.advance()
