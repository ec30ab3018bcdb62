"""Change capture keeps a replica equal to its source, or reports why it cannot."""

import json
import random
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, suppress
from itertools import count
from pathlib import Path
from typing import Any

import psycopg
import pytest
from msgspec.structs import replace

from headworks.connector_api.claims import Claim
from headworks.connectors.postgresql.runtime import capture_source, pgoutput
from headworks.errors import Conflict, Denied, Refused, Unavailable
from headworks.model.stage.positions import Position
from headworks.model.stage.specs import StageSpec
from headworks.records.captured_changes import with_change
from headworks.records.truncation import truncate_marker
from headworks.stage.assemble import target_of
from headworks.stage.positions.claimed_target import ClaimedTarget
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.postgresql import NO_SYNC, Server, postgresql, program
from support.routes import route, source_at, target_at
from support.stages import consume, running_stage
from support.waiting import TIMEOUT_S, wait_for

LOGICAL = (*NO_SYNC, "-c", "wal_level=logical")
LARGE = "(select string_agg(md5(random()::text), '') from generate_series(1, 500))"
TABLE = "create table t (id int primary key, n int); insert into t select n, n from generate_series(1, 5) n"
_databases = count()


def sql(url: str, statement: str) -> list[Any]:
    with psycopg.connect(url, autocommit=True) as connection:
        cursor = connection.execute(statement)
        return cursor.fetchall() if cursor.description else []


def differences(url: str, table: str, replica: str) -> int:
    query = f"select attname from pg_attribute where attrelid = '{table}'::regclass and attnum > 0 and not attisdropped"
    row = ", ".join(f'to_jsonb("{name}")' for (name,) in sql(url, query))
    left, right = f"select {row} from {table}", f"select {row} from {replica}"
    return int(
        sql(url, f"select count(*) from (({left} except all {right}) union all ({right} except all {left})) d")[0][0]
    )


def capture(url: str, target: str = "sqlite:unused?table=r", **fields: Any) -> Any:
    return source_at(f"{url}?table=t&capture=changes", target=target, **fields)


def limit_wal(server: Server, size: str) -> None:
    server.ask(f"alter system set max_slot_wal_keep_size = '{size}'")
    server.ask("select pg_reload_conf()")
    wait_for(lambda: server.ask("show max_slot_wal_keep_size") == size, "the setting")


class Replica:
    """Copies the table `t` to `r` as a delivery does, one step at a time."""

    def __init__(self, url: str) -> None:
        self.url, self.incidents, self.records = url, list[str](), list[Record]()
        self.ends = ExitStack()

    def sql(self, statement: str) -> list[Any]:
        return sql(self.url, statement)

    def start(self, options: str = "upsert=id", **fields: Any) -> None:
        self.ends.close()
        self.source = capture(self.url, report=self.incidents.append, **fields)
        self.target = target_at(f"{self.url}?table=r&{options}", report=self.incidents.append)
        self.ends.callback(self.source.close)
        self.ends.callback(self.target.close)
        self.target.write([], self.source.resume(self.target.open("t", self.source.open())))

    def step(self) -> bool:
        """Returns whether the replica has caught up."""
        for batch in self.source.read(self.target.written, 0.01):
            self.target.write(batch.records, {0: batch.following})
            self.records += batch.records
        self.source.acknowledge(self.target.written)
        return not self.source.behind(self.target.written)[0]

    def sync(self, statement: str = "select") -> None:
        self.sql(statement)
        self.source.open()
        deadline = time.monotonic() + TIMEOUT_S
        while not self.step():  # `wait_for` would hide errors
            assert time.monotonic() < deadline

    @property
    def is_equal(self) -> bool:
        return not differences(self.url, "t", "r")


@pytest.fixture(scope="module")
def shared_server() -> Iterator[Server]:
    with postgresql(LOGICAL) as server:
        yield server


@pytest.fixture
def server(shared_server: Server) -> Server:
    limit_wal(shared_server, "1GB")
    wait_for(lambda: not shared_server.ask("select 1 from pg_replication_slots where active"), "idle slots")
    shared_server.ask("select pg_drop_replication_slot(slot_name) from pg_replication_slots")
    return shared_server


