"""Devices that report only changes, through a crash of the whole platform and the edits of a rule."""

import signal
from typing import Any

import msgspec
import pytest

from headworks.client import Client
from support.cli import Site, site
from support.machines import power_off
from support.mosquitto import mosquitto
from support.receivers import http_server
from support.waiting import wait_for

PLATFORM = """
topics: {{readings: {{}}, percent: {{}}}}
stages:
  tanks: {{from: '{broker}/tanks/#', to: readings, device_interval: changes}}
  doors: {{from: '{broker}/doors/#', to: readings}}
  scale: {{from: readings, to: percent, sql: select 25 * level as percent from records}}
alerts:
  after: 0s
  to: '{receiver}/'
  routes: [{{to: '{receiver}/pager', severity: critical}}]
  rules:
    {name}: {{topic: readings, key: tanks/*, when: level > {limit}, for: 1s, severity: critical}}
    full: {{topic: percent, when: percent > 25 * {limit}}}
"""


def devices(here: Site) -> dict[str, tuple[str, str, Any]]:
    listed = Client(here.home).call("GET", "/v1/devices")["devices"]
    return {item["key"]: (item["stage"], item["state"], item["readings"][0]["value"]) for item in listed}


def alerts(here: Site) -> dict[str, Any]:
    return {alert["about"]: alert for alert in Client(here.home).call("GET", "/v1/alerts?all=1")["alerts"]}


def episodes_of(here: Site, rule: str) -> list[Any]:
    return [item for item in here.hw("alert", "history", "--json").good().json["episodes"] if item["rule"] == rule]


def with_both_marks(snapshot: bytes) -> bytes:
    has_both = sum(bool(stage["mark"]) for stage in msgspec.msgpack.decode(snapshot).values()) == 2
    return snapshot if has_both else b""


def wait_for_subscriptions(here: Site) -> None:
    wait_for(lambda: all("subscribed" in here.hw("logs", name).out for name in ("tanks", "doors")))


def test_current_values_survive_a_crash_and_are_judged_by_an_edited_rule() -> None:
    with http_server() as receiver, site() as here, mosquitto(here.root) as broker:

        def platform(name: str, limit: float) -> str:
            return PLATFORM.format(broker=broker.url, receiver=receiver.url, name=name, limit=limit)

        broker.publish("tanks/old", [b'{"level": 1.5}'], retain=True)
        here.up(platform("high", 3))
        wait_for_subscriptions(here)
        wait_for(lambda: devices(here) == {"tanks/old": ("main/tanks", "stale", 1.5)})
        snapshot = here.home / "runtime/data/devices.msgpack"
        outdated = wait_for(lambda: snapshot.exists() and with_both_marks(snapshot.read_bytes()))
        broker.publish("tanks/1", [b'{"level": 1.0}', b'{"level": 2.8}'])
        broker.publish("doors/1", [b'{"open": true}'])
        expected = devices(here) | {"tanks/1": ("main/tanks", "good", 2.8), "doors/1": ("main/doors", "good", True)}
        wait_for(lambda: devices(here) == expected)

        power_off(here)
        snapshot.write_bytes(outdated)
        here.up(platform("high", 3))
        wait_for(lambda: devices(here) == expected)

        here.write(platform("high", 2.5))
        here.hw("apply").good()
        wait_for(lambda: {"rule:high:tanks/1", "rule:full:tanks/1"} <= alerts(here).keys())
        alarm = alerts(here)["rule:high:tanks/1"]
        assert alarm["since_at"] == round(episodes_of(here, "high")[0]["since_at"], 3)
        here.hw("alert", "ack", "rule:high:tanks/1").good()

        broker.publish("tanks/2", [b'{"level": 3.6}'])
        wait_for(lambda: ("AlertRaised", "rule:high:tanks/2") in receiver.alerts("/pager"))
        broker.publish("tanks/2", [b'{"level": 1.0}'])
        broker.publish("tanks/1", [b'{"level": 0, "quality": "BadSensorFailure"}'])
        wait_for(lambda: "device:main/tanks:tanks/1" in alerts(here))
        wait_for(lambda: any(item["outcome"] == "recovered" for item in episodes_of(here, "high")))
        here.write(platform("overflow", 2.5))
        here.hw("apply").good()
        wait_for(lambda: "rule:high:tanks/1" not in alerts(here))
        wait_for(lambda: alerts(here)["rule:overflow:tanks/1"]["taken_by"])
        assert alerts(here)["rule:overflow:tanks/1"]["state"] == "active"

        broker.stop(signal.SIGKILL)
        wait_for(lambda: ("AlertRaised", "stage:main/tanks") in receiver.alerts("/pager"))
        assert len(episodes_of(here, "overflow")) == 1, "a rename repeats no violation that has ended"
        assert not [id for _, id in receiver.alerts("/pager") if id.startswith("rule:overflow")]
        assert ("AlertSolved", "rule:high:tanks/1") not in receiver.alerts("/pager")
        broker.start()
        wait_for(lambda: devices(here)["doors/1"] == ("main/doors", "stale", True), "the effect of a lost session")


@pytest.mark.slow
def test_a_violation_that_the_broker_has_queued_raises_an_alarm() -> None:
    with http_server() as receiver, site() as here, mosquitto(here.root) as broker:
        here.up(PLATFORM.format(broker=broker.url, receiver=receiver.url, name="high", limit=3))
        wait_for_subscriptions(here)
        broker.publish("tanks/1", [b'{"level": 1.0}'])
        wait_for(lambda: devices(here))
        here.hw("stop", "tanks").good()
        broker.publish("tanks/1", [b'{"level": 3.5}', b'{"level": 3.6}', b'{"level": 1.0}'])
        wait_for(
            lambda: (listed := Client(here.home).call("GET", "/v1/devices"))["now"] > listed["devices"][0]["at"] + 6
        )
        here.hw("start", "tanks").good()
        wait_for(lambda: ("AlertRaised", "rule:high:tanks/1") in receiver.alerts("/pager"))
        assert "duration unknown" in str([post.body for post in receiver.posts])
