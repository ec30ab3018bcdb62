"""The option `retention` of a table, and the time index. `tests/faults/stage/test_recompute.py` has PostgreSQL."""

import sqlite3
import time
from contextlib import closing

import pytest

from headworks.connector_api.claims import Claim
from headworks.connector_api.registry import TARGETS, parse_address
from headworks.foundation.timeline import timeline_of
from headworks.model.stage.positions import Position
from headworks.stage.databases import table_retention
from headworks.stage.databases.table_positions import POSITIONS, REPLICATED
from headworks.stage.positions.table_slots import CLAIM
from headworks.streams.log.record_batch import Record
from support.routes import target_at


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HEADWORKS_HOME", str(tmp_path))


def execute(statement, *values):
    with closing(sqlite3.connect("out.db")) as database, database:
        return [row[-1] for row in database.execute(statement, values)]


def written(*ages_h, options="table=t&retention=10h"):
    target = target_at(f"sqlite:out.db?{options}")
    target.open("raw", [0])
    records = [Record(b"k", b'{"age":%d}' % age, (), int(time.time() - age * 3600) * 1000) for age in ages_h]
    target.write(records, {0: Position(1)})
    return closing(target)


def test_a_backlog_expires_in_slices_and_then_periodically(monkeypatch):
    monkeypatch.setattr(table_retention, "BATCH_ROWS", 2)
    monkeypatch.setattr(table_retention, "SLICE_S", 0)
    with written(11, 9, 13, 12, -50) as target:
        target.tick()
        assert execute("select age from t") == [11, 9, -50]
        target.tick()
        execute("update t set time = 0")
        target.tick()
        assert execute("select age from t") == [9, -50] and not target.warning


def test_a_step_of_the_clock_expires_nothing(tmp_path, monkeypatch):
    with written(11, 9) as target:
        later = timeline_of(tmp_path).now().wall + 10**8
        monkeypatch.setattr(time, "time", lambda: later)
        target.tick()
    assert execute("select age from t") == [9]


def test_a_table_that_the_user_created_is_left_alone():
    execute("create table t (time real, age)")
    with written(11) as target:
        target.tick()
        assert "did not create" in target.warning and execute("select age from t") == [11]


@pytest.mark.parametrize(
    ("obstacle", "repair", "reason"),
    [
        (
            f"insert into {POSITIONS} (stage, partition, epoch, position, note) "
            f"values ('other', {CLAIM}, 0, 0, '{Claim(target='t').text}')",
            f"delete from {POSITIONS} where stage = 'other'",
            "another stage",
        ),
        (
            f"insert into {POSITIONS} (stage, partition, epoch, position, note) "
            f"values ('replica', {REPLICATED}, 0, 0, 't')",
            f"delete from {POSITIONS} where stage = 'replica'",
            "another stage",
        ),
        ("alter table t rename time to at", "alter table t rename at to time", "no column `time`"),
        ("create trigger x before delete on t begin select raise(abort, 'audit'); end", "drop trigger x", "audit"),
    ],
)
def test_an_obstacle_is_a_warning_until_it_is_removed(monkeypatch, obstacle, repair, reason):
    monkeypatch.setattr(table_retention, "INTERVAL_S", 0)
    with written(11) as target:
        execute(obstacle)
        target.tick()
        assert reason in target.warning and execute("select age from t") == [11]
        execute(repair)
        target.tick()
        assert not target.warning and execute("select age from t") == []


@pytest.mark.parametrize("table", ["t", "main.t"])
def test_new_tables_and_old_ones_with_a_retention_get_an_index(table):
    plan = "explain query plan select * from t where time between 1 and 2"
    with written(11, options=f"table={table}") as target:
        target.tick()
    assert "USING INDEX" in execute(plan)[0] and execute("select age from t") == [11]
    (index,) = execute("select name from pragma_index_list('t')")
    execute(f"drop index {index}")
    with written(options=f"table={table}&retention=1d") as target:
        target.tick()
    assert "USING INDEX" in execute(plan)[0]


@pytest.mark.parametrize(
    "text",
    [
        *(f"parquet:a?retention={value}" for value in ("0", "12m", "", "-1d", "99999d", "soon")),
        *(f"sqlite:a?retention=1d&table={table}" for table in ("*", "t&upsert=*", "t&upsert=id&from_table=t")),
    ],
)
def test_a_dangerous_retention_is_rejected(text):
    address = parse_address(text)
    assert "`retention`" in str(TARGETS[address.kind].problem(address))
