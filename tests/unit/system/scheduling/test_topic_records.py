"""Data triggers read a topic's log files directly, without the broker."""

import json
import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from headworks.core.scheduling.data_triggers import updated_input
from headworks.errors import Refused
from headworks.home import Layout
from headworks.model.events import DataArrived
from headworks.model.scheduling.trigger_input import INPUT_ITEMS_MAX, InputItem, TriggerInput, WatchedInput
from headworks.model.scheduling.triggers import Data
from headworks.model.specs import TopicSchema, TopicSpec
from headworks.model.state import Now
from headworks.streams.log.journal import Journal
from headworks.streams.log.log import Log
from headworks.streams.log.record_batch import Record
from headworks.streams.log.recovery import redo_replay
from headworks.streams.log.recovery.inventory import POINT_NAME
from headworks.streams.log.recovery.recovery_point import decode_point
from headworks.system.runs.run_input import remove_run_input, write_run_input
from headworks.system.scheduling.streams_engine import StreamsEngine
from headworks.system.scheduling.topic_records import TopicWatch, reread
from headworks.system.scheduling.topic_source import next_offset
from support.log_batches import sent_by
from support.waiting import wait_for

NOW = Now(1000.0, 1_790_000_000.0)
NOW_MS = 1_790_000_000_000


@pytest.fixture
def log(tmp_path: Path) -> Iterator[Log]:
    with Log.open(tmp_path) as opened:
        yield opened


def write(log: Log, *values: bytes, partition: int = 0, key: bytes | None = b"k") -> None:
    records = [Record(key, value, (("site", b"north"),), NOW_MS) for value in values]
    log.partition("raw", partition).write(records, now_ms=NOW_MS)
    log.flush()


class Trigger:
    """A watch and the state that the loop would have committed."""

    def __init__(self, home: Path, **more: object) -> None:
        self.trigger = Data(topic="raw", **more)  # type: ignore[arg-type]
        self.streams = StreamsEngine(str(home))
        self.watched: WatchedInput | None = None
        self.restart()

    def restart(self) -> None:
        """A new process."""
        self.watch = TopicWatch(self.streams, "main/a", self.trigger)

    def look(self, steady: float = 1000.0) -> DataArrived | None:
        """Poll once and commit."""
        now = Now(steady, NOW.wall)
        event = self.watch.poll(self.watched, now)
        if event is not None:
            self.watched = updated_input(event, self.watched or WatchedInput(last_at=steady), now)
        return event

    def offsets(self) -> list[tuple[str, int]]:
        """The pending offsets after a few polls."""
        for _ in range(5):
            self.look()
        assert self.watched is not None
        return [(arrival.place, arrival.number) for arrival in self.watched.pending]


def test_a_new_trigger_begins_at_the_end_and_a_new_partition_at_its_first_record(log: Log, tmp_path: Path) -> None:
    log.create("raw", partitions=1)
    write(log, b"1", b"2")
    trigger = Trigger(tmp_path)
    assert trigger.offsets() == []
    write(log, b"3")
    log.grow("raw", 2)
    write(log, b"4", partition=1)
    assert trigger.offsets() == [("0", 2), ("1", 0)]
    trigger.restart()
    assert trigger.offsets() == [("0", 2), ("1", 0)]


@pytest.mark.parametrize("has_read_a_match", [False, True])
def test_a_task_that_moves_here_resumes_where_its_last_node_stopped(
    log: Log, tmp_path: Path, has_read_a_match: bool
) -> None:
    """A node polls before it has the task's lease. The previous node's state then replaces its own."""
    log.create("raw", partitions=1)
    previous = Trigger(tmp_path)
    assert previous.offsets() == []
    write(log, b"1")
    successor = Trigger(tmp_path)
    assert successor.offsets() == []
    if has_read_a_match:
        write(log, b"2")
        assert successor.offsets() == [("0", 1)]
    successor.watched = previous.watched
    assert successor.offsets() == [("0", 0), ("0", 1)][: 1 + has_read_a_match]


