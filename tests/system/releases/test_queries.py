"""Smoke tests that query a real SQLite database, PostgreSQL server and JVM."""

import json
import sqlite3
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

import jmx_query
from headworks.host.probe import ProbeContext, ProbeResult, run_probe
from headworks.model.specs import Probe
from support.cli import Site, site
from support.foreign_clients import JAVAC
from support.ports import free_port
from support.postgresql import postgresql
from support.recipes import deploy, service_site
from support.shipped_recipes import service_of
from support.waiting import wait_for

PROGRAM = """
import java.lang.management.ManagementFactory;
import javax.management.ObjectName;

public class Orders implements OrdersMBean {
    public boolean getReady() { return Boolean.getBoolean("ready"); }
    public int getOpen() { return 7; }
    public String selfTest() { return "all is well"; }
    public static void main(String[] arguments) throws Exception {
        ManagementFactory.getPlatformMBeanServer().registerMBean(new Orders(), new ObjectName("shop:type=Orders"));
        System.out.println("open");
        Thread.sleep(86400000L);
    }
}
"""
INTERFACE = "public interface OrdersMBean { boolean getReady(); int getOpen(); String selfTest(); }"
APP = """
app: shop
release: "{release}"
services:
  orders:
    command: [java, -Dready={ready}, -Dcom.sun.management.jmxremote.port={port},
      -Dcom.sun.management.jmxremote.authenticate=false, -Dcom.sun.management.jmxremote.ssl=false, -Xmx32m, Orders]
    ready: {{log: open}}
    upgrade:
      healthy_for: 100ms
      smoke:
        - {{jmx: "shop:type=Orders#Ready", address: {port}}}
        - {{jmx: "shop:type=Orders#selfTest", address: "127.0.0.1:{port}", expect: all is well}}
        - {{sql: select 1, address: "sqlite:${{data_dir}}/shop.db"}}
"""


async def ask(kind: str, target: str, address: str, expect: str = "") -> ProbeResult:
    probe = Probe(kind, target, timeout_s=60.0, address=address, expect=expect)  # type: ignore[arg-type]
    return await run_probe(probe, ProbeContext({"PATH": "/usr/bin:/bin"}, "/"))


@pytest.fixture(scope="module")
def classes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    folder = tmp_path_factory.mktemp("java")
    (folder / "Orders.java").write_text(PROGRAM)
    (folder / "OrdersMBean.java").write_text(INTERFACE)
    subprocess.run([*JAVAC, "-d", str(folder), *map(str, folder.glob("*.java"))], check=True)
    yield folder


def test_the_java_class_matches_its_source() -> None:
    assert jmx_query.digest().encode() in jmx_query.CLASS.read_bytes(), "call `make jmx`"


async def check_sqlite(folder: Path) -> None:
    address = f"sqlite:{folder}/shop.db"
    assert (await ask("sql", "select 1", address)).detail == "unable to open database file"
    assert not (folder / "shop.db").exists()
    with sqlite3.connect(folder / "shop.db") as database:
        database.execute("create table prices (cents integer)")
    for query, expect, found in (
        ("select count(*) = 0 from prices", "", (True, "1")),
        ("select count(*) > 0 from prices", "", (False, "0")),
        ("select cents from prices", "", (False, "nothing")),
        ("select 'v7'", "v7", (True, "v7")),
        ("select 'v7'", "v8", (False, "expected v8, got v7")),
        ("select * from fruit", "", (False, "no such table: fruit")),
        ("insert into prices values (1)", "", (False, "attempt to write a readonly database")),
    ):
        assert (await ask("sql", query, address, expect))[:2] == found, query


def test_a_query_checks_an_sqlite_database(tmp_path: Path) -> None:
    import asyncio

    asyncio.run(check_sqlite(tmp_path))


async def check_postgresql(address: str) -> None:
    assert (await ask("sql", "select count(*) > 0 from pg_class", address))[:2] == (True, "true")
    assert (await ask("sql", "select false", address))[:2] == (False, "false")
    assert "read-only transaction" in (await ask("sql", "create table x ()", address)).detail
    away = await ask("sql", "select 1", f"postgresql://anna:secret@127.0.0.1:{free_port()}/x")
    assert not away.ok and "refused" in away.detail and "secret" not in away.detail


