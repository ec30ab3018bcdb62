"""`hw up --exit-with` stops the platform when one unit exits, and returns that unit's exit status."""

import signal
import subprocess

import pytest

from headworks.client.boot import pid_of
from headworks.home import Layout
from support.cli import HW, site
from support.waiting import wait_for

DB = """
services:
  db:
    command: [sh, -c, 'trap "echo saved; exit" TERM; echo open; while sleep 0.1; do :; done']
    ready: {log: open}
"""
TESTS = """
tasks:
  other: {command: ["false"], trigger: on-start}
  tests:
    command: [sh, -c, 'echo x >> tries; echo "try $(wc -l < tries)"; exit $(wc -l < tries)']
    trigger: on-start
    depends_on: {db: ready}
    retries: 1
    restart: {backoff: 10ms}
"""


def test_the_last_attempt_of_a_task_sets_the_exit_code_at_each_start() -> None:
    with site() as here:
        here.write(DB + TESTS)
        assert here.hw("up", ".", "--exit-with", "typo").code == 4 and not (here.folder / "tries").exists()
        for code in (2, 4):
            done = here.hw("up", ".", "--exit-with", "tests")
            assert done.code == code, done
            assert done.out.count("try") == 2 and "open" in done.out and "saved" in done.out
            assert pid_of(here.home) is None


@pytest.mark.slow
@pytest.mark.parametrize(
    ("units", "words", "code"),
    [
        ("  web: {command: [sh, -c, 'kill -9 $$']}\n" + TESTS, ["--exit-with-any"], 137),
        (
            "tasks:\n  setup: {command: ['false'], trigger: on-start}\n"
            "  tests: {command: ['true'], trigger: on-start, depends_on: {setup: succeeded}}\n",
            ["--exit-with", "tests"],
            1,
        ),
        (
            "  web: {command: ['false'], restart: never, ready: {log: never}}\n"
            "tasks:\n  tests: {command: ['true'], trigger: on-start, depends_on: {web: ready}}\n",
            ["--exit-with", "tests"],
            1,
        ),
        ("", ["--exit-with", "db", "--timeout", "0.1"], 124),
        ("", ["--exit-with", "db", "--timeout", "100ms"], 124),
    ],
    ids=["killed", "task failed before", "service failed before", "late", "late, with a unit"],
)
def test_each_kind_of_ending_has_its_exit_code(units: str, words: list[str], code: int) -> None:
    with site() as here:
        here.write(DB + units)
        done = here.hw("up", ".", *words, timeout_s=60)
        assert done.code == code, done
        assert pid_of(here.home) is None


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_a_restart_does_not_end_the_platform_but_a_signal_does(number: int) -> None:
    with site() as here:
        here.write(DB)
        words = ["env", "--default-signal=HUP", HW, "up", ".", "--exit-with", "db"]  # the tests may run under nohup
        with subprocess.Popen(words, env=here.environment(), cwd=here.folder, stdout=subprocess.PIPE) as command:
            try:
                assert command.stdout is not None and b"open" in command.stdout.readline()
                assert "the platform is already running" in here.hw("up", ".", "--exit-with-any").err
                here.hw("restart", "db").good()
                wait_for(lambda: b"open" in command.stdout.readline(), "the output of the next run")
            finally:
                command.send_signal(number)
            assert command.wait(60) == 128 + number
        assert pid_of(here.home) is None


@pytest.mark.slow
def test_a_unit_of_a_deployed_app_ends_the_platform() -> None:
    with site() as here:
        here.up()
        (here.root / "shop").mkdir()
        till = "{command: [sh, -c, 'test -e ${data_dir}/end && exit 7; exec sleep 86400'], ready: spawned}"
        (here.root / "shop/app.yaml").write_text(f"version: 2\napp: shop\nservices: {{till: {till}}}\n")
        here.hw("deploy", str(here.root / "shop")).good()
        here.hw("down").good()
        (here.home / "modules/shop/data/end").touch()
        log = here.home / Layout.SYSTEM_LOG
        log.unlink()
        for path in (["."], []):
            done = here.hw("up", *path, "--exit-with", "shop/tll")
            assert done.code == 4 and "shop/till" in done.err and not log.exists(), "nothing has started"
        done = here.hw("up", ".", "--exit-with", "shop/till", timeout_s=60)
        assert done.code == 7, done
        (here.folder / "shop.yaml").write_text("version: 2\napp: shop\ntasks: {count: {command: ['true']}}\n")
        here.write(DB + "include: [shop.yaml]\n")  # only the running platform refuses an app that is deployed
        done = here.hw("up", ".", "--exit-with", "db", timeout_s=60)
        assert done.code and "deployed" in done.err and pid_of(here.home) is None, done
