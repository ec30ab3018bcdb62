"""Windows behind other stages on a real broker. The tests take each step and control the idle time."""

import json
import random
import sqlite3
import uuid
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from headworks.connector_api.registry import parse_address
from headworks.errors import Conflict, Refused
from headworks.model.stage.specs import StageSpec, group_of, is_topic
from headworks.operations.topics.redrive import RedriveOptions, redrive_records
from headworks.stage import assemble
from headworks.stage.windowing import upstream, window_delivery
from headworks.stage.windowing.barrier_messages import Mailbox, Reply
from headworks.stage.windowing.configured_stages import ConfiguredStages
from headworks.stage.windowing.window_delivery import WindowDelivery
from headworks.streams.client import group_offsets
from headworks.streams.client.connect import connect
from headworks.streams.client.topic_lookup import id_of
from headworks.streams.log.record_batch import Record, header_text
from support.broker_server import Running, running
from support.ports import own_folder
from support.sizes import slow_except
from support.stage_line import Line
from support.stages import consume
from support.waiting import wait_for

START_S = 1_700_002_800  # a full hour
SUMS = "select key, sum(n) as n from records group by key"


class Pipeline(Line):
    """Stages that each write to the topic of their name. Times are in seconds after `START_S`."""

    def add(self, name: str, source: str, sql: str = "", target: str = "", **fields: Any) -> None:
        source, target = self.topic(source) if is_topic(source) else source, self.topic(target or name)
        self.wiring[group_of(f"{self.app}.{name}", parse_address(target))] = source if is_topic(source) else ""
        self.specs[name] = StageSpec(source, (target,), sql, wiring=self.wiring if is_topic(source) else {}, **fields)
        self.restart(name)

    def send(self, seconds: Iterable[int], partition: int = 0, topic: str = "raw", address: str = "") -> None:
        records = [Record(b"%d" % partition, b'{"n":1}', (), (START_S + second) * 1000) for second in seconds]
        with connect(address or self.address) as client:
            producer = client.producer()
            for first in range(0, len(records), 500):
                producer.append(self.topic(topic), records[first : first + 500], partition)

    def idle(self, *names: str, rounds: int = 12) -> None:
        """Run stages as if an hour passed before each of their steps."""
        for name in names * rounds:
            for delivery in self.running[name]:
                if isinstance(delivery, WindowDelivery) and not delivery._awaited:
                    delivery._input_at -= 3600
                self.step(delivery)

    def sums(self, topic: str = "w") -> list[tuple[int, int, int]]:
        """The start, key and sum of each result."""
        return sorted(
            (record.timestamp_ms // 1000 - START_S, int(record.key or 0), json.loads(record.value or b"")["n"])
            for _, record in consume(self.address, self.topic(topic))
        )

    def dead(self, topic: str) -> list[Record]:
        return [record for _, record in consume(self.address, f"{self.topic(topic)}.dlq")]


@pytest.fixture
def pipeline(broker: Running, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Pipeline]:
    monkeypatch.setattr(assemble, "connect", lambda place, wait_s: connect(place.removeprefix("kafka://"), wait_s))
    with closing(Pipeline(broker.address, tmp_path, monkeypatch)) as instance:
        yield instance


@pytest.fixture(scope="module")
def edge() -> Iterator[Running]:
    with running(own_folder()) as broker:
        yield broker


def test_a_sparse_partition_that_runs_ahead_closes_no_window(pipeline: Pipeline) -> None:
    pipeline.add("a", "raw", "select * from records where n = 1")
    pipeline.add("w", "a", SUMS, window_s=60.0)
    pipeline.send(range(7200))
    pipeline.send(range(0, 7200, 10), 1)
    pipeline.idle("a", "w", "w")
    assert pipeline.sums() == [(start, key, n) for start in range(0, 7200, 60) for key, n in enumerate((60, 6))]


def test_a_paused_stage_keeps_a_window_open_and_is_reported(
    pipeline: Pipeline, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(window_delivery, "BLOCKED_S", 0.0)
    pipeline.add("a", "raw")
    pipeline.add("b", "a")
    pipeline.add("w", "b", SUMS, window_s=60.0)
    pipeline.send(range(20))
    pipeline.run("a", "b", "w")
    pipeline.send(range(20, 60))
    pipeline.idle("b", "w")
    assert not pipeline.sums() and f"upstream stage {pipeline.app}.a " in pipeline.running["w"][0].warning
    pipeline.run("a")
    pipeline.idle("b", "w")  # a stopped stage without a backlog delays nothing
    assert pipeline.sums() == [(0, 0, 60)] and not pipeline.running["w"][0].warning


def test_records_behind_an_open_transaction_are_awaited(pipeline: Pipeline) -> None:
    pipeline.add("w", "raw", SUMS, window_s=60.0)
    with connect(pipeline.address) as client:
        (transaction := client.transactions(pipeline.app)).append(pipeline.topic("raw"), [Record(b"1", b"{}")], 1)
        pipeline.send([1], 1)
        pipeline.send([2, 61])
        pipeline.run(*"www")
        transaction.abort()
    pipeline.idle("w")
    assert pipeline.sums() == [(0, 0, 1), (0, 1, 1), (60, 0, 1)]


@pytest.mark.parametrize("seed", slow_except(range(8), 0, 1, 2))
def test_pauses_restarts_and_partition_counts_change_no_result(pipeline: Pipeline, seed: int) -> None:
    rng, clock, expected = random.Random(seed), 10, Counter[tuple[int, int]]()
    with connect(pipeline.address) as client:
        client.add_partitions(pipeline.topic("raw"), 3)
        for topic in "xyz":
            client.create_topic(pipeline.topic(topic), rng.randint(1, 4), {})
    pipeline.add("x", "raw", instances=3)
    pipeline.running["x"] += [*pipeline.process("x", 2), *pipeline.process("x", 3)]
    pipeline.add("y", "x", "select n from records")
    pipeline.add("z", "y", SUMS, window_s=60.0, late_s=10.0, instances=2)
    pipeline.running["z"] += pipeline.process("z", 2)
    pipeline.add("w", "z", SUMS, window_s=300.0)
    stages = [(name, index) for name, instances in pipeline.running.items() for index in range(len(instances))]
    stages = [(name, index) for name, index in stages if pipeline.running[name][index]._source.open()]
    for _ in range(12):
        active = rng.sample(stages, rng.randint(4, len(stages)))
        for _ in range(8):
            clock += rng.randrange(40)
            second, key = clock - rng.randint(0, 10), rng.choice((0, 0, 0, 1, 1, 2))
            pipeline.send([second], key)
            expected[second - second % 300, key] += 1
            pipeline.step(*(pipeline.running[name][index] for name, index in rng.choices(active, k=6)))
        name, index = rng.choice(stages)
        (pipeline.running[name][index],) = pipeline.process(name, index + 1)
    pipeline.idle(*"xyzw")
    assert pipeline.sums() == sorted((*window, n) for window, n in expected.items())


def test_a_table_that_is_not_in_time_order_is_aggregated_whole(pipeline: Pipeline, tmp_path: Path) -> None:
    seconds = random.Random(0).sample(range(6000), 6000)
    with closing(sqlite3.connect(tmp_path / "in.db")) as database, database:
        database.execute("create table t(id integer primary key autoincrement, at integer)")
        database.executemany("insert into t(at) values (?)", [(START_S + second,) for second in seconds])
    pipeline.add("a", f"sqlite:{tmp_path}/in.db?table=t&by=id", "select 0 as key, 1 as n, at as time from records")
    pipeline.add("w", "a", SUMS, window_s=600.0)
    pipeline.idle("a", "w", "w")
    assert pipeline.sums() == [(start, 0, 600) for start in range(0, 6000, 600)]


def test_a_link_is_awaited_until_only_other_writers_deliver(pipeline: Pipeline, edge: Running) -> None:
    with connect(edge.address) as client:
        client.create_topic(pipeline.topic("raw"), 2, {})
    pipeline.add("a", f"kafka://{edge.address}/{pipeline.topic('raw')}")
    pipeline.add("w", "a", SUMS, window_s=60.0, upstream_timeout_s=0.0)
    pipeline.send(range(20), address=edge.address)
    pipeline.run("a", "w")
    pipeline.send(range(20, 60), address=edge.address)
    pipeline.idle("w")
    assert not pipeline.sums()
    pipeline.restart("a")
    pipeline.idle("a", "w")
    assert pipeline.sums() == [(0, 0, 60)]
    for second in (60, 120, 121):
        pipeline.send([second], topic="a")
        pipeline.run(*"www")
    assert pipeline.sums() == [(0, 0, 60), (60, 0, 1)]
    with connect(pipeline.address) as client:
        assert not [group for group in group_offsets.readers(client) if "barrier" in group]


def test_a_removed_stage_is_not_awaited(pipeline: Pipeline) -> None:
    pipeline.add("a", "raw")
    pipeline.add("w", "a", SUMS, window_s=60.0)
    pipeline.send([1])
    pipeline.run("a")
    pipeline.send([2])
    pipeline.idle("w")
    assert not pipeline.sums()
    pipeline.configure({"w": pipeline.specs["w"]})
    pipeline.idle("w")
    assert pipeline.sums() == [(0, 0, 1)]


def test_a_window_between_two_changed_stages_does_not_block_the_change(pipeline: Pipeline) -> None:
    pipeline.add("a", "raw")
    pipeline.add("w", "a", SUMS, window_s=60.0)
    pipeline.add("b", "w")
    pipeline.send(range(20))
    pipeline.run(*"awb")
    pipeline.send(range(20, 60))
    for name, source in (("c", "raw"), ("a", "c"), ("d", "w"), ("b", "d")):
        pipeline.add(name, source)
    pipeline.idle(*"cawdb")
    assert pipeline.sums("b") == [(0, 0, 20), (0, 0, 40)]


def test_rejected_records_are_dead_lettered_once_with_their_timestamps(pipeline: Pipeline) -> None:
    pipeline.add("w", "raw", SUMS, window_s=60.0)
    pipeline.send([1, 61])
    pipeline.run(*"ww")
    with connect(pipeline.address) as client:
        client.producer().append(pipeline.topic("raw"), [Record(b"0", b'{"n":', (), (START_S + 62) * 1000)], 0)
        client.add_partitions(pipeline.topic("raw"), 3)
    pipeline.send([2])
    pipeline.run("w")
    pipeline.send([3], 2)
    pipeline.restart("w")
    pipeline.idle("w")
    letters = pipeline.dead("raw")
    assert [letter.timestamp_ms // 1000 - START_S for letter in letters] == [2, 3, 62]
    assert "arrived late" in header_text(letters[0], "hw-dead-reason")
    assert pipeline.sums() == [(0, 0, 1), (60, 0, 1)]


@pytest.mark.parametrize("kind", ["topic", "sqlite"])
def test_only_refused_results_become_dead_letters(pipeline: Pipeline, tmp_path: Path, kind: str) -> None:
    sql = "select key, sum(n) as n, hex(randomblob(5000 * (sum(n) = 2))) as text from records group by key"
    target = pipeline.topic("w") if kind == "topic" else f"sqlite:{tmp_path}/out.db?table=t"
    with connect(pipeline.address) as client, closing(sqlite3.connect(tmp_path / "out.db")) as database:
        client.create_topic(pipeline.topic("w"), 1, {"max.message.bytes": "2000"})
        database.execute("create table t(n integer check (n != 2), text text)")
        pipeline.configure({"w": StageSpec(pipeline.topic("raw"), (target,), sql, window_s=60.0)})
        pipeline.send([1, 2, 61])
        pipeline.send([1, 2, 3], 1)
        pipeline.idle("w")
        pipeline.restart("w")
        pipeline.idle("w")
        assert [row[-1] for row in (*pipeline.sums(), *database.execute("select n from t"))] == [3, 1]
        assert pipeline.sums("raw.dlq") == [(0, 0, 2)]
        with pytest.raises(Refused, match="result of a window"):
            redrive_records(client, pipeline.topic("raw"), RedriveOptions())


def test_a_blocked_window_recovers_only_when_it_delivers(
    pipeline: Pipeline, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO", "headworks")
    with closing(sqlite3.connect(tmp_path / "out.db")) as database:
        database.execute("create table t(key text)")
        target = f"sqlite:{tmp_path}/out.db?table=t"
        pipeline.configure({"w": StageSpec(pipeline.topic("raw"), (target,), SUMS, window_s=60.0)})
        pipeline.send([1, 2, 61])
        pipeline.restart("w")
        stage = pipeline.running["w"][0]

        def retry() -> None:
            stage._close()
            stage._open()
            for _ in range(20):
                stage._step()

        for failures in (1, 2, 3):
            with pytest.raises(Conflict) as caught:
                retry()
            stage._report(caught.value, failures)
        assert "recovered" not in caplog.text and caplog.text.count("retrying") == 1
        database.execute("alter table t add column n")
        retry()
        assert "recovered" in caplog.text and not stage.progress.problem


def test_open_windows_of_release_4fed950a_continue(pipeline: Pipeline) -> None:
    pipeline.add("w", "raw", SUMS, window_s=60.0, late_s=10.0)
    pipeline.send([1, 61, 59, 71, 58, 72])  # that release had read four records and closed the first window
    with connect(pipeline.address) as client:
        topic, (group,) = pipeline.topic("raw"), pipeline.wiring
        note = f"stage {id_of(client, topic)[0]}/{(START_S + 60) * 1000}"
        client.commit_offsets(group, {(topic, 0): 1}, f"{note}:4")
        client.commit_offsets(group, {(topic, 1): 0}, f"{note}:0")
    pipeline.idle("w")
    assert pipeline.sums() == [(60, 0, 3)]
    assert [header_text(letter, "hw-dead-offset") for letter in pipeline.dead("raw")] == ["4"]


def test_a_redriven_record_reaches_the_target_with_its_original_timestamp(pipeline: Pipeline) -> None:
    pipeline.add("a", "raw", "select json('{') as n from records")
    pipeline.send([7])
    pipeline.run("a")
    pipeline.add("a", "raw")
    with connect(pipeline.address) as client:
        redrive_records(client, pipeline.topic("raw"), RedriveOptions())
    pipeline.run("a")
    assert pipeline.sums("a") == [(7, 0, 1)]


def test_a_search_by_time_skips_transaction_markers(pipeline: Pipeline) -> None:
    pipeline.add("copy", "raw")
    with connect(pipeline.address) as client:
        client.create_topic(pipeline.topic("copy"), 1, {})
        for second in range(3):
            pipeline.send([second])
            pipeline.run("copy")
        topic_partition = (pipeline.topic("copy"), 0)
        assert [
            client.offsets([topic_partition], (START_S + second) * 1000)[topic_partition] for second in range(4)
        ] == [0, 2, 4, 6]


def test_an_uplink_and_a_remote_window_exchange_barriers_through_librdkafka(
    pipeline: Pipeline, edge: Running, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(assemble, "connect", lambda place, _, **options: connect(place, **options))
    remote = f"kafka://{edge.address}/{pipeline.topic('remote')}"
    pipeline.add("a", "raw")
    pipeline.specs["up"] = StageSpec(pipeline.topic("a"), (remote,), wiring=pipeline.wiring)
    pipeline.configure(dict(pipeline.specs))
    pipeline.restart("up")
    pipeline.add("w", remote, SUMS, window_s=60.0)
    pipeline.send([1, 61])
    pipeline.run("a")
    pipeline.send([2], 1)
    wait_for(lambda: pipeline.run("up", "w") or pipeline.running["w"][0]._awaited, "the barrier")
    pipeline.idle("up", "w")
    assert not pipeline.sums()
    wait_for(lambda: pipeline.run("a", "up", "w") or pipeline.sums(), "the result")
    assert pipeline.sums()[:2] == [(0, 0, 1), (0, 1, 1)]


def test_the_former_group_of_a_restored_node_is_awaited_only_until_its_successor_replies(broker: Running) -> None:
    topic = f"readings{uuid.uuid4().hex[:8]}"
    label = parse_address(f"shared:{topic}").label
    with connect(broker.address) as client:
        client.create_topic(topic, 1, {})
        former, current, other = (
            Mailbox(client, topic, f"field.uplink.w{digit * 12}-00000000.to.{label}.{node}")
            for digit, node in (("1", "east"), ("2", "east"), ("3", "west"))
        )
        for mailbox in (former, current, other):
            mailbox.send(Reply())
        drain = upstream.Upstream(client, ConfiguredStages({})).drain(topic, 1.0)
        assert next(drain) == next(drain) == former.group
        current.send(Reply(current.request().token))
        assert [next(drain) for _ in range(3)][-1] == other.group
        other.send(Reply(other.request().token))
        assert not list(drain)