def test_a_query_checks_a_postgresql_database() -> None:
    import asyncio

    with postgresql() as server:
        asyncio.run(check_postgresql(server.url("shop")))


def release(here: Site, classes: Path, number: str, ready: str) -> Path:
    folder = here.root / "shop"
    folder.mkdir(exist_ok=True)
    for name in classes.glob("*.class"):
        (folder / name.name).write_bytes(name.read_bytes())
    (folder / "app.yaml").write_text(APP.format(release=number, ready=ready, port=free_port()))
    return folder


def test_a_release_that_fails_its_mbean_check_is_rolled_back(classes: Path) -> None:
    with site() as here:
        here.up()
        data = here.home / "modules/shop/data"
        data.mkdir(parents=True)
        sqlite3.connect(data / "shop.db").close()
        here.hw("deploy", str(release(here, classes, "1.0", "true"))).good()
        done = here.hw("deploy", str(release(here, classes, "1.1", "false")))
        assert done.code == 6 and "failed a smoke test: jmx shop:type=Orders#Ready: false" in done.err
        wait_for(lambda: here.units()["orders"]["found"] == "ready", "the release before")


@pytest.mark.slow
def test_a_smoke_test_queries_the_provisioned_database_of_its_app() -> None:
    app = """
services:
  api:
    command: [sleep, "%s"]
    ready: spawned
    upgrade: {healthy_for: 100ms, smoke: [{sql: select current_database(), address: "service:db", expect: %s}]}
"""
    with service_site() as here:
        here.up(f"services:\n  db: {json.dumps(service_of('postgresql', shared_buffers='16MB'))}\n")
        deploy(here, "shop", app % (9998, "app_shop")).good()
        failed = deploy(here, "shop", app % (9999, "other"))
        assert failed.code and "expected other, got app_shop" in failed.out + failed.err


@pytest.mark.slow
def test_an_imported_murmur_model_is_deployed_tested_and_logged(classes: Path) -> None:
    model = """
    classes : [ ems : {
        script : "sh ${version.dir}/start.sh", log : "${app.dir}/logs/ems-${run-date}.log", start-times : [ \""" ],
        upgrade-sequence : 1, smoke-test : "jmx::shop:type=Orders#Ready",
    } ]
    processes : [ { name : ems-1, type : ems, upgrade-sequence : 3 }, { name : ems-2, type : ems } ]
    """
    first, second = free_port(), free_port()
    jmx = "-Dcom.sun.management.jmxremote"
    script = f"""
    echo "starting $HEADWORKS_UNIT"; [ "$HEADWORKS_UNIT" = ems-1 ] && port={first} || port={second}
    exec java -Dready=%s {jmx}.port=$port {jmx}.host=127.0.0.1 {jmx}.authenticate=false {jmx}.ssl=false \\
        -Djava.rmi.server.hostname=127.0.0.1 -Xmx32m -cp {classes} Orders
    """
    with site() as here:
        here.up()
        (app := here.folder / "ems").mkdir()
        (app / "murmur.conf").write_text(model)
        text = here.hw("import", "murmur.conf", "--app", "ems", folder=app).good().out
        text = text.replace("'9010'", f"{first}, failures: 8").replace("'9011'", f"{second}, failures: 8")
        (app / "app.yaml").write_text(text)
        (app / "start.sh").write_text(script % "true")
        here.hw("deploy", str(app)).good()
        (app / "start.sh").write_text(script % "false")
        failed = here.hw("deploy", str(app))
        assert failed.code and "jmx shop:type=Orders#Ready" in failed.out + failed.err
        lines = [line for log in here.home.rglob("data/logs/ems-2*.log") for line in log.read_text().splitlines()]
        assert lines.count("starting ems-1") == 1 and lines.count("starting ems-2") > 1  # the second goes first
