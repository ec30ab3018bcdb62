"""Off-site backups with an unreachable repository, damaged data, a second copy, and a new machine."""

import json
import os
import re
import shutil
import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg
import pytest

from headworks.config.recipes.pins import read_pins
from headworks.operations.offsite.shipping import locked
from support import conda, seaweedfs
from support.cables import cables
from support.cli import SLEEPER, Site, site
from support.ports import free_port
from support.processes import started
from support.recipes import IDLE, database, environment_of, service_site
from support.restic_repository import create_repository, create_repository_for, password_of, upload_repository
from support.waiting import wait_for

MANUAL = "every: 36500d, keep_for: 36500d"


def conditions(here: Site) -> dict[str, str]:
    return {item["id"]: item["text"] for item in here.hw("status", "--json").json["conditions"]}


def backups(here: Site) -> list[dict]:
    return here.hw("backup", "--list", "--json").good().json["backups"]


@pytest.mark.slow
def test_scheduled_backups_to_s3_survive_an_outage_of_the_store() -> None:
    with seaweedfs.running() as endpoint, cables() as network, service_site() as here:
        store_port = int(endpoint.rpartition(":")[2])
        port = network.line(None, store_port)
        env = {"AWS_ACCESS_KEY_ID": seaweedfs.KEY, "AWS_SECRET_ACCESS_KEY": "${secret:offsite}"}
        settings = {"to": f"s3:http://127.0.0.1:{port}/lake/plant", "env": env, "every": "10s", "drill_every": "10s"}
        here.hw("secret", "set", "offsite", before=("sh", "-c", f'printf %s "{seaweedfs.SECRET}" | "$@"', "sh")).good()
        here.hw("secret", "set", "backup.admin.password", "--generate").good()
        create_repository_for(here.home, here.root / "empty")
        upload_repository(here.root / "empty", seaweedfs.client(endpoint), "lake", "plant")
        here.up(f"backup: {json.dumps(settings)}\n" + database(free_port()) + f"  api: {{{IDLE}, bind: [db]}}\n")
        wait_for(lambda: here.hw("status", "--json").json["offsite"][0]["drill_at"], "a scheduled drill")
        network.goals[port] = free_port()
        url, server = environment_of(here, "api")["DATABASE_URL"], here.units()["db"]["pid"]
        here.until("backup", "failed")
        with psycopg.connect(url, autocommit=True) as db:
            db.execute("create table t as select 'during the outage'")
        assert "main/backup" in conditions(here) and here.units()["db"]["pid"] == server
        assert seaweedfs.SECRET not in here.hw("logs", "backup").good().out
        network.goals[port] = store_port
        kit = here.root / "kit"
        kit.write_text(here.hw("backup", "--kit").good().out)
        here.hw("backup").good()
        here.hw("secret", "rotate", "backup.admin.password").good()
        kit.write_text(here.hw("backup", "--kit").good().out)
        assert "removed 1 earlier key" in here.hw("backup", "--revoke").good().out
        here.hw("down").good()
        shutil.rmtree(here.home)
        here.hw("restore", str(kit)).good()
        with psycopg.connect(url) as db:
            assert db.execute("table t").fetchall() == [("during the outage",)]


def test_revoking_kits_waits_for_a_backup_in_progress() -> None:
    with service_site() as here, ThreadPoolExecutor() as threads:
        here.up(f"backup: {{to: {here.root / 'repository'}, {MANUAL}}}\n")
        create_repository(here.root / "repository", "earlier", password_of(here.home))
        here.hw("backup", "--kit").good()
        with locked(here.home, "backup") as lock:
            revocation = threads.submit(here.hw, "backup", "--revoke")
            waiter = re.compile(rf"-> .*:{os.fstat(lock).st_ino} ")
            wait_for(lambda: revocation.done() or waiter.search(Path("/proc/locks").read_text()), "the command")
            assert not revocation.done()
        assert "removed 1 earlier key" in revocation.result().good().out


