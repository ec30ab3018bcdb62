"""A day of changes, reconstructed from the history."""

import subprocess
import time
from typing import Any
from urllib.parse import quote

import pytest

from headworks.client.changes import record_change
from support.cli import Site, site
from support.console_application import call
from support.nodes import joined
from support.waiting import wait_for

PLATFORM = """
topics: {t: {retention: 30d}}
services:
  web: {command: [sleep, "86400"], restart: never, ready: {alive: 500ms}}
"""
APP = (
    "app: shop\ntopics: {orders: {retention: %s}}\ntasks: {job: {command: ['true', '${app_dir}/x'], env_file: a.env}}\n"
)
ANN = {"SUDO_USER": "ann"}


def changes(here: Site, *options: str) -> list[Any]:
    return [event["data"] for event in here.hw("events", "--changes", "--json", *options).good().json["events"]]


def commit(here: Site) -> str:
    git = ["git", "-C", str(here.folder), "-c", "user.name=ann", "-c", "user.email=ann@example.com"]
    for command in ("init -q", "add .", "commit -qm change"):
        subprocess.run([*git, *command.split()], check=True)
    return subprocess.check_output([*git, "rev-parse", "HEAD"], text=True).strip()


def test_the_history_records_each_change_and_its_author() -> None:
    with site() as here:
        here.write(PLATFORM)
        head = commit(here)
        here.hw("up", ".", "--wait", env=ANN).good()
        here.write(PLATFORM.replace("30d", "1d").replace("86400", "never"))
        broken = here.hw("apply", "--wait")
        assert broken.code == 1 and "invalid time interval" in broken.err and "DATA AT RISK" in broken.out
        here.hw("rollback", "--plan").good()
        here.hw("rollback", env=ANN).good()
        here.write(PLATFORM)
        here.hw("apply", "--wait").good()
        here.hw("topic", "empty", "t").good()
        here.hw("topic", "empty", "t", "--yes", env=ANN).good()
        assert here.hw("topic", "rm", "none", "--yes").code == 4
        here.hw("exec", "web", "--", "true", "-pzqx").good()
        here.hw("down").good()
        here.hw("secret", "set", "key", "--generate").good()
        here.hw("up", "-d").good()

        day = changes(here)
        assert [f"{change['action']}: {change['outcome']}" for change in day] == [
            "apply: done", "up: done", "apply: done", "rollback: accepted", "topic empty: done", "topic rm: refused",
            "exec: started", "down: done", "secret set: done", "up: done",
        ]  # fmt: skip
        assert [(day[index]["git"]["commit"], day[index]["git"]["dirty"]) for index in (0, 2)] == [
            (head, False),
            (head, True),
        ]
        assert [change["action"] for change in changes(here, "t", "--by", "ann")] == [
            "apply",
            "rollback",
            "topic empty",
        ]
        text = here.hw("events", "--plan").good().out
        assert "services.web.command: sleep 86400 → sleep never" in text and "zqx" not in text
        assert "topic empty t, by ann" in here.hw("events", "-n", "100").good().out


def test_a_deployment_has_a_plan() -> None:
    with site(in_process=True) as here:
        here.up()
        (app := here.folder / "shop").mkdir()
        (app / "a.env").touch()
        (app / "app.yaml").write_text(APP % "30d")
        head = commit(here)
        assert "shop is a new app" in here.hw("deploy", "shop", "--plan").good().out
        here.hw("deploy", "shop").good()
        assert "no settings change" in here.hw("deploy", "shop", "--plan").good().out
        (app / "app.yaml").write_text(APP % "1d")
        warning = "! topics.orders.retention: 30d → 1d"
        assert warning in here.hw("deploy", "shop", "--plan").good().out
        assert warning in here.hw("deploy", "shop").good().err
        assert warning in here.hw("events", "--subject", "orders").good().out
        assert [change["git"]["commit"] for change in changes(here, "shop")] == [head, head]


