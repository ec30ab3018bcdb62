"""A redrive reaches only the reader that failed, and overwrites no newer record."""

import json
import sqlite3
import threading
import time
import uuid
from collections.abc import Iterator
from contextlib import closing
from types import SimpleNamespace

import pytest

from headworks.errors import Refused
from headworks.model.stage.specs import StageSpec
from headworks.operations.topics import redrive
from headworks.operations.topics.redrive import RedriveOptions, redrive_records
from headworks.stage.assemble import routes_of
from headworks.stage.dead_letters import DeadLetters, overwrites_in
from headworks.streams.client.connect import connect
from headworks.streams.client.overwrites import Overwrites
from headworks.streams.client.topics import empty
from headworks.streams.log.record_batch import Record
from support.postgresql import postgresql
from support.stages import catch_up, consume, stages_by_hand, values


class Shop:
    """Orders, and a stage that fails on the states in `rejected`."""

    def __init__(self, broker, client, process, path):
        self.address, self.client, self.process = broker.address, client, process
        self.topic, self.file = f"orders{uuid.uuid4().hex[:8]}", path / "shop.db"
        self.target = f"sqlite:{self.file}?table=orders&upsert=id"
        client.create_topic(self.topic, 1, {})

    def send(self, *orders, key=None):
        records = [Record(key, json.dumps({"id": id, "state": state}).encode()) for id, state in orders]
        self.client.producer().append(self.topic, records)

    def run(self, *rejected, id="id"):
        states = ", ".join(f"'{state}'" for state in ("", *rejected))
        sql = f"select {id}, iif(state in ({states}), json('{{' || state), state) as state from records"
        catch_up(self.process(StageSpec(self.topic, (self.target,), sql=sql)))

    def redrive(self, **options):
        return redrive_records(self.client, self.topic, RedriveOptions(**options))

    def rows(self):
        with closing(sqlite3.connect(self.file)) as database:
            return database.execute("select id, state from orders order by id").fetchall()


@pytest.fixture
def shop(broker, monkeypatch, tmp_path) -> Iterator[Shop]:
    with connect(broker.address) as client, stages_by_hand(broker.address, monkeypatch) as process:
        yield Shop(broker, client, process, tmp_path)


def test_the_dead_letters_of_a_program_do_not_reach_a_stage(shop):
    shop.target = shop.target.removesuffix("&upsert=id")
    shop.send(*((id, "open") for id in (1, 2, 3, 4)))
    records = [record for _, record in consume(shop.address, shop.topic)]
    with closing(DeadLetters(connect(shop.address), "cook")) as dead:
        dead.add(shop.topic, 0, [(records[0], "no"), (records[2], "no")])
    assert shop.redrive().endswith("2 for cook")
    shop.run()
    assert [id for id, _ in shop.rows()] == [1, 2, 3, 4]


@pytest.mark.parametrize("key", [None, b"north"])
def test_a_superseded_record_is_skipped_and_counted(shop, key):
    shop.send((8, "new"), (7, "open"), (8, "open"), (7, "shipped"), key=key)
    shop.run("open")
    summary = shop.redrive()
    assert summary.startswith("1 record sent back") and "1 skipped as superseded" in summary
    shop.run()
    assert shop.rows() == [(7, "shipped"), (8, "open")]
    assert shop.redrive().startswith("0 records")


@pytest.mark.slow
def test_a_superseded_row_stays_in_postgresql(shop):
    with postgresql() as server:
        shop.target = f"{server.url('postgres')}?table=orders&upsert=id"
        shop.send((7, "open"), (8, "open"), (7, "shipped"))
        shop.run("open")
        assert "1 skipped as superseded" in shop.redrive()
        shop.run()
        assert server.ask("select string_agg(state, ' ' order by id) from orders").strip() == "shipped open"


def test_overwrite_sends_a_superseded_record(shop):
    shop.send((7, "open"), (7, "shipped"))
    shop.run("open")
    shop.redrive(overwrite=True)
    shop.run()
    assert shop.rows() == [(7, "open")]


@pytest.mark.parametrize("every_s", [0.0, 0.001])
def test_dead_letters_of_one_row_do_not_supersede_each_other(shop, every_s):
    shop.send((7, "open"), (7, "paid"))
    shop.run("open", "paid")
    assert shop.redrive(every_s=every_s).startswith("2 records")
    shop.run("open")
    assert "1 skipped as superseded" in shop.redrive()
    assert shop.rows() == [(7, "paid")]


