"""Incidents on one platform of each version, and what scripts see of them: alert IDs, events and exit statuses.

A device of a list is dead and recovers. Then old rows are imported, a sample is delayed, and a device lacks a limit.
Each step waits for its effect on every platform. The configuration uses only the features of 0.4.0.
"""

import json
import time
from collections import defaultdict
from collections.abc import Callable
from datetime import UTC, datetime, timedelta

from headworks.client import Client
from headworks.streams.address import read
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.differential.plant_results import Platform, Results
from support.modbus import modbus_server
from support.modbus_fleet import modbus_fleet
from support.ports import free_port
from support.waiting import TIMEOUT_S, wait_for

LIST_ALERT = "stage-warning:main/pumps"
DEVICE_ALERT = "device:main/pumps:p2"
LIMIT_ALERT = "stage-warning:main/alert-oven"
ACKNOWLEDGEMENT = f"exit status of hw alert ack {LIST_ALERT} with a dead device"
TASK_RUNS = "runs of the triggered task"
TIMER_ALARM = "rule:timer:timer"
TIMER_S = 40  # longer than a rule of 0.5.0 holds a late violation
CONFIG = f"""
topics:
  levels: {{partitions: 1}}
  ovens: {{partitions: 1}}
stages:
  pumps:
    from: modbus://*/1?every=1s&timeout=10s
    hosts: csv:pumps.csv
    fields: {{bar: holding 0 uint16}}
    to: pressures
tasks:
  call:
    command: [sh, -c, "echo called >> calls"]
    trigger:
      data: {{topic: events, where: 'value.kind == "AlertRaised" and value.about == "{LIST_ALERT}"'}}
alerts:
  after: 0s
  to: <receiver>
  rules:
    high: {{topic: levels, when: level > 3}}
    timer: {{topic: levels, when: level < 0, for: {TIMER_S}s}}
    oven: {{topic: ovens, when: celsius > high or celsius < low}}
"""
_SUBJECTS = ("main/pumps", "main/call", "main/alert-", "rule:")  # a busy machine may raise alerts of its own


class Incidents:
    """Runs the incidents once."""

    def __init__(self, platforms: list[Platform]) -> None:
        self._platforms = platforms
        self._results: dict[str, Results] = {platform.version: defaultdict(list) for platform in platforms}

    def run(self) -> dict[str, Results]:
        """The observations of each version, with names such as `events ID`, `messages ID` and `listed ID`."""
        port = free_port()
        with modbus_fleet(1) as fleet:
            self._start(f"name,host,port\np1,127.0.0.1,{fleet.ports[0]}\np2,127.0.0.1,{port}\n")
            self._handle_dead_device()
            with modbus_server(port):
                self._await(lambda platform: _is_closed(platform, "main/pumps"), "the recovery of the device")
                self._exit_status("after the recovery", "status", "--strict")
                self._send_old_and_incomplete_readings()
                for platform in self._platforms:
                    self._collect(platform)
        return {version: dict(results) for version, results in self._results.items()}

    def _start(self, hosts: str) -> None:
        for platform in self._platforms:
            (platform.site.folder / "pumps.csv").write_text(hosts)
            platform.site.up(CONFIG.replace("<receiver>", f"{platform.receiver.url}/"))

    def _handle_dead_device(self) -> None:
        self._await(lambda platform: _messages(platform, "main/pumps"), "the alert of the dead device")
        self._list_alerts("with a dead device")
        self._exit_status("with a dead device", "status")
        self._exit_status("with a dead device", "status", "--strict")
        self._exit_status("with a dead device", "alert", "ack", LIST_ALERT)

    def _send_old_and_incomplete_readings(self) -> None:
        """Nothing marks an alarm that is not raised, so the alarm of `timer` shows that any other was due."""
        for platform in self._platforms:
            _send(platform, "ovens", "complete", celsius=200, high=250, low=100)
            _send(platform, "ovens", "incomplete", celsius=200, high=250, low=None)
            for minutes_ago, level in ((15, 1), (0, 1), (4, 4)):
                _send(platform, "levels", "delayed", minutes_ago, level=level)
            _send(platform, "levels", "imported", level=1)
            self._import_old_rows(platform)
            _send(platform, "levels", "timer", level=-1)
        self._await(lambda platform: _messages(platform, TIMER_ALARM), "the timer", TIMER_S + TIMEOUT_S)
        self._list_alerts("after old readings")

        for platform in self._platforms:
            for key in ("delayed", "imported", "timer"):
                _send(platform, "levels", key, level=1)
        self._await(lambda platform: _is_closed(platform, "rule:"), "the end of all alarms")
        self._exit_status("with a missing limit", "status")
        self._exit_status("with a missing limit", "status", "--strict")

    def _import_old_rows(self, platform: Platform) -> None:
        start = datetime.now(UTC) - timedelta(days=2)
        rows = [f"{(start + timedelta(hours=hour)).isoformat()},{level}\n" for hour, level in enumerate((1, 1, 4))]
        (platform.site.folder / "old.csv").write_text("".join(["at,level\n", *rows]))
        options = ("-k", "imported", "--csv", "old.csv", "--field", "time=at", "--field", "level=level int")
        platform.site.hw("topic", "produce", "levels", *options).good()

    def _await(self, condition: Callable[[Platform], object], what: str, timeout_s: float = TIMEOUT_S) -> None:
        for platform in self._platforms:
            label = f"{what} in {platform.version}"
            wait_for(lambda platform=platform: condition(platform), label, timeout_s=timeout_s)

    def _exit_status(self, situation: str, *arguments: str) -> None:
        for platform in self._platforms:
            name = f"exit status of hw {' '.join(arguments)} {situation}"
            self._results[platform.version][name].append(platform.site.hw(*arguments).code)

    def _list_alerts(self, situation: str) -> None:
        for platform in self._platforms:
            for id in filter(_is_compared, _open_alerts(platform)):
                self._results[platform.version][f"listed {id}"].append(situation)

    def _collect(self, platform: Platform) -> None:
        results = self._results[platform.version]
        for event in Client(platform.site.home).events(limit=1000)["events"]:
            if "Alert" in event["kind"] and _is_compared(event["about"]):
                results[f"events {event['about']}"].append(event["kind"])
        for kind, id in platform.receiver.alerts():
            if _is_compared(id):
                results[f"messages {id}"].append(kind)
        calls = platform.site.folder / "calls"
        results[TASK_RUNS] = calls.read_text().split() if calls.exists() else []


def _is_compared(id: str) -> bool:
    return any(subject in id for subject in _SUBJECTS)


def _open_alerts(platform: Platform) -> list[str]:
    return [alert["about"] for alert in Client(platform.site.home).call("GET", "/v1/alerts")["alerts"]]


def _messages(platform: Platform, subject: str) -> dict[str, str]:
    """The kind of the latest message for each ID that contains the subject."""
    return {id: kind for kind, id in platform.receiver.alerts() if subject in id}


def _is_closed(platform: Platform, subject: str) -> bool:
    is_open = any(subject in id for id in _open_alerts(platform))
    return not is_open and set(_messages(platform, subject).values()) == {"AlertSolved"}


def _send(platform: Platform, topic: str, key: str, minutes_ago: int = 0, **fields: int | None) -> None:
    time_ms = round((time.time() - 60 * minutes_ago) * 1000)
    with connect(str(read(platform.site.home))) as client:
        client.producer().append(topic, [Record(key.encode(), json.dumps(fields).encode(), (), time_ms)])
