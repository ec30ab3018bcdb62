"""A journey through the features of a single node, for `PortableSite` and `WindowsSite`.

The `STEPS` share one platform. Commands are slow under Wine, so the steps wait on files and the console's API.
"""

import json
import os
import tarfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from urllib.parse import quote
from urllib.request import ProxyHandler, Request, build_opener

from websockets.sync.client import connect

from support.endurance.outside import Receiver
from support.portable_site import PortableSite
from support.ports import free_port
from support.waiting import TIMEOUT_S, wait_for
from support.windows_site import WindowsSite

PLATFORM = """
version: 2
platform: journey
vars: {port: WEB_PORT}
console: {listen: "127.0.0.1:CONSOLE_PORT"}
health: {disk: 99%}
topics:
  raw: {}
  converted: {}
stages:
  convert: {from: raw, to: converted, sql: select tenths // 10 as celsius from records}
alerts:
  to: RECEIVER/alerts
  after: 1s
  rules:
    hot: {topic: converted, when: celsius > 90}
services:
  web:
    command: [python, -m, http.server, --bind, 127.0.0.1, "${port}"]
    ready: {http: "http://127.0.0.1:${port}/", timeout: 10s, within: 5m}
    watch: {files: [settings/*.ini], action: restart}
    stop: {grace: 1s}
  counter:
    command: [python, counter.py]
    depends_on: {web: ready}
    ready: {notify: 5m}
  checked:
    command: [python, -c, "import time, headworks.unit; time.sleep(3600)"]
    ready: {exec: [python, mark.py, probe], timeout: 60s, within: 5m}
tasks:
  first: {command: [python, mark.py, first], trigger: on-start}
  second: {command: [python, mark.py, second], trigger: {after: {first: succeeded}}}
  cron: {command: [python, mark.py, cron], trigger: {cron: "*/20 * * * * *", zone: Europe/Berlin}}
  file: {command: [python, mark.py, file], trigger: {file: {path: inbox/*.csv, stable: 1s}}}
  data: {command: [python, mark.py, data], trigger: {data: {topic: converted}}}
  produce: {command: [python, produce.py]}
  count: {command: [python, count.py], env: {PASSWORD: "${secret:password}"}}
"""
PROGRAMS = {
    "mark.py": "import sys; open(sys.argv[1] + '.ran', 'w').close()",
    "counter.py": """
        import itertools, time
        from headworks import unit

        print("Zähler 水", flush=True)
        unit.ready()
        for number in itertools.count():
            unit.shared("numbers").append(str(number))
            unit.value("number", number)
            time.sleep(0.2)
    """,
    "count.py": """
        import asyncio, os
        from headworks.unit import aio

        assert os.environ["PASSWORD"] == "correct horse"
        numbers = [int(record.data) for record in asyncio.run(aio.shared("numbers").read()).records]
        assert numbers == list(range(numbers[0], numbers[-1] + 1)), numbers
    """,
    "produce.py": """
        from headworks.unit import topics

        topics.write("raw", {"tenths": 950}, key="oven")
        assert next(topics.read("converted")).json() == {"celsius": 95}
    """,
    "inbox/ignored.txt": "",
    "settings/web.ini": "",
}


class Journey:
    """A running platform."""

    def __init__(self, site: PortableSite | WindowsSite, receiver: Receiver) -> None:
        self.site = site
        self.receiver = receiver
        port = free_port()
        self.console = f"127.0.0.1:{port}"
        self.platform = (
            PLATFORM.replace("WEB_PORT", str(free_port()))
            .replace("CONSOLE_PORT", str(port))
            .replace("RECEIVER", receiver.url)
        )
        for name, text in {"platform.yaml": self.platform, **PROGRAMS}.items():
            site.write(name, text)
        site.hw("secret", "set", "password", stdin="correct horse")
        site.hw("up", "--wait")
        token = site.hw("access", "add", "ann", "--role", "operator", "--token").stdout.strip()
        self.headers = {"Authorization": f"Bearer {token}"}
        wait_for(self.pids)

    def get(self, path: str) -> Any:
        request = Request(f"http://{self.console}/{path}", headers=self.headers)
        with build_opener(ProxyHandler({})).open(request, timeout=TIMEOUT_S) as response:
            body = response.read()
            return json.loads(body) if response.headers.get_content_type() == "application/json" else body

    def pids(self) -> dict[str, int]:
        units = self.get("api/v1/units")["units"]
        return {unit["name"]: unit["pid"] for unit in units if unit["name"] in ("web", "counter", "convert")}

    def pid_of(self, process: str) -> int:
        return int((self.site.home / "runtime" / process / "pid").read_text().split()[0])

    def wait_for_runs(self, *names: str) -> None:
        for name in names:
            wait_for((self.site.project / f"{name}.ran").exists, f"{name} to run")


