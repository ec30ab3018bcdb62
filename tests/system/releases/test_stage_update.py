"""Running platforms of 0.2.0 and 0.5.0 are updated to this version while numbered records flow through stages."""

import os
import shutil
import signal
import sqlite3
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from headworks.host.processes import arguments, process_tree
from headworks.host.stage_workers import worker_of
from headworks.streams.address import bootstrap_of
from support import platform_versions as versions
from support.cli import Site, site
from support.ports import free_port
from support.receivers import http_server
from support.released_site import released_site
from support.stages import values
from support.waiting import wait_for

RELEASE = "bd649225"
NOTE = "  store: since 0.3.0, a new table"
STAGES = ("copy", "double", "store")
UNITS = """
topics: {numbers: {}}
services:
  write: {command: [python, write.py], ready: spawned, restart: never}
stages:
  copy: {from: numbers, to: copies}
  double: {from: copies, to: doubled, sql: "select n, 2 * n as twice from records"}
  store: {from: doubled, to: "sqlite:numbers.db?table=numbers"}
"""
RULE = """
alerts:
  to: URL
  rules: {overflow: {topic: levels, when: level > 3}}
"""
WRITE = """
import itertools, pathlib, time
from headworks.unit import topics

for n in itertools.count():
    topics.write("numbers", {"n": n})
    if pathlib.Path("finish").exists():
        break
    time.sleep(0.02)
pathlib.Path("count").write_text(str(n + 1))
"""


def rows(here: Site) -> list[tuple[int, int]]:
    with closing(sqlite3.connect(f"file:{here.folder}/numbers.db?mode=ro", uri=True)) as database:
        return database.execute("select n, twice from numbers order by rowid").fetchall()


def await_records(here: Site) -> None:
    goal = len(wait_for(lambda: rows(here), "the first row")) + 20
    wait_for(lambda: len(rows(here)) > goal, "further rows")


def stage_pids(here: Site) -> list[int]:
    return [here.until(name, "ready")["pid"] for name in STAGES]


def offline() -> dict[str, str]:
    return {"PIP_INDEX_URL": f"http://127.0.0.1:{free_port()}", "PIP_RETRIES": "0", "PIP_NO_COMPILE": "0"}


def replace_broker(here: Site, *command: str) -> str:
    """Run a command that changes the version, and wait for records through the broker of that version."""
    broker, pids = here.pid("broker"), stage_pids(here)
    messages = here.hw(*command, env=offline()).good().err
    wait_for(lambda: here.pid("broker") != broker, "the next broker")
    await_records(here)
    assert stage_pids(here) == pids
    return messages


def assert_no_record_is_lost(here: Site) -> None:
    (here.folder / "finish").touch()
    count = int(wait_for((here.folder / "count").read_text, "the last record"))
    wait_for(lambda: rows(here)[-1][0] == count - 1, "the last row")
    assert rows(here) == [(n, 2 * n) for n in range(count)]
    for topic in ("numbers", "copies", "doubled"):
        assert [value["n"] for value in values(bootstrap_of(str(here.home), "embedded"), topic)] == [*range(count)]
    assert "incident" not in here.hw("status").good().out


@pytest.mark.slow
def test_stages_update_and_roll_back_without_a_lost_or_duplicated_record(tmp_path: Path) -> None:
    if not versions.earlier(tmp_path / "earlier", RELEASE):
        pytest.skip("a shallow clone does not have the earlier commit")
    versions.present(tmp_path / "present")
    old_python = versions.install(versions.build(tmp_path / "earlier", "0.2.0", tmp_path), tmp_path / "old")
    new_wheel = versions.build(tmp_path / "present", "0.2.99", tmp_path)
    with site() as here:
        (here.folder / "write.py").write_text(WRITE)
        here.write(UNITS)
        up = [old_python, "-c", "from headworks.cli.main import run; run()", "up", here.folder, "--wait"]
        subprocess.run(up, env=here.environment(), cwd=here.folder, check=True)
        await_records(here)

        plan = [*up[:3], "self-update", new_wheel, "--plan"]
        env = here.environment() | offline()
        output = subprocess.run(plan, env=env, cwd=here.folder, capture_output=True, text=True, check=True)
        assert output.stderr.count(NOTE) == 1, "the command of 0.2.0 shows the notes of the new version"

        messages = replace_broker(here, "self-update", str(new_wheel), "--healthy-for", "0")
        assert messages.count(NOTE) == 1 and messages.index(NOTE) < messages.index("0.2.0 → 0.2.99")
        for name in STAGES:  # in between, stages of both versions form the chain
            here.hw("restart", name).good()
            await_records(here)
        (worker,) = {worker_of(pid) for pid in stage_pids(here)}
        assert worker is not None

        here.write(UNITS.replace("restart: never", "cpu_affinity: 0"))
        warning = here.hw("rollback", "headworks", "--plan").good().err
        assert "0.2.0 rejects these settings" in warning and "cpu_affinity" in warning
        here.write(UNITS)
        assert "rejects" not in here.hw("rollback", "headworks", "--plan").good().err

        replace_broker(here, "rollback", "headworks")
        assert here.hw("versions", "--json").good().json["headworks"] == "0.2.0"
        here.hw("restart", "double").good()
        await_records(here)
        assert [worker_of(pid) for pid in stage_pids(here)] == [worker, None, worker]
        os.kill(worker, signal.SIGKILL)
        await_records(here)
        here.hw("restart", "copy", "store").good()
        await_records(here)
        assert not any(map(worker_of, stage_pids(here)))
        wait_for(lambda: not any(b"headworks.stage.worker" in arguments(pid) for pid in process_tree(here.pid("boot"))))

        assert_no_record_is_lost(here)


@pytest.mark.parametrize("method", ["wheel", "in place"])
def test_a_platform_from_before_the_modules_moved_is_updated(tmp_path: Path, method: str) -> None:
    """After an update in place, the old processes find only the new files until the platform switches."""
    versions.present(tmp_path / "present")
    with released_site("0.5.0", "508334bc", tmp_path) as here, http_server() as hook:
        (here.folder / "write.py").write_text(WRITE)
        here.write(UNITS.replace("numbers: {}", "numbers: {}, levels: {}") + RULE.replace("URL", hook.url))
        here.hw("up", str(here.folder), "--wait").good()
        await_records(here)

        if method == "wheel":
            wheel = versions.build(tmp_path / "present", "0.5.99", tmp_path)
            replace_broker(here, "self-update", str(wheel), "--healthy-for", "0")
        else:
            (package,) = tmp_path.glob("environment/lib/*/site-packages/headworks")
            shutil.rmtree(package)
            shutil.copytree(tmp_path / "present/src/headworks", package)
            here.hw("topic", "produce", "levels", '{"level": 4}', "--key", "before").good()
            wait_for(hook.alerts, "the first alert of the old system process")
            replace_broker(here, "self-update", "--installed")

        here.hw("topic", "produce", "levels", '{"level": 4}', "--key", "after").good()
        wait_for(lambda: any("after" in about for _, about in hook.alerts()), "an alert of the old rule")
        here.hw("restart", *STAGES).good()
        await_records(here)
        assert_no_record_is_lost(here)
