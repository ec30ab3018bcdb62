"""`hw service`: listing, upgrading and removing services without losing data."""

import json
import os
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psycopg
import pytest

from support import conda
from support.cli import HW, Site
from support.machines import power_off
from support.ports import free_port
from support.recipes import IDLE, environment_of, service_site
from support.volumes import allocation_pool, apply
from support.waiting import wait_for

# A server whose version is the name of its directory. Files in the site make a step hang or fail.
SERVER = """#!/bin/sh
version=$(basename "$(dirname "$0")")
while [ -e "$SITE/hang-$1" ]; do touch "$DATA/hanging-$1"; sleep 0.1; done
[ ! -e "$SITE/fail-$1-$version" ] || { echo "$1 failed" >&2; exit 78; }
case $1 in
    --version) echo "notes $version.0" ;;
    run) echo "$version" >"$DATA/version"; exec sleep 86400 ;;
    ready) grep -qx "$version" "$DATA/version" ;;
    dump) cat "$DATA/notes" ;;
    load) cat >"$DATA/notes" ;;
esac
"""
HOOKS = "{dump: [notes, dump], load: [notes, load]}"
RECIPE = """
programs: {commands: [notes], path: ["%s/*"], version_option: --version}
service:
  command: [notes, run]
  env: {DATA: "${data_dir}", SITE: "${root_dir}"}
  ready: {exec: [notes, ready]}
  restart: {prevent: [78]}
  data: %s
binding: {NOTES: "${username}"}
"""
CLIENTS = f"  api: {{{IDLE}, bind: db}}\n  spare: {{{IDLE}, bind: db}}\n"
PLATFORM = f"services:\n  db: {{use: ./notes}}\n{CLIENTS}"


@pytest.fixture
def here() -> Iterator[Site]:
    with service_site() as here:
        yield here


@pytest.fixture
def pool() -> Iterator[Path]:
    yield from allocation_pool()


def start_notes(here: Site, data: str = HOOKS) -> Path:
    """Run version 1 with some data, and install version 2. Returns the data directory."""
    (here.folder / "notes").mkdir()
    (here.folder / "notes/recipe.yaml").write_text(RECIPE % (here.root / "versions", data))
    for version in "12":
        program = here.root / "versions" / version / "notes"
        program.parent.mkdir(parents=True)
        program.write_text(SERVER)
        program.chmod(0o755)
        here.up(PLATFORM)
    (here.home / "volumes/main/db/notes").write_text("precious")
    return here.home / "volumes/main/db"


def listed(here: Site) -> Any:
    (row,) = here.hw("service", "ls", "--json").good().json["services"]
    return row


def assert_serves(here: Site, version: str) -> None:
    here.until("api", "ready")
    row = listed(here)
    assert (row["state"], row["version"], row["warnings"]) == ("ready", version, [])
    assert [Path(row["directory"], name).read_text().strip() for name in ("version", "notes")] == [version, "precious"]
    here.hw("plan", "--detailed-exitcode").good()


@pytest.mark.parametrize(
    ("data", "failures"), [(HOOKS, ("dump-1", "load-2")), ("true", ("run-2",))], ids=["dump", "copy"]
)
def test_a_failed_upgrade_is_rolled_back(here: Site, data: str, failures: tuple[str, ...]) -> None:
    start_notes(here, data)
    here.hw("hold", "spare").good()
    assert "up to date" in here.hw("service", "upgrade", "db").good().out
    assert "cannot find version 3" in here.hw("service", "upgrade", "db", "3").err
    for failure in failures:
        (here.folder / f"fail-{failure}").touch()
        result = here.hw("service", "upgrade", "db", "2")
        assert result.code == 1 and "runs the old version" in result.err, result.err
        assert_serves(here, "1")
        (here.folder / f"fail-{failure}").unlink()
    old = Path(here.hw("service", "upgrade", "db", "2", "--json").good().json["old_data"])
    assert (old / "version").read_text() == "1\n" and here.units()["spare"]["wanted"] == "held"
    here.hw("service", "rm", "db", "--old", "--yes").good()
    assert [path.name for path in old.parent.iterdir()] == ["db"]
    assert_serves(here, "2")

    (here.root / "versions/2/notes").write_text(SERVER.replace("while", "version=3\nwhile"))  # a system update
    assert here.hw("restart", "db").code == 1
    assert "its data is from version 2, but notes is version 3.0" in here.hw("why", "db").out
    old = Path(here.hw("service", "upgrade", "db", "3", "--json").good().json["old_data"])
    assert (old / "version").read_text() == "2\n"
    assert_serves(here, "3")


