"""Dead letters never stop a unit, and a replayed one reaches only the reader that dead-lettered it."""

import os
import sqlite3
import uuid
from collections.abc import Callable, Iterator
from contextlib import closing
from itertools import islice
from pathlib import Path

import msgspec
import pytest

from headworks.errors import Refused
from headworks.home import Layout
from headworks.model.specs import TopicSpec
from headworks.model.stage.specs import StageSpec, stage_of_group
from headworks.operations.topics.redrive import RedriveOptions, redrive_records
from headworks.stage.dead_letters import DeadLetters
from headworks.stage.delivery import Delivery
from headworks.streams.client.connect import connect
from headworks.streams.client.dead_letter_backlog import pending_dead_letters
from headworks.streams.client.dead_letter_topics import DeadLetterTopics
from headworks.streams.client.interface import KafkaClient
from headworks.streams.client.topics import empty
from headworks.streams.declared_readers import DeclaredReaders, DeclaredStage
from headworks.streams.log.record_batch import Record, header_text
from headworks.unit.topics import Topics
from support.broker_server import Running, running
from support.ports import own_folder
from support.stages import catch_up, consume, produce, stages_by_hand, values

Process = Callable[..., Delivery]
FAILS = "select json(text) as parsed from records"
FUTURE_MS = 10**13


@pytest.fixture
def client(broker: Running) -> Iterator[KafkaClient]:
    with connect(broker.address) as server:
        yield server


@pytest.fixture
def raw(client: KafkaClient) -> str:
    name = f"raw{uuid.uuid4().hex[:8]}"
    client.create_topic(name, 1, {"max.message.bytes": "3000000", "message.timestamp.after.max.ms": str(FUTURE_MS)})
    return name


@pytest.fixture
def process(broker: Running, monkeypatch: pytest.MonkeyPatch) -> Iterator[Process]:
    with stages_by_hand(broker.address, monkeypatch) as make:
        yield make


def give_up(broker: Running, topic: str, group: str = "cook") -> None:
    with closing(DeadLetters(connect(broker.address), group)) as dead:
        dead.add(topic, 0, [(Record(b"k", b'"again"'), "it is cold")])


def first(broker: Running, topic: str, group: str) -> object:
    return next(Topics(broker.address, group).read(topic)).json()


def test_a_redriven_record_reaches_only_the_target_that_rejected_it(
    broker: Running, client: KafkaClient, raw: str, process: Process
) -> None:
    strict, easy, after = (f"{raw}-{name}" for name in ("strict", "easy", "after"))
    client.create_topic(strict, 1, {"max.message.bytes": "100"})
    value = {"text": os.urandom(200).hex()}
    produce(broker.address, raw, [value])
    stages = [catch_up(process(StageSpec(item, (to,)))) for item, to in ((raw, strict), (raw, easy), (strict, after))]
    for limit in ("100", "10000"):  # the first time it is refused again
        client.change_configs(strict, {"max.message.bytes": limit})
        assert "1 record sent back" in redrive_records(client, raw, RedriveOptions())
        for item in stages:
            catch_up(item)
    assert [values(broker.address, item) for item in (strict, easy, after)] == [[value]] * 3
    assert consume(broker.address, strict)[0][1].headers == (("hw-redriven", b"2"),)


@pytest.mark.parametrize("case", ["usual", "all readers", "compacted"])
def test_redrive_options_and_compaction_decide_which_units_receive_a_record(
    broker: Running, client: KafkaClient, raw: str, case: str
) -> None:
    if case == "compacted":
        client.change_configs(raw, {"cleanup.policy": "compact"})
    give_up(broker, raw)
    redrive_records(client, raw, RedriveOptions(all_readers=case == "all readers"))
    Topics(broker.address).write(raw, "next", "other")
    assert first(broker, raw, "cook") == "again"
    assert first(broker, raw, "waiter") == ("next" if case == "usual" else "again")


def test_a_redriven_record_copied_to_another_topic_reaches_all_readers(
    broker: Running, client: KafkaClient, raw: str
) -> None:
    give_up(broker, raw)
    redrive_records(client, raw, RedriveOptions())
    client.producer().append(f"{raw}-copy", [consume(broker.address, raw)[0][1], Record(b"k", b"0")])
    assert first(broker, f"{raw}-copy", "waiter") == "again"


def test_dead_letters_from_a_table_cannot_be_redriven(
    broker: Running, client: KafkaClient, raw: str, process: Process, tmp_path: Path
) -> None:
    """The table has the name of its target, so they share the topic for dead letters."""
    with closing(sqlite3.connect(tmp_path / "db")) as database:
        database.executescript(f"create table {raw} (id integer primary key, text); insert into {raw} values (1, 'x')")
    give_up(broker, raw)
    catch_up(process(StageSpec(f"sqlite:{tmp_path}/db?table={raw}&by=id", (raw,), sql=FAILS)))
    for all_readers in (False, True):
        with pytest.raises(Refused, match=f"row 1 of the table {raw}; nothing was changed"):
            redrive_records(client, raw, RedriveOptions(all_readers=all_readers))
    assert not values(broker.address, raw)
    assert "1 skipped" in redrive_records(client, raw, RedriveOptions(skip_undeliverable=True))
    assert values(broker.address, raw) == ["again"]
    assert "0 records" in redrive_records(client, raw, RedriveOptions())


