"""After a failure, `hw status` and `hw why NAME` show the cause on the first screen."""

import os
import re
import socket
from collections.abc import Iterator

import pytest

from headworks.foundation.control_characters import plain
from support.cli import Site, site, troubles
from support.waiting import wait_for

BROKEN = """
engines: {streams: "kafka://127.0.0.1:PORT"}
topics: {sensor: {}}
services:
  valve:
    command: [sh, -c, "echo opening; echo 'cannot open the valve' >&2; exit 3"]
    ready: {alive: 30s}  # on a busy machine it may live for the usual second, and pump would start
    restart: {intensity: 3 in 5m}
  pump: {command: [sleep, "86400"], depends_on: {valve: ready}}
  syntax: {command: [sh, ./broken.sh], restart: {intensity: 3 in 5m}}
  tool: {command: [./tool]}
  slow:
    command: [sh, -c, "echo connecting to the database; exec sleep 86400"]
    ready: {log: listening, within: 1s}
    restart: {intensity: 3 in 5m}
  killed: {command: [sh, -c, "echo loading 9 GB; kill -9 $$"], restart: {intensity: 3 in 5m}}
  web: {command: [sleep, "86400"], listen: {http: "tcp://127.0.0.1:TAKEN"}}
  daemon: {command: [sh, -c, "(setsid sleep 86400 &); exit 0"], ready: spawned, restart: {intensity: 3 in 5m}}
  colour:
    command: [sh, -c, 'printf "\\033[32mINFO\\033[0m app: listening\\n"; exec sleep 86400']
    ready: {log: "INFO app: listening"}
  collector-of-measurements-of-the-platform-north-sea-17:
    command: [sh, -c, "echo cannot connect to db.internal.example.org, port 5432: connection refused; exit 7"]
    restart: {intensity: 3 in 5m}
tasks:
  refill: {command: ["true"], depends_on: {valve: ready}}
  aggregation-of-the-measurements-of-the-last-business-day:
    command: ["true"]
    trigger: {cron: 30 2 * * Mon-Fri, zone: Europe/Berlin}
  hung: {command: [sh, -c, "echo fetching; sleep 86400"], trigger: {every: 1s}}
"""


COLLECTOR = "collector-of-measurements-of-the-platform-north-sea-17"
ASKED = (
    "ps", "status", f"status {COLLECTOR}", f"why {COLLECTOR}", "why tool", "why hung", "events -n 50", "requests",
    "next", "next hung -n 2", "graph", "plan", "doctor as-wanted restarts topics", "ls", "sessions", "store ls /",
    "debug state", "explain services", "run aggregation", "ps nothing", "stop s", "validate wrong.yaml", "up --help",
    f"restart {COLLECTOR}", "up --wait --timeout 0",
)  # fmt: skip


@pytest.fixture(scope="module")
def night() -> Iterator[Site]:
    with socket.socket() as closed, socket.create_server(("127.0.0.1", 0)) as taken, site() as here:
        closed.bind(("127.0.0.1", 0))  # no other program gets this port, and it refuses connections
        (here.folder / "broken.sh").write_text("if true; then\n  echo x\n")
        tool = here.folder / "tool"
        tool.write_text("#!/bin/sh\nsleep 0.1\n")
        tool.chmod(0o755)
        ports = {"PORT": closed.getsockname()[1], "TAKEN": taken.getsockname()[1]}
        here.write(re.sub("PORT|TAKEN", lambda found: str(ports[found[0]]), BROKEN))
        here.hw("up", ".", "-d").good()
        tool.unlink()
        yield here


def said(here: Site, name: str, words: str) -> str:
    """The first screen of `hw why NAME`, once it has these words."""

    def screen() -> str:
        shown = "\n".join(here.hw("why", name).good().out.splitlines()[:24])
        return shown if words in shown else ""

    return wait_for(screen, f"`hw why {name}` to say {words}")


def test_why_shows_the_last_output_of_a_failed_run(night: Site) -> None:
    assert "exited with status 3" in said(night, "valve", "cannot open the valve")
    said(night, "syntax", "broken.sh")
    said(night, "killed", "loading 9 GB")
    said(night, "slow", "connecting to the database")
    assert f"address already in use by process {os.getpid()}" in " ".join(said(night, "web", "by process").split())
    assert "fetching" in said(night, "hung", "it hangs: "), "its schedule is blocked, and nothing has failed"
    assert "1 leftover background process" in said(night, "daemon", "foreground"), "shown between two starts"
    assert "hw why valve" in said(night, "pump", "cannot open the valve"), "the output of the original cause"
    assert "recent output" not in said(night, "tool", "program `./tool` not found"), "it could not say anything"


def test_a_coloured_line_makes_a_service_ready(night: Site) -> None:
    night.until("colour", "ready")


def test_status_lists_root_causes_first_with_their_last_output(night: Site) -> None:
    said(night, "valve", "cannot open the valve")
    status = night.hw("status")
    assert status.code == 3
    lines = status.out.splitlines()
    assert len(lines) <= 24
    causes = [line.split()[1] for line in lines if "✗" in line]
    assert causes and "pump" not in causes, "it only waits for valve"
    answer = night.hw("status", "--json").json
    assert ["opening", "cannot open the valve"] in [item["lines"] for item in answer["output"]]
    assert {item["instance"] for item in answer["output"]} >= {"main/valve", "main/syntax", "main/killed", "main/hung"}
    assert any("hung is hung" in item for item in troubles(night, "as-wanted"))


def test_an_unreachable_cluster_is_reported(night: Site) -> None:
    lines = wait_for(lambda: [line for line in night.hw("status").out.splitlines() if "Kafka" in line], "the cluster")
    assert "the Kafka cluster is unreachable" in lines[0] and "connection refused" in lines[0]
    (finding,) = troubles(night, "topics")
    assert "connection refused" in finding, "not a fault of the topic's declaration"
    assert lines[0].strip("✗ ") in night.hw("why", "valve").out
    assert lines[0].strip("✗ ") in night.hw("up", "-d").good().err


def test_all_command_output_fits_into_80_columns(night: Site) -> None:
    """Lines are broken between words; only a word that is longer than a line, such as a path, is left whole."""
    wrong = "services: {a: {command: [echo, a, very, long, list, of, arguments, that, goes, on, and, on], colour: red}}"
    night.write(wrong, "wrong.yaml")
    for words in ASKED:
        done = night.hw(*words.split(), env={"HEADWORKS_COLUMNS": "80"})
        lines = [*done.out.splitlines(), *done.err.splitlines()]
        assert lines and [line for line in lines if len(plain(line)) > 80 and " " in line.strip()] == [], words
    wait_for(  # while the unit is starting again, a longer text takes up the column
        lambda: "exited with status 7" in night.hw("ps", COLLECTOR, env={"HEADWORKS_COLUMNS": "80"}).out,
        "the exit status in a narrow table",
    )


def test_a_run_that_cannot_start_shows_the_output_of_the_cause(night: Site) -> None:
    done = night.hw("run", "refill", "--timeout", "5")
    assert done.code == 124 and "refill is queued: needs valve to be ready" in done.err
    assert "cannot open the valve" in done.err
    night.hw("cancel", "refill").good()


def test_up_returns_when_units_keep_failing(night: Site) -> None:
    done = night.hw("up", "--wait")
    assert done.code == 1
    assert re.search(r"^valve (failed|is retrying|is failing): ", done.err, re.MULTILINE)
    assert "cannot open the valve" in done.err
    assert "pump is waiting: needs main/valve to be ready" in done.err