@pytest.fixture
def replica(server: Server, monkeypatch: pytest.MonkeyPatch) -> Iterator[Replica]:
    monkeypatch.setattr(capture_source, "BATCH_RECORDS_MAX", 3)
    monkeypatch.setattr(capture_source, "VISIBLE_S", 0.0)
    replica = Replica(server.url(f"d{next(_databases)}"))
    with replica.ends:
        yield replica


@pytest.fixture
def bootstrap(broker: Any) -> str:
    return str(broker.address)


@pytest.fixture
def synced(replica: Replica) -> Replica:
    replica.sql(TABLE)
    replica.start()
    replica.sync()
    assert [record.key for record in replica.records] == [b"1", b"2", b"3", b"4", b"5"]
    replica.records.clear()
    return replica


VALUES = {
    "int8": ("-9223372036854775808", "0"), "float4": ("0.1", "NaN"), "float8": ("1e-300", "-Infinity"),
    "numeric": ("1.000000000000000000000001", "NaN"), "numeric(5,2)": ("1.5", "0"), "bool": ("t", "f"),
    "text": ('"ü\n\\%s', ""), "char(3)": ("a", ""), "bytea": ("\\x00ff", ""), "date": ("0044-03-15 BC", "infinity"),
    "timestamp": ("2026-01-02 03:04:05.678", "-infinity"), "timestamptz": ("2026-01-02 03:04+05:30", "0044-03-15 BC"),
    "time": ("24:00", "1:02:03.4"), "interval": ("1 year -2 days", "0"), "uuid": ("0" * 32, "f" * 32),
    "jsonb": ('{"a": [1.10]}', "null"), "json": ('"x"', " null"), "int[]": ("{1,NULL}", "{{1},{2}}"),
    "text[]": ('{"a,b",NULL,"NULL"}', "{}"), "pair": ("(1,x)", "(,)"), "mood": ("ok", "ok"), "positive": ("1", "2"),
    "inet": ("10.0.0.1", "::1/64"), "int4range": ("[1,3)", "empty"), "oid": ("1", "2"),
}  # fmt: skip


def test_snapshot_and_changes_have_the_values_and_types_of_polling(replica: Replica) -> None:
    replica.sql("create type pair as (a int, b text); create type mood as enum ('ok'); create domain positive int")
    columns = ", ".join(f'"c%{index}" {name}' for index, name in enumerate(VALUES))
    replica.sql(f"create table t (id serial primary key, {columns})")
    rows = ["(default, '" + "', '".join(row) + "')" for row in zip(*VALUES.values(), strict=True)]
    replica.sql(insert := f"insert into t values {', '.join(rows)}; insert into t default values")
    replica.start()
    assert len(replica.source.newest(2)) == 2
    assert not replica.sql("table pg_publication")
    replica.sync()
    replica.sync(insert)
    with closing(source_at(f"{replica.url}?table=t&by=id")) as polling:
        polling.open()
        captured = [with_change(record, None)[:3] for record in replica.records]
        assert captured == [record[:3] for record in polling.newest(6)]


@pytest.mark.parametrize(
    ("kind", "old", "new"),
    [("text", '"a"', '{"id": 1}'), ("text", "", "[1]"), ("bytea", "\\x00", "\\x01"), ("timestamptz", "epoch", "now")],
)
def test_a_changed_key_moves_the_row_with_its_toast_value(replica: Replica, kind: str, old: str, new: str) -> None:
    replica.sql(f"create table t (id {kind} primary key, body text); insert into t values ('{old}', {LARGE})")
    replica.start()
    for statement in ("select", f"update t set id = '{new}'", "delete from t"):
        replica.sync(statement)
        assert replica.is_equal


def test_an_interrupted_snapshot_leaves_no_stale_rows(replica: Replica) -> None:
    replica.sql(TABLE)
    replica.start()
    replica.step()
    assert len(replica.sql("table r")) == 3
    replica.start()
    replica.sync("delete from t where id = 1")
    assert replica.is_equal
    assert len(replica.sql("table pg_replication_slots")) == 1