def test_plans_show_the_keys_that_no_unit_has() -> None:
    with site(in_process=True) as here:
        here.up()
        here.write("secrets: {db: generate}\n")
        assert "secrets to generate: db" in here.hw("plan").good().out
        here.hw("apply").good()
        assert "generated_secrets" not in here.hw("plan", "--json").good().json
        (app := here.folder / "shop").mkdir()
        text = "app: shop\nbuild: [['true', '${app_dir}']]\ntasks: {job: {command: ['true']}}\n"
        (app / "app.yaml").write_text(f"{text}shared: [uploads/]\n")
        here.hw("deploy", "shop").good()
        (app / "app.yaml").write_text(text)
        (setting,) = here.hw("deploy", "shop", "--plan", "--json").good().json["settings"]
        assert (setting["key"], setting["old"], setting["risk"]) == ("apps.shop.shared", "uploads/", "data")


def test_a_period_is_listed_completely_and_in_order() -> None:
    with site(in_process=True) as here:
        here.up()
        times = [time.time() - 60 * age for age in range(31)]
        for at in times:
            record_change(here.home, "exec", at=at)
        assert [change["at"] for change in changes(here, "exec", "--since", "1d")] == sorted(times)
        assert len(changes(here, "--since", "1d", "-n", "30")) == 30
        assert "only the newest 30" in here.hw("events", "--changes").good().err


def test_an_alarm_with_a_secret_key_is_redacted_and_can_be_handled() -> None:
    operator: Any = {"user": "alice", "origin": "http://localhost"}
    with site(in_process=True) as here:
        here.up("topics: {t: {}}\nalerts: {rules: {hot: {topic: t, when: c > 1}}}\n")
        here.hw("secret", "set", "key", "--generate").good()
        secret = (here.home / "secrets/key").read_text().strip()
        here.hw("topic", "produce", "t", '{"c": 2}', f"--key=pump-{secret}").good()
        (alarm,) = wait_for(
            lambda: [
                item for item in call(here.home, "GET", "/api/v1/alerts", **operator)[1]["alerts"] if item["rule"]
            ],
            "the alarm",
        )
        assert alarm["about"] == f"rule:hot:pump-{quote('‹redacted›')}"
        call(here.home, "POST", "/api/v1/acknowledgements", {"alerts": [alarm["about"]]}, **operator)
        silence = {"pattern": alarm["about"], "exact": True, "duration_s": 600}
        call(here.home, "POST", "/api/v1/silences", silence, **operator)
        (handled,) = (item for item in here.hw("alert", "ls", "--all", "--json").json["alerts"] if item["rule"])
        assert handled["taken_by"] == "alice (console)" and handled["silence"]
        for resource in ("alerts", "problems", "events", "silences"):
            assert secret not in str(call(here.home, "GET", f"/api/v1/{resource}", **operator))


@pytest.mark.slow
def test_the_changes_of_all_nodes_are_merged() -> None:
    with joined(("a", "b"), "tasks: {{fails: {{command: ['false']}}}}\n") as nodes:
        nodes["b"].hw("secret", "set", "key", "--generate", env=ANN).good()
        assert nodes["a"].hw("run", "fails@b", env=ANN).code == 1
        wait_for(lambda: len(changes(nodes["b"], "--by", "ann")) == 3, "the failure on the other node")
        assert [change["outcome"] for change in changes(nodes["a"], "--by", "ann")] == ["done", "accepted", "failed"]
        assert "secret set key (on b)" in nodes["a"].hw("events", "--subject", "key").good().out


@pytest.mark.slow
def test_a_backup_keeps_the_history_and_a_restore_adds_to_it() -> None:
    with site() as here:
        here.up()
        here.hw("backup", archive := str(here.root / "backup.tar.gz")).good()
        here.hw("restore", archive, "--replace", env=ANN).good()
        here.hw("up", "-d").good()
        assert [(change["action"], change["outcome"]) for change in changes(here)] == [
            ("apply", "done"), ("up", "done"), ("restore", "done"), ("up", "done")
        ]  # fmt: skip
