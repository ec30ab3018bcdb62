"""A frozen process is reported and replaced, and repeated crashes are one condition. Time is simulated."""

import json
import os
import re
from collections.abc import Callable, Iterator
from typing import NamedTuple
from urllib.request import ProxyHandler, build_opener

import pytest

from headworks.client import Client
from headworks.home import Layout
from headworks.system.alarms.rule_conditions import EVIDENCE_S_MAX
from support.background import settle
from support.debian_programs import unpacked
from support.fake_clock import HOUR, MINUTE
from support.freezing import freeze, frozen_pids, let_work_finish, pass_time_until, process_table
from support.ports import free_port
from support.power_cuts import Machine, machine
from support.receivers import HttpServer, http_server
from support.sizes import slow_except
from support.waiting import TIMEOUT_S, wait_for

PLATFORM = """
health: off
topics: {{a: {{}}}}
alerts:
  after: 0s
  to: {url}/
  heartbeat: {url}/heartbeat
  heartbeat_every: 1s
  rules: {{hot: {{topic: a, when: celsius > 90}}}}
stages:
  copy: {{from: a, to: b, own_process: true}}
services:
  web: {{command: [sh, -c, 'exec python -m http.server -b 127.0.0.1 $PORT'], proxy: {port}}}
  idle: {{command: [sleep, '86400000'], ready: spawned}}
"""
PROCESSES = {  # a pattern for the command line, and the subject of the alert
    "worker": ("headworks.stage.worker", "worker"),
    "stage": (r"^/.* -m headworks.stage$", "main/copy"),
    "nginx": ("nginx: worker", "(edge|router)"),
    "nginx master": ("nginx: master", "(edge|router)"),
    "collector": ("collector.py", "collector"),
    "boot": ("modules/hwboot /", "boot"),
    "system": ("headworks.system", "system"),
    "broker": ("headworks.streams ", "broker"),
}


class Plant(NamedTuple):
    box: Machine
    receiver: HttpServer
    port: int

    def pids(self, pattern: str) -> list[int]:
        return [process.pid for process in process_table(self.box) if re.search(pattern, process.command)]

    def conditions(self) -> dict[str, str]:
        return {item["id"]: item["text"] for item in Client(self.box.home).platform()["conditions"]}

    def raised(self) -> list[str]:
        return [subject for kind, subject in self.receiver.alerts() if kind == "AlertRaised"]

    def await_(self, is_reached: Callable[[], object], what: str) -> None:
        pass_time_until([self.box], self.box.clock.advance, is_reached, what)


@pytest.fixture(scope="module")
def running() -> Iterator[Plant]:
    with pytest.MonkeyPatch.context() as patch, http_server() as receiver, machine(300, fake_clock=True) as box:
        patch.setenv("PATH", f"{unpacked('nginx')}/usr/sbin:{os.environ['PATH']}")
        port = free_port()
        box.up(PLATFORM.format(url=receiver.url, port=port))
        yield Plant(box, receiver, port)


@pytest.fixture
def plant(running: Plant) -> Plant:
    running.box.clock.advance(HOUR)
    try:
        running.await_(lambda: not running.conditions(), "a healthy platform")
    except AssertionError as error:
        error.add_note(f"conditions: {running.conditions()}")
        raise
    running.await_(lambda: not Client(running.box.home).call("GET", "/v1/alerts")["alerts"], "resolved alerts")
    running.receiver.posts.clear()
    return running


@pytest.mark.parametrize("name", slow_except(PROCESSES, "worker", "nginx"))
def test_a_frozen_process_is_reported_and_replaced(plant: Plant, name: str) -> None:
    box, (pattern, subject) = plant.box, PROCESSES[name]
    pids = plant.pids(pattern)
    assert pids
    freeze(box, *pids)
    plant.await_(lambda: any(re.fullmatch(f"hung:{subject}", id) for id in plant.raised()), "the alert")
    plant.await_(lambda: not frozen_pids(box), "the replacement")
    if name not in ("boot", "nginx master"):  # which are resumed
        assert not set(pids) & set(plant.pids(pattern))

    wait_for(lambda: box.hw("topic", "produce", "a", json.dumps({"celsius": 20, "test": name})).good(), "the broker")
    wait_for(lambda: name in box.hw("topic", "tail", "b").out, "the record")
    path = f"/?{pids[0]}"
    wait_for(lambda: build_opener(ProxyHandler({})).open(f"http://127.0.0.1:{plant.port}{path}", timeout=TIMEOUT_S))
    wait_for(lambda: path in box.hw("logs", "web").out, "the output of the request")