def test_the_copy_of_an_older_record_supersedes_nothing(shop):
    shop.send((7, "open"), (7, "paid"))
    shop.run("open", "paid")
    shop.redrive(limit=1, overwrite=True)
    shop.redrive()
    shop.run()
    assert shop.rows() == [(7, "paid")]


def test_a_record_that_arrives_during_a_redrive_supersedes_a_waiting_one(shop, monkeypatch):
    shop.send((8, "open"), (7, "open"))
    shop.run("open")
    with monkeypatch.context() as patch:
        patch.setattr(redrive, "time", SimpleNamespace(sleep=lambda _: shop.send((7, "shipped"))))
        shop.redrive(every_s=1)
    shop.run()
    assert shop.rows() == [(7, "shipped"), (8, "open")]


def test_retained_messages_are_identified_by_their_topic(shop):
    spec = StageSpec(shop.topic, ("mqtt://127.0.0.1/orders/{id}?retain=true", "mqtt://127.0.0.1/log/{id}"))
    assert [overwrites_in(route) for route in routes_of(spec, 0, threading.Event())] == [Overwrites(("id",)), None]


@pytest.mark.parametrize("key", [b"7", b'{"id": 7}', b"[7]"])
def test_a_deleted_row_does_not_return(shop, key):
    shop.send((7, "open"), key=key)
    shop.run("open")
    shop.client.producer().append(shop.topic, [Record(key, None)])
    assert "1 skipped as superseded" in shop.redrive()


@pytest.mark.parametrize("cause", ["computed key", "expired records"])
def test_the_user_decides_if_the_topic_cannot_tell(shop, cause):
    shop.send((7, "open"), (8, "new"))
    shop.run("open", id="id + 1 as id" if cause == "computed key" else "id")
    if cause == "expired records":
        empty(shop.client, shop.topic)
    with pytest.raises(Refused, match="may overwrite a newer record"):
        shop.redrive()
    assert shop.redrive(skip_undeliverable=True).endswith("1 skipped")


def test_a_computed_key_needs_no_decision_without_later_records_of_the_record_key(shop):
    shop.send((7, "open"), key=b"7")
    shop.send((8, "new"), key=b"8")
    shop.run("open", id="id + 1 as id")
    assert shop.redrive().startswith("1 record")


@pytest.mark.parametrize("compacted", ["source", "target", ""])
def test_compaction_keeps_the_newer_record(shop, compacted):
    shop.target = f"{shop.topic}-out"
    shop.client.create_topic(shop.target, 1, {})
    if compacted:
        shop.client.change_configs(shop.topic if compacted == "source" else shop.target, {"cleanup.policy": "compact"})
    shop.send((7, "open"), (7, "shipped"), key=b"7")
    shop.run("open")
    shop.redrive()
    shop.run()
    assert values(shop.address, shop.target)[-1]["state"] == ("shipped" if compacted else "open")


def dead_letter(shop, records, failed, *fields):
    """Write records, and dead-letter some of them for a reader that overwrites by these fields."""
    shop.client.producer().append(shop.topic, records)
    stored = [record for _, record in consume(shop.address, shop.topic)]
    with closing(DeadLetters(connect(shop.address), "cook", overwrites=Overwrites(fields))) as dead:
        dead.add(shop.topic, 0, [(stored[offset], "no") for offset in failed])


def test_the_record_key_and_time_can_identify_a_row(shop):
    now_ms = round(time.time() * 1000)
    instants = [(b"a", 0), (b"a", 1), (b"b", 0), (b"a", 0), (b"c", 1)]
    dead_letter(shop, [Record(key, b'{"n": 1}', (), now_ms + ms) for key, ms in instants], [0, 1, 2], "key", "time")
    assert shop.redrive().endswith("2 for cook; 1 skipped as superseded by newer records")


def test_the_search_begins_at_the_oldest_dead_letter(shop):
    dead_letter(shop, [Record(None, b'{"id": %d}' % id) for id in (7, 7, 8)], [0, 2], "id")
    assert shop.redrive().endswith("1 for cook; 1 skipped as superseded by newer records")


def test_a_copy_for_another_reader_supersedes_nothing(shop):
    recipient = (("hw-redriven-for", f"{shop.topic} waiter".encode()),)
    dead_letter(shop, [Record(None, b'{"id": 7}'), Record(None, b'{"id": 7}', recipient)], [0], "id")
    assert shop.redrive().endswith(": 1 for cook")


def test_the_user_decides_about_a_record_without_the_key_fields(shop):
    dead_letter(shop, [Record(b"k", b'{"number": 7}'), Record(b"k", b'{"id": 7}')], [0], "id")
    with pytest.raises(Refused, match="may overwrite a newer record"):
        shop.redrive()