@pytest.mark.slow
@pytest.mark.alone  # a mount namespace of another test would keep the volume in use
@pytest.mark.parametrize(("data", "failure"), [(HOOKS, "load-2"), ("true", "run-2")], ids=["dump", "copy"])
def test_a_sized_service_is_upgraded_and_removed(pool: Path, here: Site, data: str, failure: str) -> None:
    directory = start_notes(here, data)
    here.up(PLATFORM.replace("./notes", "./notes, data: {size: 20MB}"))
    here.hw("stop", "db").good()
    apply(here, pool).good()
    here.hw("start", "db").good()
    mount = directory.readlink().parent
    (directory / "large").write_bytes(bytes(9 << 20))
    assert "a second copy of its data needs" in here.hw("service", "upgrade", "db", "2").err
    (directory / "large").unlink()
    (here.folder / f"fail-{failure}").touch()
    assert "runs the old version" in here.hw("service", "upgrade", "db", "2").err
    assert_serves(here, "1")
    (here.folder / f"fail-{failure}").unlink()
    old = Path(here.hw("service", "upgrade", "db", "2", "--json").good().json["old_data"])
    assert_serves(here, "2")
    assert old.parent == directory.resolve().parent == mount

    here.up(f"services:\n  api: {{{IDLE}}}\n")
    wait_for(lambda: "db" not in here.units(), "the exit of db")
    assert "sudo hw volume rm db.data" in here.hw("service", "rm", "db", "--yes").good().err
    assert os.listdir(mount) == ["lost+found"] and not os.listdir(directory.parent)
    here.hw("volume", "rm", "db.data", "--yes", "--directory", str(pool)).good()
    assert not mount.exists()


@pytest.mark.slow
def test_an_upgrade_resumes_after_power_cuts(here: Site) -> None:
    directory = start_notes(here)
    for step in ("dump", "load"):
        (here.folder / f"hang-{step}").touch()
        with subprocess.Popen([HW, "service", "upgrade", "db", "2"], env=here.environment()) as command:
            try:
                wait_for((directory / f"hanging-{step}").exists, f"the {step}")
                assert "in progress" in here.hw("service", "upgrade", "db").err
            finally:
                command.kill()
        power_off(here)
        (here.folder / f"hang-{step}").unlink()
        here.hw("up", "-d").good()
        assert "the upgrade of db is unfinished" in here.hw("status").out
        assert here.units()["api"]["wanted"] == "held"
        assert "unfinished" in here.hw("service", "rm", "db", "--old", "--yes").err
    journal = here.home / "runtime/service-upgrades/db.json"
    record = json.loads(journal.read_bytes())  # reduce it to the fields of version 0.2.0
    fields = "service", "old", "new", "method", "timestamp", "clients", "phase"
    journal.write_text(json.dumps({field: record[field] for field in fields}, separators=(",", ":")))
    assert "resume it with `hw service upgrade db`" in " ".join(here.hw("status").out.split())
    here.hw("service", "upgrade", "db").good()
    assert_serves(here, "2")