def test_a_topic_created_later_is_read_from_its_first_record(log: Log, tmp_path: Path) -> None:
    trigger = Trigger(tmp_path)
    assert trigger.offsets() == []
    log.create("raw", partitions=1)
    write(log, b"1")
    assert trigger.offsets() == [("0", 0)]


def test_a_recreated_topic_counts_as_new(log: Log, tmp_path: Path) -> None:
    log.create("raw", partitions=1)
    write(log, b"1")
    trigger = Trigger(tmp_path)
    assert trigger.offsets() == []
    log.delete("raw")
    log.create("raw", partitions=1)
    write(log, b"2", b"3", b"4")
    assert trigger.offsets() == [("0", 0), ("0", 1), ("0", 2)]


def test_a_trigger_restarts_at_the_first_record_after_its_log_was_moved(log: Log, tmp_path: Path) -> None:
    log.create("raw", partitions=2)
    trigger = Trigger(tmp_path)
    trigger.look()
    write(log, b"1", b"2", b"3")
    write(log, b"1", partition=1)
    assert len(trigger.offsets()) == 4
    assert trigger.watched is not None
    trigger.watched = msgspec.structs.replace(trigger.watched, pending=())  # runs have them
    (tmp_path / "data/raw-0").rename(tmp_path / "elsewhere")
    trigger.restart()
    event = trigger.look()
    assert event is not None and event.cut == {"0": 0}
    assert [note.kind for note in trigger.watch.news] == ["TopicReplaced"]
    assert trigger.look() is None and not trigger.watch.news
    with Log.open(_copy_of_metadata(tmp_path)) as again:  # `hw topic repair` has the broker start again
        write(again, *[b"new"] * 5)
        (tmp_path / "again/data/raw-0").rename(tmp_path / "data/raw-0")
        assert trigger.offsets() == [("0", number) for number in range(5)]


def _copy_of_metadata(home: Path) -> Path:
    """A home of the same topics, without their records."""
    (home / "again/metadata").mkdir(parents=True)
    shutil.copy(home / "metadata/raw.json", home / "again/metadata")
    (home / "again/data/raw-0").mkdir(parents=True)
    return home / "again"


def test_a_running_trigger_rereads_an_older_log_from_its_first_record(log: Log, tmp_path: Path) -> None:
    log.create("raw", partitions=1)
    trigger = Trigger(tmp_path)
    trigger.look()
    write(log, b"1")
    backup = shutil.copytree(tmp_path / "data/raw-0", tmp_path / "backup")
    write(log, b"2", b"3")
    assert trigger.offsets() == [("0", 0), ("0", 1), ("0", 2)]
    (tmp_path / "data/raw-0").rename(tmp_path / "elsewhere")
    backup.rename(tmp_path / "data/raw-0")
    assert trigger.offsets() == [("0", 0)]


def test_only_records_that_are_gone_are_dropped_with_the_end_of_a_partition() -> None:
    waiting = tuple(InputItem(partition, number, 1.0) for partition, number in (("0", 3), ("0", 8), ("1", 9)))
    event = DataArrived("main/a", Data(topic="raw"), cut={"0": 5})
    updated = updated_input(event, WatchedInput({"0": 10, "1": 10}, waiting), NOW)
    assert (updated.places, updated.pending) == ({"0": 5, "1": 10}, (waiting[0], waiting[2]))


def test_a_truncated_log_is_reported_once_before_any_commit(log: Log, tmp_path: Path) -> None:
    log.create("raw", partitions=1)
    write(log, b"older")
    watched = WatchedInput({"0": 3, f"@{StreamsEngine(str(tmp_path)).open('raw').id()}": 0})
    watch = TopicWatch(StreamsEngine(str(tmp_path)), "main/a", Data(topic="raw"))
    looks = [(watch.poll(watched, NOW), len(watch.news)) for _ in range(2)]
    assert looks[0][0] is looks[1][0] is not None
    assert [news for _, news in looks] == [1, 0]


def test_a_compacted_log_is_not_mistaken_for_a_truncated_log(log: Log, tmp_path: Path) -> None:
    log.create("raw", partitions=1)
    write(log, b"1", b"2", b"3")
    log.partition("raw").roll()
    log.flush()
    folder = tmp_path / "data/raw-0"
    (folder / f"{0:020}.log").write_bytes(b"")  # as if compaction had left nothing of it
    assert next_offset(folder) == 3


