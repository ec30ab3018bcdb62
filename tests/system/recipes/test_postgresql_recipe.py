"""`use: postgresql` and `bind:` with the real server."""

import shutil
from typing import Any

import psutil
import psycopg
import pytest

from headworks.home import Layout
from support.machines import power_off
from support.ports import free_port
from support.recipes import CLIENT, IDLE, LOGIN, QUICK, database, deploy, environment_of, service_site
from support.waiting import wait_for


def query(url: str, sql: str) -> list[Any]:
    with psycopg.connect(url, autocommit=True) as connection:
        cursor = connection.execute(sql)
        return cursor.fetchall() if cursor.description else []


def is_rejected(url: str) -> bool:
    try:
        query(url, "select 1")
    except psycopg.OperationalError as error:
        return "password authentication failed" in str(error)
    return False


def test_units_share_tables_with_separate_logins_that_are_revoked() -> None:
    with service_site() as here:
        base = database(free_port()) + f"  api: {{{LOGIN}}}\n"
        here.up(base)
        server = here.units()["db"]["pid"]
        here.up(base + f"  worker: {{{LOGIN}}}\nenv: {{UNRELATED: x}}\n")
        api, worker = (environment_of(here, name)["DATABASE_URL"] for name in ("api", "worker"))
        query(worker, "create table orders as select 7 as id")
        with psycopg.connect(worker, autocommit=True) as session:
            here.up(base + f"  worker: {{{IDLE}}}\n")
            assert is_rejected(worker)
            with pytest.raises(psycopg.OperationalError):
                session.execute("select pg_sleep(30)")
        query(api, "alter table orders add note text")
        assert query(api, "select id from orders") == [(7,)]
        assert here.units()["db"]["pid"] == server
        here.hw("plan", "--detailed-exitcode").good()


@pytest.mark.slow
def test_deployed_apps_have_their_own_database_and_follow_the_service() -> None:
    with service_site() as here:
        api = f"  api: {{{LOGIN}}}\n"
        here.up(database(free_port()) + api)
        migration = """{command: [sh, -c, 'psql "$DATABASE_URL" -c "create table t ()"'], bind: db, upgrade: {}}"""
        web = f"""web: {{{CLIENT % "table t"}, {QUICK}, env: {{KEY: "${{secret:key}}"}}}}"""
        deploy(here, "shop", f"secrets: {{key: generate}}\nservices: {{{web}}}\ntasks: {{migrate: {migration}}}").good()
        assert len(environment_of(here, "web")["KEY"]) == 48
        with pytest.raises(psycopg.OperationalError, match="permission denied"):
            query(environment_of(here, "api")["DATABASE_URL"].rpartition("/")[0] + "/app_shop", "table t")
        here.hw("plan", "--detailed-exitcode").good()

        here.write("")
        assert "is still bound to main/db" in here.hw("apply").err
        here.up(database(port := free_port()) + api.replace("[db]", "{db: {app: shop}}"))
        assert query(environment_of(here, "api")["DATABASE_URL"], "table t") == []
        url = environment_of(here, "web")["DATABASE_URL"]
        assert f":{port}/" in url

        deploy(here, "shop", f"services: {{web: {{{IDLE}, {QUICK}}}}}").good()
        assert is_rejected(url)
        here.hw("rollback", "shop").good()
        assert query(environment_of(here, "web")["DATABASE_URL"], "table t") == []

        here.hw("hold", "db-accounts").good()
        blocked = deploy(here, "shop", f"services: {{idle: {{{IDLE}, {QUICK}}}}}")
        assert blocked.code == 3 and "not revoked yet" in blocked.err, blocked.err
        deploy(here, "unrelated", f"services: {{other: {{{IDLE}, {QUICK}}}}}").good()
        here.hw("unhold", "db-accounts").good()
        here.hw("upgrade", "shop", "--wait").good()
        assert is_rejected(url)

        here.up(database(port))
        assert (
            "keeps the data of shop" in deploy(here, "renamed", f"services: {{web: {{{LOGIN}, {QUICK}}}}}").good().err
        )


def test_data_survives_a_power_cut_and_a_restore_and_never_starts_empty() -> None:
    with service_site() as here:
        base = database(free_port()) + f"  api: {{{LOGIN}}}\n"
        here.up(base)
        url = environment_of(here, "api")["DATABASE_URL"]
        query(url, "create table notes as select 'CREATE ROLE postgres;' as note")
        here.up(base + f"  reader: {{{CLIENT % 'table notes'}}}\n")
        here.hw("backup", archive := str(here.root / "backup.tar.gz")).good()
        power_off(here)
        here.hw("up", "--wait").good()
        assert query(url, "table notes") == [("CREATE ROLE postgres;",)]

        here.hw("down").good()
        shutil.rmtree(here.home)
        here.hw("restore", archive).good()
        (here.home / "secrets/db.admin.password").write_text("it's rotated")
        here.hw("up", "--wait").good()
        here.until("reader", "ready")
        assert query(url, "table notes") == [("CREATE ROLE postgres;",)]

        here.hw("stop", "db").good()
        (here.home / "volumes/main/db/pgdata/PG_VERSION").write_text("9\n")
        assert here.hw("start", "db").code != 0
        assert "on data of version 9" in here.hw("logs", "db").out
        shutil.rmtree(here.home / "volumes/main/db/pgdata")
        assert "missing or empty" in here.hw("start", "db").out


@pytest.mark.slow
def test_stages_refer_to_the_service_by_name() -> None:
    rest = f"""  api: {{{CLIENT % "create table if not exists orders (id serial primary key)"}}}
topics: {{orders: {{}}}}
stages:
  read: {{from: "service:db?table=orders&by=id", to: orders, depends_on: [api]}}
  write: {{from: orders, to: "service:db?table=copies"}}
"""
    with service_site() as here:
        for expected in ([(1,)], [(1,), (2,)]):  # a new port must not repeat any record
            here.up(text := database(free_port()) + rest)
            url = environment_of(here, "api")["DATABASE_URL"]
            query(url, "insert into orders default values")
            wait_for(lambda url=url, last=expected[-1]: last in query(url, "select id from copies"), "the copy")
            assert query(url, "select id from copies order by id") == expected
        for stage in ("read", "write"):
            here.write(text.replace(f"{stage}: {{", "renamed: {"))
            assert f"formerly: {stage}" in here.hw("apply").err
        here.up(text.replace("read: {", "get: {formerly: read, ").replace("write: {", "put: {formerly: write, "))
        query(url, "insert into orders default values")
        wait_for(lambda: (3,) in query(url, "select id from copies"), "the copy")
        assert query(url, "select count(*) from copies") == [(3,)]


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("fault", ["frozen", "refusing"])
def test_a_server_that_accepts_no_logins_is_restarted(fault: str) -> None:
    with service_site() as here:
        here.up(database(free_port()))
        server = psutil.Process(here.until("db", "ready")["pid"])
        if fault == "frozen":
            server.suspend()
        else:
            (here.home / Layout.VOLUMES / "main/db/pgdata/global/pg_filenode.map").chmod(0)
        wait_for(lambda: not server.is_running(), "the end of the server", timeout_s=300)
        if fault == "frozen":
            here.until("db", "ready")
        else:
            assert here.units()["db"]["found"] != "ready"