@pytest.mark.slow
def test_an_upgrade_can_be_aborted_and_outlasts_its_terminal(here: Site) -> None:
    directory, hang = start_notes(here), here.folder / "hang-load"
    upgrade = HW, "service", "upgrade", "db", "2"
    hang.touch()
    with subprocess.Popen(upgrade, env=here.environment()) as command:
        try:
            wait_for((directory / "hanging-load").exists, "the load")
        finally:
            command.kill()
    here.hw("service", "upgrade", "db", "--abort").good()
    assert_serves(here, "1")
    assert "no service upgrade is unfinished" in here.hw("service", "upgrade", "db", "--abort").err

    hang = hang.rename(here.folder / "hang-dump")
    terminal, tty = os.openpty()
    with subprocess.Popen(["setsid", "--ctty", *upgrade], env=here.environment(), stdin=tty, stdout=tty, stderr=tty):
        try:
            wait_for((directory / "hanging-dump").exists, "the dump")
            assert "the upgrade of db is in progress" in here.hw("status").out
        finally:
            os.close(tty)
            os.close(terminal)
            hang.unlink()
    assert_serves(here, "2")
    assert "the upgrade of db" not in here.hw("status").out


def test_backups_are_tracked_and_only_rm_deletes_data(here: Site) -> None:
    directory, record = start_notes(here), here.home / "runtime/volumes/main/db"
    wait_for(record.exists, "the volume record")
    assert "no backup" not in here.hw("status").out
    os.utime(record, (0, time.time() - 3 * 86400))
    here.hw("backup", str(here.root / "without.tar"), "--exclude", "volumes/*/db").good()
    assert "the data of db has had no backup for 3" in here.hw("status").good().out
    here.hw("backup", str(here.root / "with.tar")).good()
    assert listed(here)["last_backup_at"] and "no backup" not in here.hw("status").out

    here.hw("stop", "db").good()
    moved = directory.rename(here.root / "disk")
    assert here.hw("start", "db").code == 1
    assert all("missing or empty" in here.hw(*command).out for command in (["status"], ["why", "db"]))
    assert "missing or empty" in here.hw("service", "upgrade", "db", "2").err
    directory.symlink_to(moved)
    here.hw("service", "upgrade", "db", "2").good()
    assert_serves(here, "2")

    assert "bound to api, spare" in here.hw("service", "rm", "db", "--yes").err
    here.up()
    wait_for(lambda: "db" not in here.units(), "the removal of the unit")
    assert "unused" in here.hw("service", "ls").out
    assert "cannot find" in here.hw("service", "rm", "..", "--yes").err
    assert here.hw("service", "rm", "db").code == 2 and (moved / "notes").exists()
    here.hw("service", "rm", "db", "--yes").good()
    assert not list(here.root.glob("disk*"))
    here.up(PLATFORM)
    assert listed(here)["last_backup_at"] is None and not (directory / "notes").exists()


@pytest.mark.slow
def test_postgresql_is_upgraded_from_the_debian_version_to_18(here: Site) -> None:
    conda.channel("postgresql=18")
    here.up(f"""services:
  db: {{use: postgresql, vars: {{port: {free_port()}, shared_buffers: 16MB}}}}
  api: {{{IDLE}, bind: db, depends_on: {{migrate: succeeded}}}}
tasks:
  migrate: {{command: [sh, -c, 'psql "$DATABASE_URL" -c "create table t as select 7"'], bind: db, trigger: on-apply}}
""")
    result = here.hw("service", "upgrade", "db", "18", "--json").good().json
    assert int(result["from"]) < 18
    with psycopg.connect(environment_of(here, "api")["DATABASE_URL"]) as connection:
        connection.execute("set timezone = 'Europe/Berlin'")  # needs the relocated time zone directory
        assert connection.info.server_version // 10000 == 18
        assert connection.execute("table t").fetchall() == [(7,)]
    assert here.hw("service", "exec", "db", "psql", "-XAtc", "table t", "app_main", before=("env",)).good().out == "7\n"
    assert "HEADWORKS_BOOTSTRAP" not in environment_of(here, "db")
    here.hw("plan", "--detailed-exitcode").good()

    here.hw("stop", "db").good()
    (here.home / "volumes/main/db").rename(here.root / "new")
    Path(result["old_data"]).rename(here.home / "volumes/main/db")
    assert here.hw("start", "db").code == 1
    for command in (["status"], ["why", "db"]):
        assert f"cannot start PostgreSQL 18 on data of version {result['from']}" in here.hw(*command).out