@pytest.mark.slow
def test_a_suspended_program_of_the_user_is_only_reported(plant: Plant) -> None:
    (pid,) = plant.pids("^sleep 86400000")
    freeze(plant.box, pid)
    plant.await_(lambda: "hung:main/idle" in plant.raised(), "the alert")
    assert plant.conditions()["hung:main/idle"].endswith(f"the process {pid} is suspended")
    plant.box.run("kill", "-CONT", str(pid)).good()
    plant.await_(lambda: "hung:main/idle" not in plant.conditions(), "the recovery")


def test_crashes_that_are_minutes_apart_are_one_condition(plant: Plant) -> None:
    box = plant.box
    for _ in range(4):
        pid = box.until("idle", "ready")["pid"]
        box.clock.advance(25 * MINUTE)
        let_work_finish(box)
        box.run("kill", "-9", str(pid)).good()
        wait_for(lambda: box.until("idle", "ready")["pid"] != pid, "the restart")  # noqa: B023
    plant.await_(lambda: "has failed 4 times" in plant.conditions().get("crashes:main/idle", ""), "the condition")
    wait_for(lambda: plant.raised().count("crashes:main/idle") == 1, "the alert")
    wait_for(lambda: box.hw("status").good(), "exit status 0")
    assert box.hw("status", "--strict").code == 3

    record = box.home / Layout.PROCESS_FAILURES
    plant.await_(lambda: record.exists() and '"count":4' in record.read_text(), "the record of the crashes")
    box.hw("debug", "system", "restart").good()
    wait_for(lambda: "crashes:main/idle" in plant.conditions(), "the condition in the next system process")
    box.hw("restart", "idle").good()
    wait_for(lambda: "crashes:main/idle" not in plant.conditions(), "the end of the series")


def test_the_heartbeat_stops_before_a_frozen_worker_is_replaced(plant: Plant) -> None:
    box, pings = plant.box, plant.receiver.pings
    for _ in range(5):  # a worker that is frozen just before it feeds its watchdog is replaced too early
        pings.clear()
        plant.await_(lambda: len(pings) > 1, "heartbeats")
        (worker,) = plant.pids("headworks.stage.worker")
        freeze(box, worker)
        box.clock.advance(EVIDENCE_S_MAX)
        count = len(pings)
        for _ in range(3):
            box.clock.advance(1)
            let_work_finish(box)
        if worker in frozen_pids(box):
            break
    assert worker in frozen_pids(box)
    assert len(pings) <= count + 1  # one may have been under way
    box.run("kill", "-CONT", str(worker))
    plant.await_(lambda: len(pings) > count + 2, "further heartbeats")


@pytest.mark.slow
def test_the_heartbeat_stops_while_a_rule_is_blocked(plant: Plant) -> None:
    box, pings = plant.box, plant.receiver.pings
    file = box.folder / "platform.yaml"
    original = file.read_text()
    file.write_text(original.replace("topics: {", "topics: {alerts.hot: {settings: {max.message.bytes: 100}}, "))
    box.hw("apply").good()
    settle(box.home)
    box.hw("topic", "produce", "a", '{"celsius": 95}').good()
    wait_for(lambda: "stage:main/alert-hot" in plant.conditions(), "the blocked rule")
    count = len(pings)
    for _ in range(3):
        box.clock.advance(5)
        plant.conditions()
    assert len(pings) <= count + 1  # one may have been under way
    file.write_text(original.replace("topics: {", "topics: {alerts.hot: {}, "))
    box.hw("apply").good()
    plant.await_(lambda: len(pings) > count + 2, "further heartbeats")
    box.hw("topic", "produce", "a", '{"celsius": 20}').good()  # ends the alarm for the next test
