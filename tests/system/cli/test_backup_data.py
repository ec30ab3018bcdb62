"""Units with `data:` on a real platform: dumps, loads, vanished data and configuration files."""

import os
import re
import shutil
import signal
import subprocess
import tarfile
from pathlib import Path

import pytest

from support.cli import Site, site
from support.kafka_cluster import make_certificates
from support.manual_postgresql import database_service, database_url
from support.modbus import modbus_server
from support.ports import free_port
from support.postgresql import program
from support.processes import alive
from support.waiting import wait_for

CONSISTENT = """select count(*), sum(abalance) = (select sum(delta) from pgbench_history),
  (select count(*) > 20 from pgbench_history) from pgbench_accounts"""
# Files in the working directory control the hooks. Loading is not idempotent.
LEDGER = """
services:
  db:
    command: [sh, -c, 'touch "$ROWS"; exec sleep 86400']
    directory: CONTROL
    env: {ROWS: "${data_dir}/db/rows", PASSWORD: open-sesame}
    ready: {exec: [sh, -c, 'test -e "$ROWS"'], timeout: 30s}
    restart: {backoff_max: 1s}
    data:
      directory: db
      dump: [sh, -c, 'if [ -e fail ]; then echo no connection $PASSWORD >&2; exit 4; fi; cat "$ROWS"']
      load:
        - sh
        - -c
        - |
          cat >> "$ROWS"
          if [ -e fail ]; then echo bad row >&2; exit 5; fi
          echo $$ >> loaders
          while [ -e hold ]; do sleep 0.1; done
  client:
    command: [sleep, "86400"]
    ready: spawned
    depends_on: [db]
"""


def query(url: str, sql: str) -> str:
    return subprocess.check_output([program("psql"), "-XAt", "-c", sql, url], text=True).strip()


def why(here: Site, unit: str) -> str:
    return " ".join(here.hw("why", unit).out.split())


def test_postgresql_under_write_load_is_restored_into_another_home() -> None:
    port = free_port()
    url = database_url(port, "shop")
    with site() as old, site() as new:
        old.up(database_service(old, port))
        query(database_url(port), "create role clerk")
        query(database_url(port), "create database shop owner clerk")
        subprocess.run([program("pgbench"), "-iq", url], check=True)
        file = str(old.root / "backup.tar")
        with subprocess.Popen([program("pgbench"), "--rate=100", "--time=3600", url]) as load:
            try:
                wait_for(lambda: query(url, CONSISTENT) == "100000|t|t", "transactions")
                backup = old.hw("backup", file, "--json").good().json
                assert load.poll() is None
            finally:
                load.kill()
        assert backup["complete"] and backup["dumps"] == ["main/db"]
        with tarfile.open(file) as archive:
            assert not [name for name in archive.getnames() if "/cluster" in name]
        old.hw("down").good()

        new.root.chmod(0o711)
        new.hw("restore", file).good()
        new.hw("up", "-d").good()
        new.until("db", "ready")
        assert query(url, CONSISTENT) == "100000|t|t"
        assert not (new.home / "volumes/main/db.dump").exists()