def test_a_transaction_resumes_in_its_middle(synced: Replica) -> None:
    synced.sql("update t set id = -id; truncate t; insert into t values (9, 9)")
    while (before := len(synced.records)) < 12:
        synced.start()
        wait_for(lambda: (synced.step(), len(synced.records) > before)[1], "a batch")
    synced.sync()
    assert b" ".join(record.key or b"" for record in synced.records) == b"1 -1 2 -2 3 -3 4 -4 5 -5 hw-truncate 9"
    assert synced.is_equal
    assert not synced.incidents


def test_start_newest_skips_the_snapshot(replica: Replica) -> None:
    replica.sql(TABLE)
    replica.start(spec=replace(route().spec, start="newest"))
    replica.sync()
    replica.sync("update t set n = 0 where id = 2")
    assert replica.sql("select id, n from r") == [(2, 0)]


@pytest.mark.parametrize(
    ("statement", "is_copied"),
    [
        ("update t set n = 7; alter table t add note text; update t set note = 'x' where id = 1", False),
        ("vacuum full t", False),
        ("alter table t add note text default 'x'", True),
        ("alter table t add share float8 default random()", True),
        ("alter table t alter n type int using n * 2", True),
        ("alter table t rename n to m", True),
        (
            "alter table t replica identity default; delete from t where id = 1; alter table t replica identity full",
            True,
        ),
        ("drop table t; create table t (id int primary key, n int); insert into t values (8, 8)", True),
    ],
)
def test_ddl_is_followed_or_causes_a_new_snapshot(synced: Replica, statement: str, is_copied: bool) -> None:
    synced.sync(statement)
    assert synced.is_equal
    assert len(synced.incidents) == is_copied


def test_an_altered_type_is_reported_once_even_after_a_stop(replica: Replica, monkeypatch: pytest.MonkeyPatch) -> None:
    facts = dict[str, str]()
    monkeypatch.setattr("headworks.stage.memory.remember", facts.__setitem__)
    monkeypatch.setattr("headworks.stage.memory.recall", lambda key: facts.get(key, ""))
    replica.sql("create type mood as enum ('sad'); create type state as (moods mood[])")
    replica.sql(f"{TABLE}; alter table t add state state")
    replica.start()
    replica.sync()
    replica.sync("alter type mood add value 'glad' before 'sad'; alter type state add attribute age int")
    assert not replica.incidents
    replica.sync("alter type state rename attribute age to years")
    replica.sql("alter type mood rename value 'sad' to 'blue'")
    replica.start()
    for _ in range(3):
        replica.sync()
    assert [text.partition(" was altered")[0] for text in replica.incidents] == ["the type state", "the type mood"]


def test_generated_columns_are_captured_or_reported(replica: Replica) -> None:
    replica.sql(f"{TABLE}; alter table t add twice int generated always as (2 * n) stored")
    replica.start()
    replica.sync()
    replica.sync("update t set n = 4")
    assert ("twice" in str(replica.incidents)) != (json.loads(replica.records[-1].value or b"").get("twice") == 8)


def test_the_application_can_always_update_its_table(synced: Replica) -> None:
    synced.sql("alter table t drop constraint t_pkey; update t set n = 0")
    with pytest.raises(Conflict, match="no primary key"):
        synced.start()
    assert not synced.sql("table pg_publication")
    synced.sql("alter table t add primary key (id), replica identity default; create publication p for table t (id)")
    with pytest.raises(Conflict, match="another publication"):
        synced.start()
    synced.sql("update t set n = 1")


def test_the_owner_can_publish_for_a_reader(replica: Replica) -> None:
    replica.sql(f"{TABLE}; create role reader login replication; grant select on t to reader")
    with closing(capture(replica.url.replace("tester@", "reader@"))) as source:
        source.open()
        with pytest.raises(Denied) as denied:
            source.read(start := source.resume({}), 0)
        replica.sql(denied.value.hint.partition(": ")[2])
        source.open()
        assert source.read(start, 0)[0].records