def test_a_lost_slot_and_a_damaged_repository_are_noticed() -> None:
    with service_site() as here:
        repository = here.root / "repository"
        text = database(free_port()).replace("16MB", "16MB, max_slot_wal_keep_size: 48MB")
        here.up(f"backup: {{to: {repository}, {MANUAL}}}\n{text}")
        create_repository_for(here.home, repository)
        here.hw("backup").good()
        repository.rename(here.root / "unmounted")
        assert here.hw("backup").code and "has disappeared" in here.hw("backup").err and not repository.exists()
        psql = ("service", "exec", "db", "--", "psql", "-XAtq")
        segment = ("-c", "insert into t values (1)", "-c", "select pg_switch_wal()")
        here.hw(*psql, "-c", "create table t (n int)", *segment * 6, "-c", "checkpoint").good()
        assert here.hw(*psql, "-c", "select wal_status from pg_replication_slots").good().out == "lost\n"

        (here.root / "unmounted").rename(repository)
        here.hw("backup").good()
        here.hw("backup", "--drill").good()
        assert "offsite:drill" not in conditions(here)
        for pack in (path for path in (repository / "data").glob("*/*") if path.stat().st_size > 100_000):
            pack.chmod(0o600)
            with pack.open("r+b") as file:
                file.write(os.urandom(100_000))
        assert here.hw("backup", "--drill").code == 1 and "drill failed" in conditions(here)["offsite:drill"]
        here.hw("backup").good()
        here.hw("backup", "--drill").good()


def test_a_drill_fails_if_a_server_cannot_start_and_reaches_no_other_server() -> None:
    with service_site() as here, socket.create_server(("127.0.0.1", 0)) as bystander:
        recipe = here.folder / "ledger"
        recipe.mkdir()
        (recipe / "run.sh").write_text(
            f'touch "$DATA/started"; curl -sm5 127.0.0.1:{bystander.getsockname()[1]}; echo no luck >&2\n'
            '[ ! -e "$DATA/poison" ] && touch "$DATA/up" && exec sleep 86400'
        )
        service = {
            "command": ["sh", "run.sh"],
            "env": {"DATA": "${data_dir}"},
            "ready": {"exec": ["rm", "${data_dir}/up"], "within": "5m"},
            "data": {"snapshot": "pause"},
        }
        (recipe / "recipe.yaml").write_text(json.dumps({"service": service}))
        here.write(f"backup: {{to: {here.root}/repository, {MANUAL}}}\nservices: {{ledger: {{use: ./ledger}}}}")
        here.hw("up", "-d").good()
        create_repository_for(here.home, here.root / "repository")
        bystander.accept()[0].close()
        here.until("ledger", "ready")
        data = here.home / "volumes/main/ledger"
        (data / "started").unlink()
        here.hw("backup").good()
        assert "started: ledger" in here.hw("backup", "--drill").good().out
        bystander.setblocking(False)
        with pytest.raises(BlockingIOError):
            bystander.accept()
        assert not (data / "started").exists()

        (data / "poison").touch()
        here.hw("backup").good()
        assert "ledger cannot serve the backup" in here.hw("backup", "--drill").err
        assert "no luck" in conditions(here)["offsite:drill"]

        bystander.close()
        os.kill(here.units()["ledger"]["pid"], signal.SIGKILL)
        wait_for(lambda: here.units()["ledger"]["found"] in ("backoff", "retrying", "failed"), "a crash loop")
        failing = here.hw("backup")
        assert failing.code == 3 and "ledger is failing" in failing.err
        assert [backup["complete"] for backup in backups(here)] == [True, True, False]
        (here.root / "kit").write_text(here.hw("backup", "--kit").good().out)
        refused = here.hw("--home", str(here.root / "copy"), "restore", str(here.root / "kit"))
        assert refused.code == 2 and f"--at {backups(here)[1]['id']}" in refused.err


@pytest.mark.slow
def test_a_dump_is_streamed_and_its_failure_makes_the_backup_incomplete() -> None:
    with site() as here:
        rows, kit = here.home / "volumes/main/ledger/rows", here.root / "kit"
        hooks = {"dump": ["cat", "${data_dir}/rows"], "load": ["cp", "/dev/stdin", "${data_dir}/rows"]}
        ledger = {"command": ["sleep", "86400"], "ready": {"exec": ["true"]}, "data": hooks}
        here.up(f"backup: {{to: {here.root}/repository, {MANUAL}}}\nservices: {json.dumps({'ledger': ledger})}")
        create_repository_for(here.home, here.root / "repository")
        for reason in ("No such file", "wrote nothing"):
            failed = here.hw("backup")
            assert failed.code == 3 and reason in failed.err, failed.err
            rows.touch()
        rows.write_text("one row")
        assert "s after the rest: volumes/main/ledger" in here.hw("backup").good().err
        kit.write_text(here.hw("backup", "--kit").good().out)
        here.hw("down").good()
        shutil.rmtree(here.home)
        here.hw("restore", str(kit)).good()
        assert rows.read_text() == "one row"