@contextmanager
def started_journey(site: PortableSite | WindowsSite) -> Iterator[Journey]:
    with Receiver(print) as receiver:
        threading.Thread(target=receiver.serve_forever, daemon=True).start()
        try:
            yield Journey(site, receiver)
        finally:
            receiver.shutdown()


def a_new_platform_is_healthy(journey: Journey) -> None:
    assert "Zähler 水" in journey.site.hw("logs", "counter").stdout
    health = json.dumps(journey.get("api/v1/health"))
    assert "memory in use" in health
    assert "is writable" in health
    assert "cannot read" not in health
    journey.site.hw("status", "--strict")


def records_reach_a_stage_a_trigger_and_a_rule(journey: Journey) -> None:
    journey.site.hw("run", "produce")
    journey.wait_for_runs("data")
    wait_for(lambda: any("hot" in alert.about for alert in journey.receiver.alerts), "the rule's alert")


def the_console_serves_pages_charts_and_changes(journey: Journey) -> None:
    assert b"<html" in journey.get("")
    assert journey.get("chart?request=" + quote('{"topic": "converted"}'))
    address = journey.console
    with connect(f"ws://{address}/live", origin=f"http://{address}", additional_headers=journey.headers) as live:
        journey.site.hw("run", "first")
        wait_for(lambda: "main/first" in live.recv(TIMEOUT_S), "the run's events")


def the_api_answers_queries_and_refuses_clusters(journey: Journey) -> None:
    program = """
        import json, sys
        from headworks.client import Client

        client = Client(sys.argv[1], read_s=60)
        for path, methods in client.call("GET", "/openapi.json")["paths"].items():
            path = path.replace("{name}", "main/counter")
            if "get" in methods and "{" not in path and not path.endswith("/watch"):
                assert client.exchange("GET", path)[0] != 500, path
        assert not client.call("GET", "/v1/inventory")["nodes"][0]["warnings"]
        print(client.exchange("POST", "/v1/nodes/invitations", b"{}"))
    """
    assert "does not support clusters" in journey.site.python(program, journey.site.home)


def triggers_fire(journey: Journey) -> None:
    web = journey.pids()["web"]
    journey.site.write("inbox/Maße 1.csv", "a,b")
    journey.site.write("settings/web.ini", "changed")
    journey.wait_for_runs("probe", "first", "second", "file", "cron")
    wait_for(lambda: journey.pids()["web"] not in (web, None), "web to restart")


def units_survive_a_killed_system_process(journey: Journey) -> None:
    def number() -> int:
        return next(row["value"] for row in journey.get("api/v1/values")["values"] if row["name"].endswith("number"))

    units = journey.pids()
    system = journey.pid_of("system")
    journey.site.kill(system)
    wait_for(lambda: journey.pid_of("system") != system, "a new system process")
    before = wait_for(number)
    wait_for(lambda: number() > before + 2, "new readings")
    journey.site.hw("run", "count")
    assert journey.pids() == units


def a_backup_contains_the_topics(journey: Journey) -> None:
    archive = journey.site.project.with_name("backup.tar")
    journey.site.hw("backup", archive)
    with tarfile.open(archive) as backup:
        assert any("/converted" in name for name in backup.getnames())


def a_full_disk_raises_an_alert(journey: Journey) -> None:
    journey.site.write("platform.yaml", journey.platform.replace("99%", "0.01%"))
    journey.site.hw("apply", "platform.yaml")
    assert "% full" in journey.site.hw("status", check=False).stdout  # this also saves waiting for the next survey
    wait_for(lambda: any("% full" in alert.text for alert in journey.receiver.alerts), "the disk alert")


def no_process_logs_a_traceback(journey: Journey) -> None:
    logs = list(filter(os.path.isfile, journey.site.home.glob("runtime/*/log")))
    assert logs
    for log in logs:
        assert "Traceback" not in log.read_text(errors="replace"), log


STEPS = (
    a_new_platform_is_healthy,
    records_reach_a_stage_a_trigger_and_a_rule,
    the_console_serves_pages_charts_and_changes,
    the_api_answers_queries_and_refuses_clusters,
    triggers_fire,
    units_survive_a_killed_system_process,
    a_backup_contains_the_topics,
    a_full_disk_raises_an_alert,
    no_process_logs_a_traceback,
)