def test_a_server_without_a_wal_limit_gets_no_slot(server: Server, replica: Replica) -> None:
    replica.sql(TABLE)
    limit_wal(server, "-1")
    with pytest.raises(Conflict, match="could fill the disk"):
        replica.start()


def fill_wal(server: Server, segments: int) -> None:
    for _ in range(segments):
        server.ask("select pg_logical_emit_message(true, '', ''), pg_switch_wal()")
    server.ask("checkpoint")


def test_a_lagging_slot_warns_and_an_idle_table_releases_wal(server: Server, synced: Replica) -> None:
    limit_wal(server, "96MB")
    fill_wal(server, 4)
    synced.source.open()
    assert "retains over half" in synced.source.warning

    def is_released() -> bool:
        synced.sync("checkpoint")
        return not synced.source.warning

    wait_for(is_released, "the slot to advance")
    assert not synced.records


def test_a_lost_slot_is_reported_and_replaced(server: Server, synced: Replica) -> None:
    synced.ends.close()
    synced.sql("delete from t where id = 1")
    limit_wal(server, "16MB")
    fill_wal(server, 3)
    synced.start()
    synced.sync()
    assert synced.is_equal
    assert "exceeded max_slot_wal_keep_size" in synced.incidents[0]


def test_a_restored_target_is_copied_again(synced: Replica) -> None:
    backup = dict(synced.target.written)
    synced.sync("delete from t where id = 1")
    synced.target.write([Record(b"1", b'{"id": 1}')], backup)
    synced.start()
    synced.sync()
    assert synced.is_equal
    assert "ahead of the target" in synced.incidents[0]


def test_a_failover_causes_a_new_snapshot(server: Server, synced: Replica) -> None:
    with postgresql(LOGICAL, primary=server) as standby:
        standby.promote()
        synced.url = synced.url.replace(str(server.port), str(standby.port))
        synced.start()
        synced.sync("delete from t where id = 1")
        assert synced.is_equal
        assert "failed over" in synced.incidents[0]
    with pytest.raises(Unavailable):
        synced.step()


def test_rows_of_other_writers_are_deleted_only_on_request(synced: Replica) -> None:
    with closing(
        ClaimedTarget(route("sqlite:x?table=x&by=id", f"{synced.url}?table=r", "main.x.to.r"), target_of)
    ) as other:
        other.open("x", [0])
    with pytest.raises(Conflict, match="rows from elsewhere"):
        synced.sync("truncate t")
    synced.start("upsert=id&truncate=false")
    synced.sync()
    assert (len(synced.sql("table r")), len(synced.incidents)) == (5, 1)
    synced.start("upsert=id&truncate=true")
    synced.sync("truncate t")
    assert synced.is_equal


def test_a_slot_from_before_a_restore_does_not_count_as_another_writer(synced: Replica) -> None:
    ((key,),) = synced.sql("select stage from headworks_positions where partition = 0")
    old, new = Claim(target="r").text, Claim(target="r", first_key="old").text
    synced.sql(f"insert into headworks_positions values ('old', -2, 0, '{old}', 0), ('{key}', -2, 0, '{new}', 0)")
    synced.sync("truncate t")
    assert synced.is_equal


def test_a_dropped_replica_is_an_incident(synced: Replica) -> None:
    synced.sql("drop table r")
    synced.start()
    synced.sync("update t set n = 0 where id = 1")
    assert synced.incidents == ["r was dropped, and lacks its earlier rows until `hw stage replay`"]


def test_several_partitions_are_refused(synced: Replica, bootstrap: str, monkeypatch: pytest.MonkeyPatch) -> None:
    synced.target.open("t", [0, 1])
    with pytest.raises(Refused, match="several partitions"):
        synced.target.write([truncate_marker(["id"], 0, 0)], {1: Position(1)})
    monkeypatch.setenv("HEADWORKS_BOOTSTRAP", bootstrap)
    with connect(bootstrap) as client:
        client.create_topic("wide", 2, {})
    synced.start(target="wide")
    with pytest.raises(Conflict, match="several partitions"):
        synced.step()


