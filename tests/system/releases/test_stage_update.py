"""A running platform of the previous release is updated to this version while numbered records flow through stages."""

import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from headworks.streams.address import bootstrap_of
from support import platform_versions as versions
from support.cli import HW, Done, Site, site
from support.ports import free_port
from support.receivers import http_server
from support.released_site import released_site
from support.stages import values
from support.waiting import wait_for

NOTE = "  double: unchanged until the file is applied, as by `hw up DIRECTORY`, or deployed again"
STAGES = ("copy", "double", "store")
UNITS = """
topics: {numbers: {}}
services:
  write: {command: [python, write.py], ready: spawned, restart: never}
stages:
  copy: {from: numbers, to: copies}
  double: {from: copies, to: doubled, sql: "select n, (4 * n + 1) / 2 as twice from records"}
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


def start_released(here: Site, units: str) -> None:
    """The file has no `version`, so its division truncates."""
    (here.folder / "write.py").write_text(WRITE)
    (here.folder / "platform.yaml").write_text(f"platform: test\n{units}")
    here.hw("up", str(here.folder), "--wait").good()
    await_records(here)


@pytest.mark.slow
def test_stages_keep_their_results_through_a_failed_trial_and_an_update(tmp_path: Path) -> None:
    versions.present(tmp_path / "present")
    wheel = versions.build(tmp_path / "present", "0.6.99", tmp_path)
    with released_site(tmp_path) as here:
        start_released(here, UNITS)
        assert here.hw("self-update", str(wheel), "--plan", env=offline()).good().err.count(NOTE) == 1

        pids = stage_pids(here)
        here.hw("self-update", str(wheel), "--healthy-for", "1h", "-d", env=offline()).good()
        wait_for(lambda: here.hw("status", "--json").json["version"] == "0.6.99", "the version on trial")
        assert stage_pids(here) == pids
        assert "may still roll back" in current_hw(here, "apply").err
        here.hw("restart", "double").good()
        await_records(here)
        replace_broker(here, "rollback", "headworks")
        assert "nothing to change" in here.hw("plan").good().out

        messages = replace_broker(here, "self-update", str(wheel), "--healthy-for", "0")
        assert messages.index(NOTE) < messages.index("0.6.0 → 0.6.99") < messages.index("migrated to format 9")
        for name in STAGES:  # in between, stages of both versions form the chain
            here.hw("restart", name).good()
            await_records(here)
        assert "it has format 9" in here.hw("rollback", "headworks").err
        assert_no_record_is_lost(here)

        assert "this `hw` is too old" in here.hw("up", str(here.folder), "-d").err
        plan = current_hw(here, "plan").good().out
        assert "the division changes" in plan and "3 units unchanged" in plan
        (here.folder / "platform.yaml").write_text(f"platform: test\n{UNITS.replace(') / 2', ') // 2')}")
        assert "nothing to change" in current_hw(here, "plan").good().out


@pytest.mark.slow
def test_a_followed_file_is_read_once_through_a_failed_trial_and_an_update(tmp_path: Path) -> None:
    versions.present(tmp_path / "present")
    wheel = versions.build(tmp_path / "present", "0.6.99", tmp_path)
    with released_site(tmp_path) as here:
        log = here.folder / "meter-201105.csv"

        def append_and_restart(number: int) -> None:
            here.hw("stop", "log").good()
            log.write_text(f"{log.read_text()}{number},1\n")
            here.hw("start", "log").good()

        def stored() -> list[int]:
            return [value["n"] for value in values(bootstrap_of(str(here.home), "embedded"), "lines")]

        log.write_text("n,v\n0,1\n")
        start_released(here, f"{UNITS}  log: {{from: 'file:*.csv', to: lines}}\n")
        wait_for(stored)
        here.hw("self-update", str(wheel), "--healthy-for", "1h", "-d", env=offline()).good()
        wait_for(lambda: here.hw("status", "--json").json["version"] == "0.6.99", "the version on trial")
        append_and_restart(1)
        wait_for(lambda: "may still roll back" in here.hw("logs", "log").out, "the stage to wait")
        replace_broker(here, "rollback", "headworks")
        append_and_restart(2)
        wait_for(lambda: 2 in stored())
        replace_broker(here, "self-update", str(wheel), "--healthy-for", "0")
        append_and_restart(3)
        wait_for(lambda: 3 in stored())
        assert stored() == [0, 1, 2, 3]
        assert set(here.hw("topic", "tail", "lines").good().out.split()) & {"meter", "meter-201105"} == {"meter"}


def current_hw(here: Site, *arguments: str) -> Done:
    """Run the command of this version on a site of the previous release."""
    released, here.program = here.program, (HW,)
    try:
        return here.hw(*arguments)
    finally:
        here.program = released


def test_an_installation_is_updated_in_place(tmp_path: Path) -> None:
    """The old processes find only the new files until the platform switches."""
    versions.present(tmp_path / "present")
    with released_site(tmp_path) as here, http_server() as hook:
        start_released(here, UNITS.replace("numbers: {}", "numbers: {}, levels: {}") + RULE.replace("URL", hook.url))
        (package,) = tmp_path.glob("environment/lib/*/site-packages/headworks")
        shutil.rmtree(package)
        shutil.copytree(tmp_path / "present/src/headworks", package)
        assert "runs an older version of Headworks" in here.hw("apply").err
        assert NOTE in replace_broker(here, "self-update", "--installed")

        here.hw("topic", "produce", "levels", '{"level": 4}', "--key", "after").good()
        wait_for(lambda: any("after" in about for _, about in hook.alerts()), "an alert of the old rule")
        here.hw("restart", *STAGES).good()
        await_records(here)
        assert_no_record_is_lost(here)


@pytest.mark.slow
def test_a_platform_from_before_the_previous_release_must_be_stopped(tmp_path: Path) -> None:
    versions.present(tmp_path / "present")
    wheel = versions.build(tmp_path / "present", "0.6.99", tmp_path)
    with released_site(tmp_path, "0.5.0", "508334bc") as here:
        start_released(here, UNITS)
        refused = here.hw("self-update", str(wheel), "--healthy-for", "0", env=offline())
        assert refused.code == 1 and "this platform runs Headworks 0.5.0; update it to 0.6.0 first" in refused.err
        assert_no_record_is_lost(here)

        here.hw("backup", str(backup := tmp_path / "backup.tar.gz")).good()
        here.hw("down").good()
        assert NOTE in current_hw(here, "up", "-d", "--home", str(here.home)).good().err
        current_hw(here, "down").good()
        assert "RESULTS CHANGE\n  stages.double.sql" in current_hw(here, "up", str(here.folder), "-d").good().err

    with site() as restored:
        restored.hw("restore", str(backup), "--into", str(directory := restored.root / "moved")).good()
        assert "RESULTS CHANGE\n  stages.double.sql" in restored.hw("up", str(directory), "--move", "-d").good().err