@pytest.mark.slow
def test_a_copy_does_not_write_to_the_repository_of_its_original() -> None:
    with site() as original, site() as copy:
        original.up(f"backup: {{to: {original.root}/repository, {MANUAL}}}{SLEEPER}")
        create_repository_for(original.home, original.root / "repository")
        original.hw("backup").good()
        (kit := copy.root / "kit").write_text(original.hw("backup", "--kit").good().out)
        config = original.write(f"backup: {{to: {original.root}/repository, {MANUAL}}}{SLEEPER}# edited").read_text()
        assert "in the future" in copy.hw("restore", str(kit), "--at", "2999-01-01").err
        restored = copy.hw("restore", str(kit))
        assert restored.code == 3 and "stop it before" in restored.err
        assert (original.folder / "platform.yaml").read_text() == config
        assert "its original runs in" in copy.hw("backup").err and len(backups(original)) == 1

        original.hw("down").good()
        assert "postponed" in copy.hw("backup", env={"HEADWORKS_UNIT": "backup"}).good().err
        copy.hw("backup").good()
        original.hw("backup").good()  # as if it had only been cut off
        assert "still writes to the repository" in copy.hw("backup").err
        copy.hw("backup", "--force").good()
        assert len(backups(original)) == 4

        shutil.rmtree(copy.home)
        copy.hw("restore", str(kit), "--no-start").good()
        original.hw("backup", "--force").good()
        assert "still writes to the repository" in copy.hw("backup").err


@pytest.mark.slow
def test_the_lock_of_a_killed_restic_is_removed() -> None:
    with site() as here:
        here.up(f"backup: {{to: {here.root}/repository, {MANUAL}}}{SLEEPER}")
        create_repository_for(here.home, here.root / "repository")
        here.hw("backup").good()
        env = here.environment(**json.loads(here.hw("backup", "--kit").good().out)["env"])
        index = next((here.root / "repository/index").iterdir())
        index.rename(here.root / "index")
        os.mkfifo(index)  # restic holds its lock while it waits for this file
        with started(["restic", "check"], env=env):
            wait_for(lambda: any((here.root / "repository/locks").glob("?" * 64)), "the lock")
        (here.root / "index").rename(index)
        assert "already locked" in here.hw("backup").err
        here.hw("backup").good()


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_a_restore_without_restic_falls_back_to_the_dump_for_a_newer_postgresql() -> None:
    """The new machine downloads both from conda-forge, which has only a newer PostgreSQL here."""
    conda.channel("postgresql=18")
    conda.channel("restic")
    with service_site() as here:
        here.up(
            f"backup: {{to: {here.root}/repository, {MANUAL}}}\n{database(free_port())}  api: {{{IDLE}, bind: [db]}}"
        )
        create_repository_for(here.home, here.root / "repository")
        url, old = environment_of(here, "api")["DATABASE_URL"], read_pins(here.home)
        with psycopg.connect(url, autocommit=True) as db:
            db.execute("create table t as select 'dumped'")
            here.hw("backup").good()
            db.execute("insert into t values ('only in the WAL')")
            here.hw("backup").good()
        (kit := here.root / "kit").write_text(here.hw("backup", "--kit").good().out)
        here.hw("down").good()
        shutil.rmtree(here.home)
        config = (here.folder / "platform.yaml").read_text()
        here.write("# a placeholder")

        hide = f"mount -t tmpfs none /usr/lib/postgresql && mount --bind /dev/null {shutil.which('restic')}"
        restored = here.hw("restore", str(kit), before=("unshare", "--mount", "sh", "-c", f'{hide} && exec "$@"', "sh"))
        assert f"needs version {old['db'].programs.version}, and this machine has 18" in restored.err
        assert restored.code == 3
        assert (here.folder / "platform.yaml").read_text() == config
        assert "placeholder" in (here.folder / "platform.yaml.before-restore").read_text()
        here.hw(*re.findall(r"run `hw (.*) -d` to start", restored.err)[0].split(), "--wait").good()
        with psycopg.connect(url) as db:
            assert db.execute("table t").fetchall() == [("dumped",)] and db.info.server_version >= 180000
        assert read_pins(here.home)["backup"].programs.packages
        for options in ((), (), ("--drill",)):
            here.hw("backup", *options).good()