@pytest.mark.slow
def test_a_load_starts_over_after_a_failure_or_an_interruption(tmp_path: Path) -> None:
    fail, hold, loaders, file = (tmp_path / name for name in ("fail", "hold", "loaders", "backup.tar"))
    with site() as here:
        here.up()
        app, data = here.root / "shop", here.home / "modules/shop/data"
        app.mkdir()
        (app / "app.yaml").write_text("version: 2\napp: shop" + LEDGER.replace("CONTROL", str(tmp_path)))
        here.hw("deploy", str(app)).good()
        assert "wrote nothing to stdout" in here.hw("backup", str(file)).err
        (data / "db/rows").write_text("one row\n")
        (data / "upload").write_text("photo")
        fail.touch()
        previous, spared = file.read_bytes(), tmp_path / "backup.tar.before-incomplete"
        for _ in range(2):
            failed = here.hw("backup", str(file), "--overwrite")
            assert failed.code == 3 and "status 4: no connection" in failed.err and spared.read_bytes() == previous
        assert "open-sesame" not in failed.err
        with tarfile.open(file) as archive:
            names = archive.getnames()
        assert {"modules/shop/data/upload", "runtime/volumes/shop/@db"} <= set(names)
        assert "modules/shop/data/db/rows" not in names
        fail.unlink()
        here.hw("backup", str(file), "--overwrite").good()
        assert not spared.exists()
        here.hw("down").good()
        shutil.rmtree(here.home)

        here.hw("restore", str(file)).good()
        fail.touch()
        hold.touch()
        here.hw("up", "-d")
        wait_for(lambda: "status 5: bad row" in why(here, "shop/db"), "the failure to be reported")
        assert here.hw("status").code == 3
        fail.unlink()
        first = wait_for(lambda: int(loaders.read_text()), "the load to start")
        os.kill(here.pid("system"), signal.SIGKILL)
        wait_for(lambda: len(loaders.read_text().split()) == 2, "the load to start over")
        assert not alive(first) and here.units()["client"]["pid"] is None

        (data / "db/rows").write_text("partial")
        here.hw("backup", str(file), "--overwrite").good()
        with tarfile.open(file) as archive:
            assert archive.getmember("volumes/shop/db.dump").size == len("one row\n")
        here.hw("down").good()
        hold.unlink()
        here.hw("up", "-d").good()
        here.until("client", "ready")
        assert (data / "db/rows").read_text() == "one row\n" and (data / "upload").read_text() == "photo"

        (data / "db/rows").write_text("newer rows\n")
        here.hw("restart", "shop/db").good()
        here.hw("down").good()
        assert here.hw("backup", str(file), "--overwrite", "--json").good().json["dumps"] == []
        with tarfile.open(file) as archive:
            assert archive.getmember("modules/shop/data/db/rows").size == len("newer rows\n")


def test_backups_handle_exclusions_configuration_files_and_vanished_data(tmp_path: Path) -> None:
    with site() as here:
        (here.folder / "serve.sh").write_text('cd "$1"; echo $WORD >> rows; touch debug.log; echo up; exec sleep 86400')
        (here.folder / ".env").write_text("WORD=hello\n")
        here.up("""
classes:
  server: {command: [sh, serve.sh, "${data_dir}"], env_file: .env, ready: {log: up}, restart: {backoff_max: 1s}}
services:
  db: {class: server, data: {exclude: "*.log"}}
  cache: {class: server, data: {backup: false}}
""")
        data, record = here.home / "volumes/main/db", here.home / "runtime/volumes/main/db"
        for arguments in (["missing", "--keep", "1"], ["missing/"]):
            assert "the directory does not exist" in here.hw("backup", *arguments).err
        backup = here.hw("backup", str(tmp_path), "--json").good().json
        assert {omission["name"] for omission in backup["omitted"]} == {"volumes/main/cache", "volumes/main/db/*.log"}
        complete = Path(backup["file"]).rename(tmp_path / "test-2020-01-01T000000Z.tar.gz")

        wait_for(record.exists, "the record of the data")
        shutil.rmtree(data)
        here.hw("restart", "db")
        wait_for(lambda: "held data and is now missing or empty" in why(here, "db"), "the refusal")
        incomplete = here.hw("backup", str(tmp_path), "--keep", "1", "--json")
        assert incomplete.code == 3 and "not saved: volumes/main/db" in incomplete.err and complete.exists()
        restored = here.hw("--home", str(here.root / "copy"), "restore", incomplete.json["file"])
        assert restored.code == 3 and "not saved: volumes/main/db" in restored.err
        assert (here.root / "copy/runtime/volumes/main/db").exists() and not data.exists()
        record.unlink()
        here.until("db", "ready")

        here.hw("down").good()
        shutil.rmtree(here.home)
        shutil.rmtree(here.folder)
        advice = here.hw("restore", str(complete), folder=here.root).good().err
        assert os.listdir(data) == ["rows"] and os.listdir(data.parent) == ["db"]
        subprocess.run(["sh", "-c", re.findall("`(mkdir .*)`", advice)[0]], check=True)
        here.hw("up", ".", "--wait").good()
        here.until("cache", "ready")
        here.until("db", "ready")
        assert (data / "rows").read_text() == "hello\nhello\n"