def test_a_trigger_keeps_its_position_until_the_redo_log_is_replayed(
    log: Log, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    log.create("raw", partitions=1)
    trigger, partition = Trigger(tmp_path), log.partition("raw")
    partition.write([Record(b"k", b"0", (), NOW_MS)], now_ms=NOW_MS, coordinator=True, sync=False)
    partition.flush()  # leaves no sync in a thread, which could cover the next record too
    assert trigger.offsets() == []
    partition.write([Record(b"k", b"1", (), NOW_MS)], now_ms=NOW_MS)
    wait_for(lambda: trigger.offsets() == [("0", 1)], "the record in the redo log")
    point = decode_point((partition.folder / POINT_NAME).read_bytes())
    assert point.synced < point.written
    os.truncate(partition.folder / f"{0:020}.log", point.synced)
    monkeypatch.setattr(redo_replay, "boot_id", lambda: bytes(16))  # after a power cut
    trigger.restart()
    assert trigger.look() is None and not trigger.watch.news


def test_a_transaction_is_seen_before_its_marker_is_synced(log: Log, tmp_path: Path) -> None:
    log.create("raw", partitions=1)
    write(log, b"0")
    trigger, partition = Trigger(tmp_path), log.partition("raw")
    assert trigger.offsets() == []
    partition.append(sent_by((7, 0), 0, [Record(b"k", b"1", (), NOW_MS)], transactional=True), now_ms=NOW_MS)
    log.flush()
    assert trigger.offsets() == []
    partition.commit_decided(7, 0, now_ms=NOW_MS)
    assert trigger.offsets() == [("0", 1)]


def test_unsynced_records_are_seen_at_once(log: Log, tmp_path: Path) -> None:
    log.create("raw", partitions=1, configs={"durability": "none"})
    partition = log.partition("raw")
    partition.write([Record(b"k", b"0", (), NOW_MS)], now_ms=NOW_MS)
    trigger = Trigger(tmp_path)
    assert trigger.offsets() == []
    before = (partition.folder / POINT_NAME).read_bytes()
    partition.write([Record(b"k", b"1", (), NOW_MS)], now_ms=NOW_MS)
    assert trigger.offsets() == [("0", 1)]
    assert (partition.folder / POINT_NAME).read_bytes() == before


def test_unmatched_records_are_ignored_without_a_commit(log: Log, tmp_path: Path) -> None:
    log.create("raw", partitions=1)
    write(log, b"before")
    trigger = Trigger(tmp_path, key="k*", where='value.t > 80 and headers.site == "north"')
    trigger.look()
    write(log, b'{"t": 70}', b"no json", b"\xff\xfe", b"", b"[" * 100_000)
    write(log, b'{"t": 90}', key=b"other")
    write(log, b'{"t": 90}', key=None)
    assert trigger.look() is None
    write(log, b'{"t": 90}')
    assert trigger.offsets() == [("0", 8)]


def test_records_beyond_the_run_limit_stay_in_the_topic(log: Log, tmp_path: Path) -> None:
    log.create("raw", partitions=1)
    trigger = Trigger(tmp_path)
    trigger.look()
    write(log, *[b"1"] * (INPUT_ITEMS_MAX + 7))
    assert len(trigger.offsets()) == INPUT_ITEMS_MAX
    assert trigger.watched is not None
    trigger.watched = msgspec.structs.replace(trigger.watched, pending=())
    assert trigger.offsets() == [("0", INPUT_ITEMS_MAX + number) for number in range(7)]


def test_arrival_reports_for_absence_triggers_are_throttled(log: Log, tmp_path: Path) -> None:
    log.create("raw", partitions=1)
    write(log, b"before")
    trigger = Trigger(tmp_path, absent_s=60.0)
    trigger.look()
    write(log, b"1")
    assert trigger.look(1001.0) is not None
    write(log, b"2")
    assert trigger.look(1002.0) is None
    assert trigger.look(1008.0) is not None
    assert trigger.watched == WatchedInput(trigger.watched.places, (), 1008.0) if trigger.watched else False


def test_a_run_gets_exactly_its_own_records(log: Log, tmp_path: Path) -> None:
    log.create("raw", partitions=2)
    trigger = Trigger(tmp_path, where="value != 2")
    trigger.look()
    write(log, b"1", b"2", b'"three"', b"four", b"\xff")
    write(log, b"6", partition=1)
    trigger.offsets()
    assert trigger.watched is not None
    trigger_input = TriggerInput("raw", trigger.watched.pending)
    given = write_run_input(StreamsEngine(str(tmp_path)), "main/a#7", trigger_input, None)
    lines = [json.loads(line) for line in Path(given["HEADWORKS_RECORDS"]).read_text().splitlines()]
    assert [line["value"] for line in lines] == [1, "three", "four", {"base64": "/w=="}, 6]
    location = {"topic": "raw", "partition": 0, "offset": 0, "time": NOW_MS / 1000}
    assert lines[0] == {**location, "key": "k", "headers": {"site": "north"}, "value": 1}
    assert given["HEADWORKS_RECORDS_COUNT"] == "5"
    remove_run_input(str(tmp_path), "main/a#7")
    assert not Path(given["HEADWORKS_RECORDS"]).exists()
    log.delete("raw")
    with pytest.raises(Refused, match="was already deleted"):
        write_run_input(StreamsEngine(str(tmp_path)), "main/a#8", trigger_input, None)


def test_a_trigger_and_its_run_get_records_of_the_current_version(log: Log, tmp_path: Path) -> None:
    log.create("raw", partitions=1)
    sql = "select *, case level when 9 then 'high' else level * 100 end as percent from records"
    schema = TopicSchema('{"properties": {"percent": {"type": "integer"}}}', "1.1", convert={"1.0": sql})
    streams = StreamsEngine(str(tmp_path), declared={"raw": TopicSpec("raw", schema=schema)}.get)
    trigger = Trigger(tmp_path, where="value.percent > 50 or value.level == 9")
    trigger.streams = streams
    trigger.restart()
    trigger.look()
    old = [Record(b"k", b'{"level":%s}' % level, (("hw-version", b"1.0"),), NOW_MS) for level in (b"0.1", b"0.7", b"9")]
    log.partition("raw", 0).write(old, now_ms=NOW_MS)
    log.flush()
    assert [number for _, number in trigger.offsets()] == [1, 2]
    assert trigger.watched is not None
    lines = reread(streams, TriggerInput("raw", trigger.watched.pending))
    assert [json.loads(line)["value"] for line in lines] == [{"level": 0.7, "percent": 70}, {"level": 9}]


# --- events of the platform


def test_events_are_read_locally_despite_external_kafka_or_corruption(tmp_path: Path) -> None:
    folder = tmp_path / Layout.EVENTS
    journal = Journal.open(folder)
    for text in (b'"first"', b'"damaged"', b'"last"'):
        journal.append([Record(b"1", text, (), NOW_MS)])
    journal.close()
    (segment,) = folder.glob("*.log")
    segment.write_bytes(segment.read_bytes().replace(b"damaged", b"demaged"))
    source = StreamsEngine(str(tmp_path), "kafka:127.0.0.1:1").open("events")
    assert source.id() and source.partitions() == ["0"]
    stored_values, offset = [], 0
    while offset < 3:
        records, offset = source.read("0", offset)
        stored_values += [record.value for record in records]
    assert stored_values == [b'"first"', b'"last"']
    assert source.read("0", 3) == ([], 3) and source.ends(["0"], 0) == {"0": 3}
    source.close()


def test_a_redriven_dead_letter_triggers_only_its_unit(log: Log, tmp_path: Path) -> None:
    log.create("raw", partitions=1)
    trigger = Trigger(tmp_path)
    assert trigger.offsets() == []
    records = [Record(None, b"1", (("hw-redriven-for", value),), NOW_MS) for value in (b"raw main.b", b"raw main.a")]
    log.partition("raw", 0).write(records, now_ms=NOW_MS)
    log.flush()
    assert trigger.offsets() == [("0", 1)]