def test_the_parser_survives_damaged_messages(synced: Replica) -> None:
    synced.sql("select pg_create_logical_replication_slot('fuzz', 'pgoutput')")
    synced.sql("insert into t values (6, null); update t set n = 0; delete from t; truncate t")
    changes = (
        "pg_logical_slot_get_binary_changes('fuzz', null, null, 'proto_version', '1', 'publication_names', pubname)"
    )
    messages = [b"w" + bytes(24) + data for (data,) in synced.sql(f"select data from pg_publication, {changes}")]
    assert {message[25] for message in messages} == set(b"BRIUDTC")
    for message in (message for message in messages if message[25] in b"RIUD"):
        for length in range(len(message)):
            with pytest.raises(Conflict):
                pgoutput.parse(message[:length])
    generator = random.Random(0)
    for message in generator.choices([*messages, b"k" + bytes(17)], k=30_000):
        index = generator.randrange(len(message))
        noise = bytes(generator.choices(b"\0\1\x7f\xfftnuNOKRUDk", k=generator.randrange(4)))
        with suppress(Conflict):
            pgoutput.parse(message[:index] + noise + message[index + generator.randrange(4) :])


CHURN = f"""
\\set id random(1, 50)
update pgbench_accounts set body = {LARGE} where aid = :id;
update pgbench_accounts set abalance = abalance + 1 where aid = 51 - :id;
\\set other random(51, 10000)
delete from pgbench_accounts where aid = :other;
update pgbench_accounts set aid = -aid where aid = :other + 1;
"""


@pytest.mark.slow
def test_pgbench_is_replicated_through_kills_and_restarts(server: Server, bootstrap: str, tmp_path: Path) -> None:
    url, generator = server.url("bench"), random.Random(0)
    subprocess.run([program("pgbench"), "-iq", url], check=True, capture_output=True)
    sql(url, "delete from pgbench_accounts where aid > 10000; alter table pgbench_accounts add body text")
    sql(url, "alter table pgbench_history add hid serial primary key")
    (tmp_path / "churn.sql").write_text(CHURN)
    load = [program("pgbench"), "-n", "-c2", "-R200", "-T600", "-btpcb-like", f"-f{tmp_path}/churn.sql", url]
    tables = ("accounts", "branches", "tellers", "history")
    targets = {name: f"{url}?table={name}&upsert={name[0]}id" for name in tables}
    specs = {
        name: StageSpec(f"{url}?table=pgbench_{name}&capture=changes", (target,))
        for name, target in (targets | {"history": "history"}).items()
    }
    specs["apply"] = StageSpec("history", (targets["history"],))

    def rows(table: str) -> int:
        return len(sql(url, f"select 1 from {table}")) if sql(url, f"select to_regclass('{table}')")[0][0] else 0

    def await_progress() -> None:
        before = rows("history")
        wait_for(lambda: rows("history") > before + 50 and all(map(rows, tables)), "more changes")

    with ExitStack() as stack:
        stages = {
            name: stack.enter_context(running_stage(tmp_path, bootstrap, spec, name)) for name, spec in specs.items()
        }
        for shutdown in (signal.SIGQUIT, signal.SIGINT):
            stack.callback(stack.enter_context(subprocess.Popen(load, stderr=subprocess.DEVNULL)).kill)
            await_progress()
            for name in ("accounts", "history", generator.choice(list(stages))):
                stages[name].end(signal.SIGKILL)
                stages[name].start()
                await_progress()
            server.kill(shutdown)  # also ends pgbench
            server.start()
        wait_for(lambda: not any(differences(url, f"pgbench_{name}", name) for name in tables), "equal tables")
        assert "copied again" not in stages["apply"].log()
    assert sql(url, "select 1 from accounts where length(body) > 10000")
    assert len(consume(bootstrap, "history")) == rows("pgbench_history")
