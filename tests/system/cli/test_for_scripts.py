"""Scripting the CLI: machine-readable ids and exit statuses, and commands that exit on a closed pipe."""

import json
import subprocess
from collections.abc import Iterator

import pytest

import headworks
from headworks.client.calls import exchange
from support.cli import COMMAND_S, HW, Site, site
from support.waiting import wait_for

UNITS = """
topics: {empty: {}}
services:
  sleeper: {command: [sh, -c, "echo on; exec sleep 86400"], ready: spawned}
tasks:
  good: {command: [sh, -c, "echo hello"]}
  bad: {command: [sh, -c, "echo going; exit 3"]}
  slow: {command: [sleep, "86400"]}
"""


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    """One platform for all tests that leave it as they found it."""
    with site(in_process=True) as test_site:
        test_site.up(UNITS)
        wait_for(lambda: test_site.hw("topic", "describe", "empty").code == 0, "the topic")
        yield test_site


def test_run_returns_its_request(here: Site) -> None:
    """The task's output is kept separate from the result."""
    good, bad = here.hw("run", "good", "--json").good(), here.hw("run", "bad", "--json")
    assert (good.json["schema"], good.json["verb"], good.json["status"]) == ("hw.request/1", "run", "done")
    assert "hello\n" in good.err
    assert (bad.code, bad.json["status"], "exited with status 3" in bad.json["result"]) == (1, "failed", True)
    id = here.hw("run", "good", "-o", "name").good().out.strip()
    _, answer = exchange(str(here.home / "runtime/system/sock"), "GET", f"/v1/requests/{id}")
    assert json.loads(answer)["requests"][0]["status"] == "done"
    here.hw("stop", "bad").good()  # it is no failure any more


def test_a_detached_run_prints_its_id(here: Site) -> None:
    late = here.hw("run", "slow", "--timeout", "0.1", "--json")
    assert (late.code, late.json["schema"], late.json["status"]) == (124, "hw.request/1", "open")
    here.hw("stop", "slow").good()
    later = here.hw("run", "good", "--at", "2h", "--json").good().json
    (line,) = here.hw("run", "slow", "-d", "-o", "jsonl").good().out.splitlines()
    ids = {request["id"] for request in here.hw("requests", "--json").json["requests"] if request["status"] == "open"}
    assert {later["id"], json.loads(line)["id"]} <= ids
    here.hw("cancel", "good").good()
    here.hw("stop", "slow").good()


def test_up_waits_only_for_autostart_units(here: Site) -> None:
    assert here.hw("run", "bad").code == 1
    here.hw("run", "slow", "-d").good()
    done = here.hw("up", str(here.folder), "--wait", "--timeout", "60")
    here.hw("stop", "bad", "slow").good()
    assert "all services are ready and all on-start tasks have finished" in done.good().err


def test_up_and_version_print_structured_output(here: Site) -> None:
    for words in (("-d", "--json"), ("--wait", "--json"), ("-d", "-o", "jsonl")):
        status = here.hw("up", *words).good().json
        assert (status["schema"], status["platform"]) == ("hw.status/1", "test")
    assert here.hw("status", "-o", "jsonl").good().json["unmet"] == []
    live = here.hw("up", "--json")
    assert (live.code, live.json["schema"], "--wait" in live.json["hint"]) == (2, "hw.error/1", True)
    version = here.hw("version", "--json").good().json
    assert (version["schema"], version["version"]) == ("hw.version/1", headworks.__version__)


def test_up_prints_a_result_even_if_units_do_not_settle() -> None:
    with site(in_process=True) as here:
        here.write("services: {never: {command: [sleep, '86400'], ready: {log: never}}}")
        late = here.hw("up", str(here.folder), "--wait", "--timeout", "0.1", "--json")
        assert (late.code, late.json["schema"], late.json["platform"]) == (124, "hw.status/1", "test")


@pytest.mark.parametrize(
    ("words", "speaks"),
    [
        ("events -f", True),
        ("logs -f sleeper", True),
        ("values watch", False),
        ("store watch", False),
        ("topic tail empty -f", False),
        ("topic tail empty -f --group readers", False),
    ],
)
def test_a_following_command_exits_when_its_reader_closes(here: Site, words: str, speaks: bool) -> None:
    """`hw logs -f | head -1` does not wait for another line."""
    with subprocess.Popen(
        [HW, *words.split()], env=here.environment(), stdout=subprocess.PIPE, stderr=subprocess.PIPE
    ) as follower:
        assert follower.stdout is not None and follower.stderr is not None
        try:
            if speaks:
                assert follower.stdout.readline()
            follower.stdout.close()
            assert (follower.wait(COMMAND_S), follower.stderr.read()) == (0, b"")
        finally:
            follower.kill()
