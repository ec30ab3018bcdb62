"""Failed devices on a running platform: one alert each, selected by label in rules, routes and silences."""

import re
from functools import partial
from typing import Any
from urllib.request import urlopen

import pytest
from playwright.sync_api import expect

from headworks.client import Client
from support.browser import agree, chromium, new_tab
from support.cli import Site, site
from support.machines import machines, power_off
from support.modbus_fleet import Fleet, modbus_fleet
from support.mosquitto import mosquitto
from support.ports import free_port
from support.receivers import HttpServer, http_server
from support.tunnels import wait_for_tunnel, with_openssh
from support.waiting import wait_for

PUMPS = """
stages:
  pumps: {from: "modbus://*/1?every=500ms&timeout=10s", hosts: "csv:pumps.csv", fields: {bar: holding 0 uint16}, to: a}
"""
GARBAGE = bytes(10_000)  # too long, which fails a poll without a timeout
PUMP = "device:main/pumps:pump-"


def alerts(receiver: HttpServer, rules: str = "") -> str:
    route = f"{{to: '{receiver.url}/two', labels: line=2}}"
    return f"alerts: {{after: 0s, to: '{receiver.url}/', routes: [{route}], rules: {{{rules}}}}}\n"


def write_list(here: Site, fleet: Fleet) -> None:
    """The pumps alternate between lines 1 and 2. The last one shares its gateway with a spare."""
    rows = [f"pump-{n},127.0.0.1,{port},1,{n % 2 + 1}\n" for n, port in enumerate(fleet.ports)]
    spare = f"spare,127.0.0.1,{fleet.ports[-1]},2,2\n"
    (here.folder / "pumps.csv").write_text("".join(["name,host,port,unit_id,line\n", *rows, spare]))


def raised(receiver: HttpServer, path: str = "/") -> set[str]:
    ours = ("device:", "gateway:", "rule:", "stage:", "stage-warning:")
    return {id for kind, id in receiver.alerts(path) if kind == "AlertRaised" and id.startswith(ours)}


def open_alerts(here: Site) -> dict[str, Any]:
    return {alert["about"]: alert for alert in Client(here.home).call("GET", "/v1/alerts?all=1")["alerts"]}


def states(here: Site) -> dict[str, int]:
    return dict(Client(here.home).call("GET", "/v1/devices?node=every")["states"])


def test_each_failed_device_is_reported_acknowledged_and_silenced_on_its_own() -> None:
    with modbus_fleet(5) as fleet, http_server() as receiver, site() as here:
        write_list(here, fleet)
        here.up(PUMPS + alerts(receiver))
        wait_for(lambda: states(here)["good"] == 6)
        (polled,) = Client(here.home).call("GET", "/v1/devices?key=pump-4")["devices"]
        fleet.garbage[0] = GARBAGE
        wait_for(lambda: f"{PUMP}0" in raised(receiver) & open_alerts(here).keys())
        here.hw("alert", "ack", "pump-0").good()
        here.hw("alert", "silence", "pump-3", "--for", "1h").good()
        here.hw("alert", "silence", "-l", "line=1", "--for", "1h").good()

        fleet.garbage = dict.fromkeys(range(5), GARBAGE)
        gateway = f"gateway:main/pumps:127.0.0.1:{fleet.ports[4]}"
        wait_for(lambda: all(open_alerts(here)[f"{PUMP}{n}"]["silence"] for n in (2, 3)))
        wait_for(lambda: raised(receiver) == {f"{PUMP}0", f"{PUMP}1", gateway})
        wait_for(lambda: raised(receiver, "/two") == {f"{PUMP}1", gateway})
        wait_for(lambda: open_alerts(here)[gateway]["text"].endswith("affects pump-4, spare"))
        assert here.hw("values", "devices", "-l", "line=2").out.count("disconnected") == 3
        (pump,) = here.hw("values", "devices", "pump-4", "--json").json["devices"]
        assert (pump["alert"], pump["since_at"]) == (gateway, open_alerts(here)[gateway]["since_at"])
        assert pump["gateway"] == f"127.0.0.1:{fleet.ports[4]}"
        assert [item["value"] for item in pump["last_readings"]] == [item["value"] for item in polled["readings"]]
        assert re.search("since .*; last bar .*; silenced by", here.hw("values", "devices", "pump-3", "-o", "wide").out)
        assert "acknowledged by" in here.hw("alert", "ack", gateway.replace("main/", "")).good().out
        here.hw("alert", "ack", gateway, "--release").good()
        found = Client(here.home).call("GET", "/v1/devices?search=unacknowledged")["devices"]
        assert [device["key"] for device in found] == ["pump-1", "pump-4", "spare"]
        text = next(post.body["text"] for post in receiver.posts if "device pump-1 is disc" in post.body["text"])
        assert re.search(r"line: 2\n  since 20", text) and "hw " not in text
        assert "pump-1.bar is disconnected" in here.hw("values", "get", "pump-1.bar").good().err

        here.hw("restart", "pumps").good()
        fleet.garbage = {0: GARBAGE}
        wait_for(lambda: {("AlertSolved", f"{PUMP}1"), ("AlertSolved", gateway)} <= set(receiver.alerts("/two")))
        assert open_alerts(here)[f"{PUMP}0"]["taken_by"]
        wait_for(lambda: f"{PUMP}1" not in open_alerts(here))
        assert Client(here.home).call("GET", "/v1/devices?key=pump-0")["devices"][0]["last_readings"]
        lasting = Client(here.home).call("POST", "/v1/retirements", {"key": "pump-0"})
        assert not lasting["alerts"] and "pumps keeps reporting the failure of pump-0" in lasting["warnings"][0]
        assert "acknowledged by" in here.hw("alert", "ack", "pump-1").good().out, "it has ended unacknowledged"


