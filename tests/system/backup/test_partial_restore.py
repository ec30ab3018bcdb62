"""`hw restore --only` restores one item beside the current data. A failed dump leaves other databases running."""

import json
import shutil

import psycopg
import pytest

from support.cli import Site
from support.orders import UNLOADABLE
from support.ports import free_port
from support.recipes import IDLE, QUICK, database, deploy, environment_of, service_site


def query(url: str, sql: str) -> list:
    with psycopg.connect(url, autocommit=True) as connection:
        cursor = connection.execute(sql)
        return cursor.fetchall() if cursor.description else []


def records(here: Site, topic: str) -> list[str]:
    return here.hw("topic", "tail", topic, "--from", "earliest", "--raw").good().out.split()


def test_a_single_database_service_topic_or_volume_can_be_restored() -> None:
    with service_site() as here:
        head = f"backup: {{to: {here.root}/repository, every: 36500d, keep_for: 36500d}}\n"
        head += "topics: {orders: {}}\nvolumes: {uploads: {}}\n" + database(free_port())
        api = f'  api: {{{IDLE}, bind: [db], env: {{FILES: "${{volume:uploads}}"}}}}\n'
        here.up(head + api)
        url, uploads = environment_of(here, "api")["DATABASE_URL"], here.home / "volumes/main/uploads.volume"
        kit, archive, large = here.root / "kit", str(here.root / "backup.tar"), b"x" * (40 << 20)
        query(url, "create table t as select 1 as n")
        (uploads / "photo").write_bytes(large)  # too large to be copied into the cut
        here.hw("topic", "produce", "orders", "1").good()
        here.hw("backup", "--kit", before=("sh", "-c", f'umask 022; exec "$@" >{kit}', "sh")).good()
        assert kit.stat().st_mode & 0o777 == 0o600
        here.hw("backup").good()
        here.hw("backup", archive).good()
        query(url, "update t set n = 2")
        (uploads / "photo").write_text("new")
        here.hw("topic", "produce", "orders", "2").good()

        for source, name in ((str(kit), "a"), (archive, "b")):
            for subject in ("database:db/main", "topic:orders", "volume:uploads"):
                here.hw("restore", source, "--only", subject, "--as", name).good()
            assert query(f"{url.rpartition('/')[0]}/app_{name}", "table t") == [(1,)]
            assert records(here, name) == ["1"]
            assert (here.home / f"volumes/main/{name}.volume/photo").read_bytes() == large
        here.hw("restore", str(kit), "--only", "service:db", "--as", "old").good()
        old = f"  old: {{use: postgresql, vars: {{port: {free_port()}}}}}\n  reader: {{{IDLE}, bind: [old]}}\n"
        here.up(head + api + old)
        assert query(environment_of(here, "reader")["DATABASE_URL"], "table t") == [(1,)]

        refusals = {"service:db": "db", "volume:uploads": "uploads", "database:db/main": "main", "topic:none": "c"}
        for subject, name in refusals.items():
            assert here.hw("restore", archive, "--only", subject, "--as", name).code
        assert query(url, "table t") == [(2,)] and records(here, "orders") == ["1", "2"]
        assert (uploads / "photo").read_text() == "new"
        assert not list(here.home.glob("runtime/offsite/headworks-copy-*"))


@pytest.mark.slow
def test_a_dump_that_fails_leaves_the_other_databases_running() -> None:
    with service_site() as here:
        here.up(database(free_port()) + f"  api: {{{IDLE}, bind: [db]}}\n")
        deploy(here, "shop", f"services: {{web: {{{IDLE}, {QUICK}, bind: [db]}}}}").good()
        broken, intact = (environment_of(here, name)["DATABASE_URL"] for name in ("api", "web"))
        query(broken, UNLOADABLE)
        heading = '-- Database "app_main" dump'
        query(intact, f"create table t as select '{heading}' as line")
        archive = here.root / "backup.tar"
        here.hw("backup", "-", before=("sh", "-c", f'exec "$@" >{archive}', "sh")).good()
        here.hw("down").good()
        shutil.rmtree(here.home)

        assert "from its dump, because --dumps" in here.hw("restore", str(archive), "--dumps").good().err
        here.hw("up", "-d")
        here.until("web", "ready")
        assert query(intact, "table t") == [(heading,)]
        with pytest.raises(psycopg.OperationalError, match="too many connections"):
            query(broken, "select 1")
        status = here.hw("status", "--json")
        (fault,) = status.json["faults"]
        assert status.code == 3 and "unaccent" in fault["text"] and "db.dump.failed" in json.dumps(fault)

        dump = here.home / "volumes/main/db.dump.failed"
        dump.write_text(dump.read_text().replace("lower(unaccent(", "lower(public.unaccent("))
        reload = ("service", "exec", "db", "--", "sh", "load.sh", "app_main")
        here.hw(*reload, before=("sh", "-c", f'exec "$@" <{dump}', "sh")).good()
        dump.unlink()
        assert query(broken, "select name from product where slug(name) = 'cafe'") == [("Café",)]
        here.hw("status").good()
