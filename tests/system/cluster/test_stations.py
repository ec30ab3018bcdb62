"""One definition serves stations that differ, and an outage hides neither their alarms nor their devices."""

import time

from headworks.client import Client
from support.machines import machines, power_off
from support.modbus import modbus_server
from support.ports import free_port
from support.receivers import http_server
from support.tunnels import wait_for_tunnel, with_openssh
from support.waiting import wait_for

APP = """
version: 2
app: field
topics: {buffer: {}, readings: {}}
classes:
  station: {node: {every: {role: edge}}, upgrade: {healthy_for: 0s}}
services:
  report: {class: station, command: [sleep, "9999"], ready: spawned, env: {TOKEN: "${secret:token}"}}
stages:
  pumps:
    class: station
    from: modbus://*?every=1s
    hosts: csv:stations.csv?node_column=station
    fields: {level: input 10 int16}
    to: buffer
  uplink: {class: station, from: buffer, to: "shared:readings"}
alerts:
  rules:
    high: {topic: buffer, when: "level > ${label:high}", severity: critical, node: {every: {role: edge}}}
"""
ROWS = (
    "station,name,host,unit_id\nnorth,north-tank,127.0.0.1:{0},1\nsouth,south-tank,127.0.0.1:{0},{1}\nwset,well,plc,1\n"
)


def pids(station):
    return {name: unit["pid"] for name, unit in station.units().items()}


def devices(hub):
    return {device["key"]: device for device in hub.hw("values", "devices", "--json").good().json["devices"]}


def signals(hub):
    found = Client(hub.home).call("GET", "/v1/signals?node=every&search=tank.level")["signals"]
    return [(item["topic"], item["key"], item["state"]) for item in found if not (item["node"] or item["unshared"])]


def has_alarm(station):
    return any(item["id"].startswith("rule:") for item in station.hw("status", "--json").json["conditions"])


def has_condition(hub, name):
    return any(name in item["id"] for item in hub.hw("status", "--node", "south", "--json").json["conditions"])


def level(device):
    return next(reading["value"] for reading in device["readings"] if reading["field"] == "level")


def check_offline_station(hub, south):
    wait_for((hub.home / "runtime/node/devices/south.json").exists, "the list of its devices")
    stopped_at = time.time()
    wait_for(lambda: time.time() > stopped_at + 3)
    south.hw("down").good()
    hub.hw("down").good()
    hub.hw("up", "-d").good()
    wait_for(lambda: devices(hub)["south-tank"]["at"] > stopped_at, "the last delivered reading")
    offline = devices(hub)["south-tank"]
    assert (offline["state"], offline["shared_topic"], level(offline)) == ("disconnected", "readings", 2)
    expected = [("readings", "north-tank", "good"), ("readings", "south-tank", "disconnected")]
    wait_for(lambda: signals(hub) == expected, "the signals of both stations")

    forwarded = hub.hw("stage", "ack", "field/uplink@south")
    assert forwarded.code == 69 and "running the command on south" in forwarded.err
    assert "incidents of `field/uplink` on this node" in hub.hw("stage", "ack", "field/uplink@hub").err

    command = "secret", "set", "token", "--node", "south"
    piped = "sh", "-c", 'echo only-for-south | "$@"', "sh"
    assert "--queue" in hub.hw(*command, before=piped).err
    hub.hw(*command, "--queue", before=piped).good()
    assert "queued" in hub.hw("secret", "ls").out
    stored = (path for path in hub.home.rglob("*") if path.is_file() and path.stat().st_size < 1 << 28)
    assert not [path for path in stored if b"only-for-south" in path.read_bytes()]
    hub.hw("secret", "set", "obstructed", "--node", "south", "--queue", before=piped).good()
    (south.home / "secrets/obstructed").mkdir(parents=True)
    south.hw("up", "-d").good()
    wait_for(lambda: has_condition(hub, "queued-secret:obstructed"), "the secret that cannot be stored")
    assert "obstructed" in hub.hw("secret", "ls").out
    hub.hw("secret", "rm", "obstructed", "--node", "south").good()
    wait_for(lambda: not has_condition(hub, "queued-secret:"), "the withdrawal")
    wait_for(lambda: pids(south)["report"] and "queued" not in hub.hw("secret", "ls").out, "the secret")
    assert (south.home / "secrets/token").read_text().strip() == "only-for-south"


def test_stations_share_one_definition_and_survive_outages():
    port = free_port()
    with (
        with_openssh(),
        modbus_server(port),
        http_server() as receiver,
        machines("hub", "north", "south", edges=("north", "south")) as (hub, north, south),
    ):

        def deploy(south_unit, app=APP):
            (hub.root / "field").mkdir(exist_ok=True)
            (hub.root / "field/app.yaml").write_text(app)
            (hub.root / "field/stations.csv").write_text(ROWS.format(port, south_unit))
            return hub.hw("deploy", str(hub.root / "field"), timeout_s=300)

        def messages(subject):
            items = (item for post in receiver.posts for item in post.body["items"])
            return [item for item in items if item["unit"] == subject]

        platform = hub.folder / "platform.yaml"
        platform.write_text(f'{platform.read_text()}\nalerts: {{to: "{receiver.url}/", after: 1s}}\n')
        hub.hw("apply").good()
        for name, limit in (("north", 9), ("south", 1.5)):
            hub.hw("node", "label", name, f"high={limit}").good()
            wait_for_tunnel(hub, name)
        hub.hw("secret", "set", "token", "--node", "north", "--generate").good()
        warnings = deploy(1).good().err
        assert "south: field/report cannot start until" in warnings and "have not joined: wset" in warnings
        wait_for(lambda: [device["state"] for device in devices(hub).values()] == ["good"] * 2, "both devices")
        assert not pids(south)["report"] and all(untouched := pids(north).values())

        refused = deploy(1, APP.replace("secret:token", "secret:other"))
        assert refused.code and "secret `other` does not exist" in refused.err
        hub.hw("node", "label", "south", "high=tall").good()
        wait_for(lambda: "tall" in south.hw("node", "ls").out, "the label")
        refused = deploy(2)
        assert refused.code and "label `high` must be a number" in refused.err and pids(south)["alert-high"]
        hub.hw("node", "label", "south", "high=1.5").good()
        wait_for(lambda: "tall" not in south.hw("node", "ls").out, "the corrected label")
        deploy(2).good()
        wait_for(lambda: messages("rule:field/high:south-tank@south"), "the alarm by the limit of south")
        assert list(pids(north).values()) == list(untouched)

        power_off(hub)
        began_at = time.time()
        north.hw("topic", "produce", "buffer", '{"level": 10}', "--key", "north-tank").good()
        wait_for(lambda: "north-tank" in north.hw("alert", "history").out, "the alarm")
        wait_for(lambda: time.time() > began_at + 25 and not has_alarm(north), "its end")
        restarted_at = time.time()
        hub.hw("up", "-d").good()
        subject = "rule:field/high:north-tank@north"
        wait_for(lambda: len(messages(subject)) == 2, "the late alarm and its recovery", timeout_s=180)
        raised, solved = messages(subject)
        assert (raised["kind"], solved["kind"]) == ("AlertRaised", "AlertSolved") and "reported late" in raised["title"]
        assert began_at <= raised["since"] <= raised["until"] < restarted_at

        check_offline_station(hub, south)
