"""The rules of a topic share one stage, and each is still a unit with its own commands, status and log."""

import os
import signal

from headworks.client import Client
from headworks.host.rule_runs import stages_directory
from headworks.host.stage_workers import worker_of
from support.cli import site
from support.processes import alive
from support.waiting import wait_for

PLATFORM = """
topics: {{raw: {{}}, other: {{}}}}
alerts:
  rules:
    hot: {{topic: raw, when: n > {limit}}}
    odd: {{topic: raw, when: json(text) > 5}}
    far: {{topic: other, when: n > 5}}
"""


def alarms(here):
    conditions = Client(here.home).platform()["conditions"]
    return {condition["id"] for condition in conditions if condition["kind"] == "rule" and not condition.get("fix")}


def runs(here):
    return {name: unit["run"] for name, unit in here.units().items()}


def send(here, key, value):
    here.hw("topic", "produce", "raw", "-k", key, value).good()


def test_a_rule_is_edited_stopped_and_inspected_without_the_others():
    with site() as here:
        here.up(PLATFORM.format(limit=5))
        units, before = here.units(), runs(here)
        stage = units["alert-hot"]["pid"]
        assert stage == units["alert-odd"]["pid"] != units["alert-far"]["pid"]
        send(here, "a", '{"n": 7, "text": "{"}')
        wait_for(lambda: alarms(here) == {"rule:hot:a"}, "the alarm")
        wait_for(lambda: "dead-lettered record 0" in here.hw("logs", "alert-odd").out, "the rule's own log")
        assert "dead-lettered" not in here.hw("logs", "alert-hot").out
        here.write(PLATFORM.format(limit=8))
        here.hw("apply", str(here.folder), "--yes").good()
        wait_for(lambda: not alarms(here), "the edited limit")
        here.hw("stop", "alert-hot").good()
        send(here, "b", '{"n": 9}')
        here.hw("start", "alert-hot").good()
        wait_for(lambda: alarms(here) == {"rule:hot:b"}, "the record that arrived meanwhile")
        assert runs(here) == before | {"alert-hot": "main/alert-hot#3"}
        assert here.units()["alert-hot"]["pid"] == stage
        assert "would repeat its alarms" in here.hw("stage", "replay", "alert-hot", "--yes").err
        here.hw("stage", "replay", "alert-hot", "--from", "latest", "--yes").good()
        here.hw("stop", "alert-far").good()
        wait_for(lambda: not alive(units["alert-far"]["pid"]), "the end of a stage without rules")
        wait_for(lambda: len(list(stages_directory(here.home).iterdir())) == 1, "the removal of its files")


def test_rules_survive_the_system_process_their_worker_and_their_stage():
    with site() as here:
        here.up(PLATFORM.format(limit=5))
        before, stage = runs(here), here.units()["alert-hot"]["pid"]
        os.kill(worker_of(stage), signal.SIGKILL)
        os.kill(here.pid("system"), signal.SIGKILL)
        wait_for(lambda: here.hw("health").code != 69, "the next system process")
        send(here, "a", '{"n": 7}')
        wait_for(lambda: alarms(here) == {"rule:hot:a"}, "the alarm")
        assert runs(here) == before
        here.hw("restart", "alert-odd").good()
        assert here.units()["alert-odd"]["pid"] == stage, "the next system process has adopted the stage"
        os.kill(stage, signal.SIGKILL)
        send(here, "b", '{"n": 7}')
        wait_for(lambda: alarms(here) == {"rule:hot:a", "rule:hot:b"}, "the alarms of the next run")
        assert runs(here)["alert-hot"] == "main/alert-hot#2"
        assert "stopped 3 runs" in here.hw("down").good().err