def test_a_redrive_is_refused_after_the_stage_changed_its_source(
    broker: Running, client: KafkaClient, raw: str, process: Process
) -> None:
    client.create_topic(f"{raw}-new", 1, {})
    produce(broker.address, raw, [{"text": "x"}])
    for source in (raw, f"{raw}-new"):
        catch_up(process(StageSpec(source, (f"{raw}-out",), sql=FAILS)))
    with pytest.raises(Refused, match=f"does not read the topic {raw}"):
        redrive_records(client, raw, RedriveOptions())
    assert "0 records" in redrive_records(client, raw, RedriveOptions(skip_undeliverable=True))
    assert "0 records" in redrive_records(client, raw, RedriveOptions())


def test_dead_letters_may_be_emptied(broker: Running, client: KafkaClient, raw: str) -> None:
    for _ in range(2):
        give_up(broker, raw)
        assert "1 record" in redrive_records(client, raw, RedriveOptions())
        give_up(broker, raw)
        empty(client, f"{raw}.dlq")


@pytest.mark.parametrize("how", ["batches", "transactions"])
@pytest.mark.parametrize("odd", [(2_000_000, 0), (1, FUTURE_MS), (2_000_000, FUTURE_MS)])
def test_no_dead_letter_stops_a_unit(
    broker: Running, client: KafkaClient, raw: str, how: str, odd: tuple[int, int]
) -> None:
    version = (("hw-version", b"9.0"),)
    bad = [Record(None, b"small", version), Record(None, os.urandom(odd[0]), version, odd[1])]
    client.producer().append(raw, [*bad, Record(None, b"1")])
    unit = Topics(broker.address, raw)
    unit.specs = {raw: TopicSpec(raw, accepts=(1,))}
    batches = filter(None, getattr(unit, how)(raw))
    for number, batch in enumerate(islice(batches, 2), 1):
        assert [record.json() for record in batch] == [number]
        unit.write(raw, 2)
    letters = [record for _, record in consume(broker.address, f"{raw}.dlq")]
    assert [record.value for record in letters] == [record.value for record in bad]
    assert header_text(letters[1], "hw-dead-time") == str(odd[1] or "")


def test_librdkafka_continues_after_a_rejected_record(broker: Running, client: KafkaClient, raw: str) -> None:
    letters = [Record(None, b"1"), Record(None, os.urandom(2_000_000))]
    client.change_configs(raw, {"max.message.bytes": "1000"})
    with connect(f"kafka://{broker.address}") as cluster:
        writer = cluster.transactions(raw)
        DeadLetterTopics(cluster).write_in(writer, {f"{raw}.dlq": letters})
        writer.commit("cook", {(raw, 0): 0})
        assert len(consume(broker.address, f"{raw}.dlq")) == len(letters)
        with pytest.raises(Refused, match="; 1 earlier record sent back"):
            redrive_records(cluster, raw, RedriveOptions())
    assert values(broker.address, raw) == [1]


def test_a_reason_may_quote_a_binary_key(broker: Running, raw: str) -> None:
    with closing(DeadLetters(connect(broker.address), "cook")) as dead:
        dead.add(raw, 0, [(Record(b"\xff", b"1"), "unknown key \udcff")])
    assert values(broker.address, f"{raw}.dlq") == [1]


def test_a_record_that_two_targets_reject_counts_once() -> None:
    records = [Record(None, b"bad", offset=offset) for offset in (3, 4)]
    with running(own_folder()) as server, connect(server.address) as client:
        for group, failed in (("s.to.a", records), ("s.to.b", records[:1])):
            DeadLetters(client, group).add("raw", 0, [(record, "malformed") for record in failed])
        assert pending_dead_letters(client, None, {}) == {"raw": 2}


@pytest.mark.parametrize("change", ["none", "target", "target in a cluster", "removal"])
def test_a_redrive_without_a_reader_is_refused_or_warns(broker, client, raw, process, tmp_path, *, change):
    produce(broker.address, raw, [{"text": "x"}])
    catch_up(process(StageSpec(raw, (f"{raw}-out",), sql=FAILS)))
    (group,) = (group for group in client.list_groups() if group.endswith(f".to.{raw}-out"))
    stage = DeclaredStage(raw, 1, (group if change == "none" else f"{stage_of_group(group)}.to.other",))
    readers = DeclaredReaders(stages={} if change == "removal" else {stage_of_group(group): stage})
    (tmp_path / Layout.BROKER_READERS).parent.mkdir(parents=True)
    (tmp_path / Layout.BROKER_READERS).write_bytes(msgspec.json.encode(readers))
    if "cluster" in change:
        (tmp_path / Layout.NODE_IDENTITY).mkdir(parents=True)
    if change == "target":
        with pytest.raises(Refused, match="no longer has this target"):
            redrive_records(client, raw, RedriveOptions(), tmp_path)
    summary = redrive_records(client, raw, RedriveOptions(all_readers=change == "target"), tmp_path)
    assert summary.startswith("1 record sent back")
    assert ("nobody receives" in summary) == (change in ("removal", "target in a cluster"))