def test_the_files_of_a_stage_are_saved(tmp_path: Path) -> None:
    make_certificates(tmp_path)
    with site() as here:
        files = {
            "site list.csv": "meter,site\nm1,North\n",
            "ca.pem": (tmp_path / "ca.pem").read_text(),
            "notes.csv": "",
        }
        for name, text in files.items():
            (here.folder / name).write_text(text)
        here.up("""
topics: {meters: {}}
stages:
  join:
    from: meters
    lookup: {sites: "csv:site%20list.csv?every=1m"}
    sql: select site from records join sites using (meter)
    to: "https://127.0.0.1:1/readings?ca=ca.pem"
""")
        with tarfile.open(here.hw("backup", str(tmp_path), "--json").good().json["file"]) as archive:
            assert {Path(name).name for name in archive.getnames()} & files.keys() == {"site list.csv", "ca.pem"}


def test_a_restored_platform_lists_a_device_that_has_fallen_silent(tmp_path: Path) -> None:
    def keys(here: Site) -> list[str]:
        return [device["key"] for device in here.hw("values", "devices", "--json").good().json["devices"]]

    with site() as here, site() as new:
        with modbus_server(port := free_port()):
            here.up(f'stages: {{tank: {{from: "modbus://127.0.0.1:{port}/1", fields: {{m: holding 0 int16}}, to: a}}}}')
            wait_for(lambda: keys(here) == ["tank"])
        here.hw("stop", "tank").good()
        new.hw("restore", here.hw("backup", str(tmp_path), "--json").good().json["file"]).good()
        here.hw("down").good()
        new.hw("up", "-d").good()
        assert keys(new) == ["tank"]


def test_only_active_releases_keep_their_virtualenv(tmp_path: Path) -> None:
    with site() as here:
        here.up()
        for release in ("v1", "v2"):
            (tmp_path / "app.yaml").write_text(f"""
version: 2
app: shop
release: {release}
build: [[python3, -m, venv, --without-pip, .venv]]
services:
  web:
    command: [.venv/bin/python, -c, "import signal; signal.pause()", {release}]
    upgrade: {{healthy_for: 100ms}}
""")
            here.hw("deploy", str(tmp_path)).good()
        here.hw("backup", str(here.root / "backup.tar")).good()
        here.hw("down").good()
        shutil.rmtree(here.home)
        here.hw("restore", str(here.root / "backup.tar")).good()
        assert [path.parent.name for path in here.home.glob("modules/shop/version/*/.venv")] == ["v2"]
        here.hw("up", "-d").good()
        here.hw("rollback", "shop", "v1").good()
        assert Path(f"/proc/{here.until('web', 'ready')['pid']}/cwd").resolve().name == "v1"


@pytest.mark.slow
def test_postgresql_in_an_app_survives_deployments_and_a_rename() -> None:
    port, started = free_port(), "select pg_postmaster_start_time()"
    url, migration = database_url(port), 'tasks:\n  migrate: {command: ["true"], upgrade: {}, depends_on: [db]}\n'
    with site() as here:
        app = f"version: 2\napp: shop\n{database_service(here, port, in_app=True)}{migration}"
        source = here.root / "shop"
        source.mkdir()
        here.up()

        def deploy(text: str) -> None:
            (source / "app.yaml").write_text(text)
            here.hw("deploy", str(source)).good()

        deploy(app)
        query(url, "create table orders as select 7")
        started_at = query(url, started)
        deploy(f"{app}# edited\n")
        here.hw("rollback", "shop").good()
        assert query(url, started) == started_at
        deploy(app.replace("  db:", "  pg:").replace("[db]", "[pg]"))
        assert query(url, "table orders") == "7" and query(url, started) != started_at
        assert "postmaster.pid" not in here.hw("logs", "shop/pg").good().out
        here.hw("rollback", "shop").good()
        assert query(url, "table orders") == "7"
