"""Alerts, the console, bundles and other nodes redact the same secrets, also after rotation and restarts."""

import json
import tarfile
from subprocess import PIPE

from headworks.foundation.redact import MARK
from headworks.model.specs import Probe, Ready
from support.cli import HW, Site, site
from support.console import Console
from support.nodes import joined
from support.platform import Platform, running, service
from support.processes import started
from support.receivers import http_server
from support.waiting import wait_for

PLATFORM = """
tasks:
  load:
    command: [sh, -c, 'echo "failed: $A $B $URL $DB_PASS $STRIPE $2" >&2; exit 1', sh, --password, canary-argument]
    env: {A: "${secret:db}", B: "${file:word}", URL: "postgresql://app:canary-url@db", COLOUR: ultramarine}
    env_file: .env
  after:
    command: [hw, alert, webhook, RECEIVER]
    trigger: {after: {load: failed}}
  script:
    command: [sh, -c, 'cat $HEADWORKS_RECORDS >> records']
    trigger: {data: {topic: events, where: 'value.kind == "RunFailed"'}}
"""
REDACTED = f"failed: {MARK} {MARK} postgresql://app:{MARK}@db {MARK} {MARK} {MARK}"
WITH_OUTPUT = ("logs", "logs/main/load", "search?find=failed", "units/main/load", "why/load", "problems")


def rotate(here: Site, version: int) -> None:
    secret = here.home / "secrets/db"
    secret.parent.mkdir(parents=True, exist_ok=True)
    secret.touch(0o600)
    secret.write_text(f"canary-secret-{version}")
    (here.folder / "word").write_text(f"canary-file-{version}")
    (here.folder / ".env").write_text(f"DB_PASS=canary-pass-{version}\nSTRIPE=canary-stripe-{version}")


def check_console(here: Site) -> None:
    console = Console(Platform(here.home))
    cookie = console.log_in("viewer")
    for path in (*WITH_OUTPUT, "units", "events", "alerts", "platform", "requests", "graph"):
        response = console.call("GET", f"/api/v1/{path}", cookie=cookie)
        assert response.status == 200 and "canary" not in response.text and "ultramarine" not in response.text, path
        assert path not in WITH_OUTPUT or REDACTED in response.text, path
    assert set(console.call("GET", "/download/main/load", cookie=cookie).text.splitlines()) == {REDACTED}
    spec = console.call("GET", "/api/v1/units/main/load", cookie=cookie).json["spec"]
    assert spec["env"] == dict.fromkeys(("A", "B", "URL", "COLOUR"), MARK)


def test_alerts_the_console_and_bundles_redact_current_and_rotated_secrets() -> None:
    with site() as here, http_server() as receiver:
        rotate(here, 0)
        here.up(PLATFORM.replace("RECEIVER", f"'{receiver.url}'"))
        for version in (1, 2):
            rotate(here, version)
            assert f"canary-file-{version}" in here.hw("run", "load").out
            wait_for(lambda count=version: len(receiver.posts) == count, "the alert")
            assert receiver.posts[-1].body["items"][0]["output"] == [REDACTED]
            check_console(here)
        records = here.folder / "records"
        wait_for(lambda: records.exists() and records.read_text().count("\n") == 2, "the custom alert script")
        assert [json.loads(line)["output"] for line in records.read_text().splitlines()] == [[REDACTED]] * 2

        rotate(here, 3)
        here.hw("down").good()
        here.hw("up", "-d")
        check_console(here)
        here.hw("bundle", "bundle.tar.gz").good()
        with tarfile.open(here.folder / "bundle.tar.gz") as archive:
            parts = {entry.name.partition("/")[2]: archive.extractfile(entry).read().decode() for entry in archive}
        assert [name for name, text in parts.items() if "canary" in text] == []
        assert parts["logs/main/load.txt"].count(f"failed: {MARK}") == 2


def test_other_nodes_receive_neither_rotated_nor_new_secrets() -> None:
    units = "tasks: {{load: {{command: [sh, -c, 'echo ${{node}} $B'], env: {{B: '${{file:word}}'}}}}}}"
    with joined(("main", "edge"), units) as nodes:
        main, edge, line = nodes["main"], nodes["edge"], f"load@edge | edge {MARK}\n"
        rotate(edge, 1)
        assert edge.hw("run", "load").good().out == "edge canary-file-1\n"
        with started([HW, "logs", "-f", "load@edge"], env=main.environment(), stdout=PIPE, text=True) as following:
            assert following.stdout is not None and following.stdout.readline() == line
            rotate(edge, 2)
            edge.hw("run", "load").good()
            assert following.stdout.readline() == line
        rotate(edge, 3)
        assert main.hw("logs", "load@edge").good().out == line * 2


def test_a_failed_check_is_redacted_before_it_is_stored() -> None:
    ready = Ready("exec", probe=Probe("exec", ("sh", "-c", "echo refused $DB_PASS >&2; exit 1")))
    with running() as platform:
        platform.apply(service("web", ["sleep", "1000"], env={"DB_PASS": "canary"}, ready=ready))
        wait_for(lambda: f"refused {MARK}" in str(platform.get("/v1/units/main/web")["instances"]), "the check result")
