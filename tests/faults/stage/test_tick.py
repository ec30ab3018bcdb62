"""The stages of a worker share one fetch and one commit, and no failure of one costs a record or delays another."""

import random
import threading
from collections import Counter
from itertools import count
from types import SimpleNamespace

import pyarrow.parquet as pq
import pytest
from msgspec.structs import replace

from headworks.errors import Unavailable
from headworks.model.stage.record_counts import RecordCounts
from headworks.model.stage.specs import StageSpec
from headworks.records import frames
from headworks.stage.delivery import Delivery
from headworks.stage.kafka.fetch_buffer import FetchBuffer
from headworks.stage.polling.source import PolledSource
from headworks.stage.tick import feed, reader, seat, tick
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.modbus import modbus_server
from support.ports import free_port
from support.single_stage import SUM, SingleStage
from support.stages import consume, values
from support.ticks import worker
from support.waiting import TIMEOUT_S, wait_for

COPY = "select n from records"


class Line(SingleStage):
    """Several stages that read one topic. `process` starts one in the worker."""

    def stage(self, name, sql=COPY, **changes):
        return self.process(replace(self.spec, sql=sql, targets=(f"{self.target}.{name}",), **changes))

    def results(self, name, field="n"):
        return [value[field] for value in values(self.address, f"{self.target}.{name}")]

    def position(self, stage, partition=0):
        return self.client.committed(stage.delivery._target.key)[self.source, partition].offset


@pytest.fixture
def line(broker, monkeypatch):
    with connect(broker.address) as client, worker(broker.address, monkeypatch) as start:
        yield Line(broker.address, client, start)


@pytest.fixture
def commits(monkeypatch):
    """The topics that each shared commit has written."""
    requests, commit = [], tick.commit_shared

    def counted(client, prepared):
        requests.append([item.request.topic for item in prepared if item.request.batches])
        return commit(client, prepared)

    monkeypatch.setattr(tick, "commit_shared", counted)
    return requests


@pytest.fixture
def decoded(monkeypatch):
    """How often each stored batch was decoded, by its content."""
    counts, unpack_columns = Counter(), frames.unpack_columns

    def counted(batches):
        batches = list(map(bytes, batches))
        counts.update(batches)
        return unpack_columns(batches)

    monkeypatch.setattr(frames, "unpack_columns", counted)
    return counts


def test_stages_without_threads_share_one_decoding_and_one_commit(line, commits, decoded):
    stages = [line.stage("copy"), line.stage("sum", SUM), line.stage("quiet", f"{COPY} where n > 9")]
    for stage in stages:
        stage.seated()
    decoded.clear()
    line.send(1, 2, 3, 4)
    wait_for(lambda: all(stage.delivery.counts.received == 4 for stage in stages))
    assert list(decoded.values()) == [1]
    assert {f"{line.target}.copy", f"{line.target}.sum"} in map(set, commits)
    assert (line.results("copy"), line.results("sum", "sum")) == ([1, 2, 3, 4], [1, 3, 6, 10])
    assert (line.results("quiet"), line.position(stages[2])) == ([], 4)
    assert not any(stage.has_thread for stage in stages)


def test_a_tick_rests_for_an_archive_which_still_writes_everything_when_it_stops(line, monkeypatch, tmp_path):
    monkeypatch.setattr(reader, "PATIENCE_S_MAX", 3.0)
    archive = line.process(replace(line.spec, sql="", targets=(f"parquet:{tmp_path}/",)))
    wait_for(lambda: archive.delivery.reader.tick)
    resting = archive.delivery.reader.tick
    line.send(*range(tick.BUSY_OFFSETS_MIN))
    wait_for(lambda: archive.delivery.counts.received == tick.BUSY_OFFSETS_MIN and resting._paused_until)
    line.send(2, 3)
    archive.stop()
    assert pq.read_table(list(tmp_path.glob("*.parquet"))).num_rows == tick.BUSY_OFFSETS_MIN + 2


def test_records_that_a_backlog_check_has_fetched_are_not_read_again_from_a_shared_frame(line):
    shared = feed.Feed(lambda: None)
    subscription = shared.subscribe(line.source, {0: 0})
    fetch = SimpleNamespace(take=lambda _, offsets, wait_s: subscription.take(offsets, wait_s))
    buffer = FetchBuffer(line.client, line.source, fetch)
    line.send(1, 2)
    assert buffer.oldest_ms({0: 0})
    line.send(3, 4)
    wanted = shared.wanted()
    shared.distribute(wanted, list(line.client.fetch(wanted)))
    offsets, following = [], 0
    while following < 4:
        records, following = buffer.read({0: following}, 0.0)[0]
        offsets += [record.offset for record in records]
    assert offsets == [0, 1, 2, 3]


def test_a_slow_stage_keeps_the_thread_and_the_others_continue(line, monkeypatch):
    slow, quick = line.stage("slow").seated(), line.stage("quick").seated()
    monkeypatch.setattr(seat, "TURN_S_MAX", 0.0)
    monkeypatch.setattr(seat, "BARRED_S", 0.0)
    released, apply = threading.Event(), slow.delivery._transform.apply
    monkeypatch.setattr(slow.delivery._transform, "apply", lambda *given: released.wait(TIMEOUT_S) and apply(*given))
    for number in (1, 2, 3):
        line.send(number)
        wait_for(lambda number=number: quick.delivery.counts.received == number)
    assert slow.has_thread and line.results("slow") == []
    released.set()
    wait_for(lambda: slow.delivery.counts.received == 3)
    assert line.results("slow") == line.results("quick") == [1, 2, 3]
    slow.seated()