@pytest.mark.slow
def test_the_alarm_of_a_retired_device_ends_although_it_is_still_polled() -> None:
    with modbus_fleet(2) as fleet, http_server() as receiver, site() as here:
        write_list(here, fleet)
        here.up(PUMPS + alerts(receiver, "high: {topic: a, when: 'bar >= 0'}"))
        wait_for(lambda: "rule:high:pump-0" in raised(receiver))
        assert "it still responds to polls" in here.hw("alert", "retire", "pump-0").err
        fleet.garbage = {0: GARBAGE}
        wait_for(lambda: f"{PUMP}0" in open_alerts(here))
        assert "which resolves rule:high:pump-0\n" in here.hw("alert", "retire", "pump-0").good().out
        wait_for(lambda: "rule:high:pump-0" not in open_alerts(here))
        wait_for(lambda: "retired" in here.hw("alert", "history", "rule:high:pump-0", "--json").out)
        assert f"{PUMP}0" in open_alerts(here)
        fleet.garbage = {}
        wait_for(lambda: "rule:high:pump-0" in open_alerts(here))


@pytest.mark.slow
def test_the_console_shows_the_last_value_the_gateway_and_the_silence_of_a_dead_device() -> None:
    with modbus_fleet(2) as fleet, http_server() as receiver, site() as here, chromium() as browser:
        write_list(here, fleet)
        here.up(PUMPS + alerts(receiver))
        here.hw("console").good()
        wait_for(lambda: states(here)["good"] == 3)
        here.hw("alert", "silence", "pump-0", "--for", "1h").good()
        fleet.garbage = dict.fromkeys(range(2), GARBAGE)
        tab = new_tab(browser, Client(here.home).call("POST", "/v1/console/access", {"role": "operator"})["url"])
        tab.open("devices")
        rows = tab.page.get_by_role("main").get_by_role("article")
        expect(rows.first).to_contain_text(re.compile("pump-0disconnectedlast value .*silenced until .*bar1.*since "))
        expect(rows.last).to_contain_text(re.compile(r"spare.*bar2.*gateway 127\S+ is unavailable.*since "))
        tab.picture("dead-devices")
        rows.last.get_by_role("link", name="gateway alert, unacknowledged").click()
        expect(tab.page.get_by_role("heading", level=1)).to_contain_text("gateway 127.0.0.1")
        assert not tab.errors()


