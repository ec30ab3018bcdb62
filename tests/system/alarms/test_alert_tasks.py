"""`hw alert` as the command of a task, on a real platform."""

import json
import subprocess
import time

import pytest

from headworks.model.scheduling.triggers import After, Data
from headworks.model.specs import AlertSettings, PlatformSpec, Restart
from support.cli import HW
from support.platform import running, service, task
from support.receivers import http_server, mail_server
from support.waiting import wait_for


def test_a_retry_skips_recipients_who_already_have_the_alert() -> None:
    with running() as platform, mail_server() as server:
        server.unknown = {"gone@example.org"}
        to = [word for name in ("anna", "gone", "ben") for word in ("--to", f"{name}@example.org")]
        command = ["hw", "alert", "mail", *to, "--server", f"127.0.0.1:{server.port}"]
        again = Restart(backoff_s=0.1)
        platform.apply(
            task("load", ["/bin/sh", "-c", "exit 4"]),
            task("alert", command, triggers=(After({"main/load": "failed"}),), retries=2, restart=again),
        )
        platform.ask("run", "main/load")
        wait_for(lambda: len(server.attempts) >= 5, "the retries")
        platform.until_found("main/alert", "failed")
        assert [mail.to for mail in server.mails] == [["anna@example.org", "ben@example.org"]]
        server.unknown = set()
        platform.ask("run", "main/load")  # another alert is for all
        wait_for(lambda: len(server.mails) == 2, "the second alert")
        assert len(server.mails[1].to) == 3


def test_one_cause_sends_one_alert_and_a_planned_restart_sends_none() -> None:
    with running() as platform, http_server() as server:
        needs_db = {"main/db": "ready"}
        where = 'value.kind in ["AlertRaised", "AlertRepeated", "AlertSolved"]'
        trigger = Data("events", mode="batch", count=100, within_s=0.5, where=where)
        units = [
            service("db", ["sh", "-c", "test -e up || { echo no space on /data; exit 1; }; exec sleep 1000"],
                    directory=str(platform.home), restart=Restart(backoff_s=0.1)),
            service("web", ["sleep", "1000"]),
            *[service(f"api-{number:02}", ["sleep", "1000"], depends_on=needs_db) for number in range(50)],
            task("alert", ["hw", "alert", "webhook", server.url], triggers=(trigger,)),
        ]  # fmt: skip
        named = {unit_spec.full_name: unit_spec for unit_spec in units}
        spec = PlatformSpec("test", named, root=str(platform.home), alerts=AlertSettings(1.0, 3.0))
        assert platform.call("PUT", "/v1/config", {"spec": spec})[0] == 200
        platform.until_found("main/web", "ready")
        platform.ask("restart", "main/web")
        wait_for(lambda: server.posts, "the alert")
        (item,) = server.posts[0].body["items"]
        assert (item["unit"], item["kind"]) == ("main/db", "AlertRaised")
        assert item["title"].startswith("db is not running: exited with status 1") and item["title"].endswith(
            "; blocking 50 other instances"
        )
        assert item["output"] == ["no space on /data"]
        wait_for(lambda: server.posts[1:], "a reminder")
        assert "unresolved for" in server.posts[1].body["subject"]

        done = subprocess.run(
            [HW, "alert", "ack", "db", "--note", "a disk comes", "--json", "--home", str(platform.home)],
            capture_output=True, text=True, check=True,
        )  # fmt: skip
        assert json.loads(done.stdout)["note"] == "a disk comes"
        platform.kill_system()
        (alert,) = platform.get("/v1/alerts")["alerts"]
        assert (alert["about"], alert["note"], alert["waiting"]) == ("main/db", "a disk comes", 50)
        assert [platform.get(f"/v1/alerts?limit={limit}")["alerts"] for limit in (0, 1)] == [[], [alert]]
        assert alert.pop("output") == ["no space on /data"]
        assert platform.get("/v1/why/db")["alert"] == platform.get("/v1/problems")["problems"][0]["alert"] == alert
        status, answer = platform.call("POST", "/v1/alerts/web", {})
        assert (status, answer["code"]) == (404, "no_alert")

        (platform.home / "up").touch()
        wait_for(lambda: server.posts[-1].body["items"][0]["kind"] == "AlertSolved", "the end of the alert")
        assert "db is running again (alert lasted" in server.posts[-1].body["subject"]
        (recovery,) = server.posts[-1].body["items"]
        assert recovery["since"] == alert["since_at"] < recovery["until"] < recovery["at"] - 0.5, "without `after`"
        assert {unit_spec["unit"] for post in server.posts for unit_spec in post.body["items"]} == {"main/db"}
        assert platform.get("/v1/alerts")["alerts"] == []


@pytest.mark.parametrize("limit_s", [20.0, pytest.param(1.0, marks=[pytest.mark.slow, pytest.mark.alone])])
def test_the_message_of_a_failing_script_is_in_state_and_alert_at_once(limit_s: float) -> None:
    """With the default settings, under which other problems wait for 30 s."""
    with running() as platform, http_server() as server:
        trigger = Data("events", mode="batch", count=100, within_s=0.1, where='value.kind == "AlertRaised"')
        fails = ["sh", "-c", "echo no file in /in >&2; date +%s.%N > ended; exit 1"]
        platform.apply(
            task("load", fails, directory=str(platform.home)),
            task("retried", ["false"], retries=1, restart=Restart(backoff_s=600.0)),
            task("alert", ["hw", "alert", "webhook", server.url], triggers=(trigger,)),
        )
        platform.ask("run", "main/retried", wait_s=0)
        wait_for(lambda: platform.instance("main/retried")["failures"], "a failure with a retry")
        platform.ask("run", "main/load")
        (alert,) = wait_for(lambda: platform.get("/v1/alerts")["alerts"], "the alert")
        assert (alert["about"], alert["output"]) == ("main/load", ["no file in /in"])
        assert platform.get("/v1/why/load")["output"] == ["no file in /in"]
        ended = float((platform.home / "ended").read_text())
        in_state_s = time.time() - ended
        (item,) = wait_for(lambda: server.posts, "the message")[0].body["items"]
        sent_s = time.time() - ended
        print(f"in state and alert after {in_state_s:.2f} s, at the webhook after {sent_s:.2f} s")
        assert item["output"] == ["no file in /in"] and in_state_s < limit_s