def test_a_fenced_stage_writes_nothing_and_the_others_continue(line, monkeypatch):
    monkeypatch.setattr("headworks.stage.delivery.BACKOFF_S_MAX", TIMEOUT_S)
    monkeypatch.setattr("headworks.stage.delivery.BACKOFF_S", TIMEOUT_S)
    old, other = line.stage("old", SUM).seated(), line.stage("other").seated()
    line.client.transactions(f"{old.delivery._route.target_group}:all")
    line.send(1)
    wait_for(lambda: old.delivery.progress.problem and other.delivery.counts.received)
    assert (line.results("old"), old.delivery.counts.received, line.results("other")) == ([], 0, [1])
    assert old.delivery._target.written[0].offset == 0 and old.delivery.progress.waiting.records == 1


def test_a_refused_record_is_dead_lettered_without_an_error(line, caplog):
    line.client.create_topic(f"{line.target}.small", 1, {"max.message.bytes": "1000"})
    small = line.stage("small", "select n, note from records").seated()
    other = line.stage("other").seated()
    line.client.producer().append(
        line.source,
        [Record(b"a", b'{"n": %d, "note": "%b"}' % (n, b"x" * size)) for n, size in enumerate((1, 2000, 1))],
    )
    wait_for(lambda: small.delivery.counts.received == other.delivery.counts.received == 3)
    assert (line.results("small"), line.results("other")) == ([0, 2], [0, 1, 2])
    assert small.delivery.counts == RecordCounts(received=3, delivered=2, dead=1) and "retrying" not in caplog.text


def test_a_deleted_topic_stops_only_its_own_reader(line):
    doomed = Line(line.address, line.client, line.process)
    stranded, other = doomed.stage("stranded").seated(), line.stage("other").seated()
    line.client.delete_topic(doomed.source)
    wait_for(lambda: stranded.delivery.progress.problem)
    line.send(1)
    wait_for(lambda: line.results("other") == [1])
    assert not other.seated().delivery.progress.problem


def test_a_transaction_that_is_too_large_to_share_commits_by_itself(line, monkeypatch):
    monkeypatch.setattr("headworks.streams.client.records.BATCH_BYTES_MAX", 200)
    stage = line.stage("sum", SUM).seated()
    line.send(*[1] * 20)
    wait_for(lambda: stage.delivery.counts.received == 20)
    assert line.results("sum", "sum") == list(range(1, 21)) and line.position(stage) == 20


def fail_at_each_step(monkeypatch):
    """Returns the failures so far. Nothing of a delivery survives one except its source, as if it had been killed."""
    chance, failures = random.Random(0), Counter()

    def or_fail(function):
        def call(*arguments):
            fate = chance.choice(["before", "after", *[""] * 8])
            result = None if fate == "before" else function(*arguments)
            if fate:
                failures[function.__name__, fate] += 1
                raise Unavailable("the broker is restarting")
            return result

        return call

    monkeypatch.setattr(tick, "commit_shared", or_fail(tick.commit_shared))
    for name in ("_deliver_input", "_conclude"):
        monkeypatch.setattr(Delivery, name, or_fail(getattr(Delivery, name)))
    return failures


def test_failures_at_each_step_of_a_tick_lose_and_repeat_nothing(line, monkeypatch):
    stages = [line.stage("copy"), line.stage("sum", SUM)]
    chance, readings = random.Random(0), []
    with monkeypatch.context() as patch:
        failures = fail_at_each_step(patch)

        def has_failed_everywhere():
            readings.append(chance.choice([1, 2, 3, 4, 7, 9]))
            line.send(readings[-1])
            return len(failures) == 6 and min(failures.values()) >= 2

        wait_for(has_failed_everywhere)
    wait_for(lambda: all(line.position(stage) == len(readings) for stage in stages[1:]))
    wait_for(lambda: len(line.results("copy")) >= len(readings))
    assert line.results("copy") == readings
    assert line.results("sum", "sum") == [sum(readings[: end + 1]) for end in range(len(readings))]


def test_polled_sources_share_a_commit_and_store_each_poll_once(line, monkeypatch, commits):
    numbers, emit, emitted = count(), PolledSource.emit, {}

    def numbered(source, records):
        emitted.setdefault(source.name, []).append(value := b'{"n": %d}' % next(numbers))
        emit(source, [Record(b"meter", value)])

    monkeypatch.setattr(PolledSource, "emit", numbered)
    with modbus_server(port := free_port()):
        source, fields = f"modbus://127.0.0.1:{port}/1?every=50ms", {"n": "holding 0 uint16"}
        stages = [line.process(StageSpec(source, (f"{line.target}{name}?every=50ms",), fields=fields)) for name in "ab"]
        wait_for(lambda: any(len(topics) == 2 for topics in commits))
        with monkeypatch.context() as patch:
            failures = fail_at_each_step(patch)
            wait_for(lambda: len(failures) == 6)
        for stage in stages:
            stage.seated().stop()
    for stage, (topic, polled) in zip(stages, sorted(emitted.items()), strict=True):
        stored = [record.value for _, record in consume(line.address, topic)]
        assert stored == polled[: len(stored)] and len(stored) >= len(polled) - 2  # polls continue during the stop
        assert [record.value for record in stage.delivery.feed.update_after(0).records] == stored[-1:]