@pytest.mark.slow
def test_rules_routes_and_the_console_select_by_columns_and_fields() -> None:
    with modbus_fleet(2) as fleet, http_server() as receiver, site() as here, chromium() as browser:
        write_list(here, fleet)
        port = free_port()
        hook = f"from: 'webhook:/in', listen: {{http: 'tcp://127.0.0.1:{port}'}}, to: a"
        stages = f"  hook: {{{hook}, sql: 'select id as key, line, bar from records'}}\n"
        stages += "  bare: {from: a, to: b, sql: select bar from records}\ntopics: {a: {device_labels: line}}\n"
        rules = "high: {topic: a, when: bar > 1500}, first: {topic: b, when: bar > 0, labels: line=1}"
        here.up(PUMPS + stages + alerts(receiver, rules))
        wait_for(lambda: raised(receiver) == {"rule:high:spare", "rule:first:pump-0"})
        urlopen(f"http://127.0.0.1:{port}/in", b'{"id": "oven-1", "line": 2, "bar": 2000}').close()
        wait_for(lambda: raised(receiver, "/two") == {"rule:high:spare", "rule:high:oven-1"})

        tab = new_tab(browser, here.hw("console").good().out.strip())
        tab.open("devices")
        tab.page.get_by_label("Label line").select_option("line=2")
        expect(tab.page.locator(".device h2")).to_have_text(["oven-1", "pump-1", "spare"])
        tab.page.get_by_role("button", name="Silence …").click()
        assert "-l line=2" in agree(tab)
        wait_for(lambda: open_alerts(here)["rule:high:spare"]["silence"])
        urlopen(f"http://127.0.0.1:{port}/in", b'{"id": "oven-2", "line": 2, "bar": 2000}').close()
        wait_for(lambda: open_alerts(here)["rule:high:oven-2"]["silence"])
        urlopen(f"http://127.0.0.1:{port}/in", b'{"id": "oven-3", "line": 3, "bar": 2000}').close()
        wait_for(lambda: "rule:high:oven-3" in raised(receiver))
        assert "rule:high:oven-2" not in raised(receiver) and not tab.errors()


@pytest.mark.slow
def test_a_silent_device_is_stale_and_a_failed_broker_names_its_devices() -> None:
    with http_server() as receiver, site() as here, mosquitto(here.root) as broker:
        for key in ("oven-1", "oven-2"):
            broker.publish(key, [b'{"line": 2}'], retain=True)
        stage = f"stages: {{in: {{from: '{broker.url}/#', to: a, device_interval: 1s}}}}\n"
        here.up(stage + "topics: {a: {device_labels: line}}\n" + alerts(receiver))
        wait_for(lambda: raised(receiver, "/two") == {"device:main/in:oven-1", "device:main/in:oven-2"})
        assert states(here)["stale"] == 2
        here.hw("alert", "retire", "oven-2").good()
        wait_for(lambda: ("AlertSolved", "device:main/in:oven-2") in receiver.alerts())
        broker.stop()
        wait_for(lambda: "stage:main/in" in raised(receiver, "/two"))
        wait_for(lambda: open_alerts(here)["stage:main/in"]["text"].endswith("affects oven-1"))
        assert states(here)["disconnected"] == 1 and "device:main/in:oven-1" in open_alerts(here)


@pytest.mark.slow
def test_a_server_routes_a_flood_of_an_edge_node_and_keeps_its_devices() -> None:
    with (
        modbus_fleet(31) as fleet,
        http_server() as receiver,
        with_openssh(),
        machines("main", "north", edges=["north"]) as (main, north),
    ):
        main.up(alerts(receiver))
        write_list(north, fleet)
        north.up(PUMPS + "alerts: {after: 0s}\n")
        wait_for_tunnel(main, "north")
        fleet.garbage = dict.fromkeys(range(30), GARBAGE)
        wait_for(lambda: all(f"{PUMP}{n}@north" in open_alerts(main) for n in range(30)))

        def routed() -> list[int]:
            bodies = str([post.body for post in receiver.posts if post.path == "/two"])
            return [n for n in range(30) if re.search(rf"pump-{n}\b", bodies)]

        wait_for(lambda: routed() == list(range(1, 30, 2)))
        main.hw("alert", "ack", "pump-29").good()
        wait_for(lambda: open_alerts(north)[f"{PUMP}29"]["taken_by"])
        labels = partial(Client(main.home).call, "GET", "/v1/devices/labels?node=every&topic=a&label=line=2")
        assert states(main)["good"] == 2 and labels()["states"]["spare"] == "good"
        power_off(north)
        wait_for(lambda: states(main)["disconnected"] == 32)
        assert labels()["states"]["spare"] == "disconnected"
