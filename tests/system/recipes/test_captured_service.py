"""Change capture from `use: postgresql`."""

import sqlite3
from contextlib import closing

import psycopg
import pytest

from support.ports import free_port
from support.recipes import LOGIN, database, environment_of, service_site
from support.waiting import wait_for

STAGES = """
topics: {changes: {}}
stages:
  capture: {from: "service:db?table=t&capture=changes", to: changes}
  apply: {from: changes, sql: "select id, 2 * n as n from records", to: "sqlite:replica.db?table=t&upsert=id"}
  mirror: {from: "service:db?tables=public.*&capture=changes", to: "sqlite:mirror.db?table=*"}
"""


def test_a_table_is_replicated_and_replayed_through_a_topic() -> None:
    with service_site() as here:

        def expect(*rows: tuple[int, int]) -> None:
            with closing(sqlite3.connect(wait_for(lambda: next(here.root.rglob("replica.db"), None)))) as replica:
                wait_for(lambda: replica.execute("select id, n from t order by 1").fetchall() == list(rows), "the rows")
            with closing(sqlite3.connect(wait_for(lambda: next(here.root.rglob("mirror.db"), None)))) as mirror:
                wait_for(lambda: mirror.execute("select id, 2 * n from t").fetchall() == list(rows), "the mirror")

        here.up(base := database(free_port()) + f"  api: {{{LOGIN}}}\n")
        with psycopg.connect(environment_of(here, "api")["DATABASE_URL"], autocommit=True) as app:
            app.execute("create table t (id int primary key, n int); insert into t values (1, 1), (2, 2), (3, 3)")
            here.up(base + STAGES)
            expect((1, 2), (2, 4), (3, 6))
            app.execute("delete from t where id = 1")
            expect((2, 4), (3, 6))
            privileged = app.execute("select rolname from pg_roles where rolreplication and not rolsuper")
            assert sorted(privileged) == [("app_main.capture",), ("app_main.mirror",)]
            assert "in commit order" in here.hw("why", "capture").out
            here.hw("stage", "try", "capture").good()
            assert "t:3" in here.hw("stage", "try", "mirror").good().out

            here.hw("stop", "capture").good()
            app.execute("delete from t where id = 2")
            here.hw("stage", "replay", "capture", "--from", "earliest", "--yes").good()
            here.hw("start", "capture").good()
            expect((3, 6))
            assert len(app.execute("table pg_replication_slots").fetchall()) == 2

            app.execute("alter table t add note text default 'x'")
            wait_for(lambda: "is copied again" in here.hw("status").out, "the incident")


@pytest.mark.slow
def test_an_edited_query_file_is_reported_until_a_replay() -> None:
    stage = '{from: "service:db?table=t&capture=changes", sql: "${file:q.sql}", to: "sqlite:r.db?table=t&upsert=id"}'
    with service_site() as here:
        here.up(base := database(free_port()) + f"  api: {{{LOGIN}}}\n")
        with psycopg.connect(environment_of(here, "api")["DATABASE_URL"], autocommit=True) as app:
            app.execute("create table t (id int primary key, n int); insert into t values (1, 1), (2, 2)")
            (here.folder / "q.sql").write_text("select id, n from records")
            here.up(f"{base}stages: {{copy: {stage}}}")
            with closing(sqlite3.connect(wait_for(lambda: next(here.root.rglob("r.db"), None)))) as replica:
                wait_for(lambda: replica.execute("select n from t").fetchall() == [(1,), (2,)], "the snapshot")
            (here.folder / "q.sql").write_text("select id, 2 * n as n from records")
            here.hw("restart", "copy").good()
            app.execute("update t set n = 5 where id = 1")
            wait_for(lambda: "mixes old and new" in here.hw("status").good().out, "the warning", timeout_s=120)
            here.hw("stage", "replay", "copy", "--from", "earliest", "--yes").good()
            wait_for(lambda: "mixes old and new" not in here.hw("status").out, "its end", timeout_s=120)
