"""Alert rules and per-key `absent` triggers on a real platform."""

import json
import os
import signal

from headworks.client import Client
from support.cli import site
from support.receivers import http_server
from support.stages import produce
from support.waiting import wait_for


def test_an_alert_survives_restarts_and_is_acknowledged_and_resolved():
    with http_server() as receiver, site() as here:
        rules = "{hot: {topic: readings, when: celsius > 90, until: celsius < 85}}"
        here.up(f"topics: {{readings: {{}}}}\nalerts: {{after: 0s, to: '{receiver.url}/', rules: {rules}}}\n")
        here.hw("topic", "produce", "readings", "-k", "hall/pump @1", '{"celsius": 95}', '{"celsius": 88}').good()
        id = "rule:hot:hall/pump%20%401"

        def events():
            return [kind for kind, about in receiver.alerts() if about == id]

        wait_for(events, "the alert")
        here.hw("alert", "ack", id).good()
        here.hw("stop", "alert-hot").good()
        os.kill(here.pid("system"), signal.SIGKILL)
        wait_for(lambda: here.hw("health").code != 69, "the next system process")
        here.hw("start", "alert-hot").good()
        wait_for(lambda: "rule hot: hall/pump @1: celsius is " in here.hw("status").out, "the condition")
        assert "AlertSolved" not in events()
        here.hw("topic", "produce", "readings", "-k", "hall/pump @1", '{"celsius": 80}').good()
        wait_for(lambda: "AlertSolved" in events(), "the recovery")
        assert events().count("AlertRaised") == 1


def test_a_task_runs_for_the_key_that_falls_silent():
    with site() as here:
        trigger = "{data: {topic: readings, absent: 3s, per_key: true, where: value.ok}}"
        task = f"{{command: [sh, -c, 'cat $HEADWORKS_RECORDS >> silent'], trigger: {trigger}}}"
        here.up(f"topics: {{readings: {{}}}}\ntasks: {{reboot: {task}}}\n")
        bootstrap = wait_for(lambda: Client(here.home).platform()["bootstrap"], "the broker")
        produce(bootstrap, "readings", [{"key": "a", "ok": True}])

        def silent_keys():
            produce(bootstrap, "readings", [{"key": "a", "ok": False}, {"key": "b", "ok": True}])
            lines = (here.folder / "silent").read_text().splitlines()
            return [key for line in lines if (key := json.loads(line)["key"])]

        assert wait_for(silent_keys, "the run") == ["a"]
        assert "rule" not in {condition["kind"] for condition in Client(here.home).platform()["conditions"]}
