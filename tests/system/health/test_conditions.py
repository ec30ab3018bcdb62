"""Every kind of condition, provoked on a real platform, against every view of the list."""

import json
import os
import signal
import socket
import struct
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import NamedTuple

import pytest

from headworks.client import Client
from headworks.home import Layout
from headworks.host.damage_list import keep_entry
from headworks.model.health.conditions import Kind
from support.certificates import self_signed
from support.cli import Site, site
from support.debian_programs import unpacked
from support.disks import fill, mounted, unwritable_store
from support.edge_nodes import deploy
from support.fake_clock import DAY
from support.freezing import freeze, pass_time_until
from support.machines import machines
from support.ports import free_port
from support.power_cuts import machine
from support.receivers import HttpServer, http_server
from support.recipes import service_site
from support.shipped_recipes import declare
from support.sizes import slow_except
from support.waiting import wait_for

SLEEP = "command: [sleep, infinity], ready: spawned"
TOPICS = "topics: {a: {}, b: {}}\n"


class Scene:
    """A platform whose alerts go to a receiver. It always has the healthy service `idle`."""

    def __init__(self, stack: ExitStack, receiver: HttpServer) -> None:
        self.enter, self.receiver = stack.enter_context, receiver
        self.here: Site

    def up(self, text: str = "", *, services: str = "", on: Site | None = None, to: str = "", rules: str = "") -> Site:
        self.here = on or self.enter(service_site())
        alerts = f"alerts: {{after: 0s, to: [{to}'{self.receiver.url}/'], rules: {{{rules}}}}}\n"
        self.here.write(f"{alerts}services: {{idle: {{{SLEEP}}}, {services}}}\n{text}")
        self.here.hw("up", str(self.here.folder), "-d").good()
        self.here.until("idle", "ready")
        return self.here

    def on_small_disk(self) -> Site:
        here = self.enter(site())
        self.enter(mounted(here.home, "size=24m,mode=700"))
        self.enter(stopping(here))
        return self.up(on=here)

    def produce(self, *values: str) -> None:
        for value in values:
            wait_for(lambda value=value: self.here.hw("topic", "produce", "a", value).good(), "the topic")


def stopping(here: Site) -> ExitStack:
    stack = ExitStack()
    stack.callback(here.hw, "down", "--force")
    return stack


def failed_task(scene: Scene) -> None:
    scene.up("tasks: {load: {command: ['false'], trigger: on-start}}")


def lost_server(scene: Scene) -> None:
    first, second = scene.enter(machines("a", "b"))
    scene.up(on=first)
    second.hw("down").good()


def lost_cluster_store(scene: Scene) -> None:
    first, second = scene.enter(machines("a", "b"))
    scene.up(on=second)
    first.hw("down").good()


def unwritable(scene: Scene) -> None:
    scene.enter(unwritable_store(scene.on_small_disk().home))
    scene.here.hw("stop", "idle", "--timeout", "1")  # any change that must be committed


def occupied_broker_port(scene: Scene) -> None:
    port = scene.enter(socket.create_server(("127.0.0.1", free_port()))).getsockname()[1]
    scene.up(f"{TOPICS}engines: {{streams: 'embedded://127.0.0.1:{port}'}}")


def ancient_client(scene: Scene) -> None:
    scene.up(TOPICS)
    scene.produce("1")
    host, _, port = Client(scene.here.home).platform()["bootstrap"].rpartition(":")
    fetch_v0 = struct.pack(">hhih3siiii", 1, 0, 1, 3, b"old", -1, 0, 0, 0)
    scene.enter(socket.create_connection((host, int(port)))).sendall(struct.pack(">i", len(fetch_v0)) + fetch_v0)


def corrupt_certificate(scene: Scene) -> None:
    patch = scene.enter(pytest.MonkeyPatch.context())
    patch.setenv("PATH", f"{unpacked('nginx')}/usr/sbin:{os.environ['PATH']}")
    here = scene.enter(site())
    (pem := here.home / "secrets/shop.test.pem").parent.mkdir(parents=True, mode=0o700)
    pem.write_text(self_signed("shop.test", -1, 90))
    web = f"web: {{{SLEEP}, proxy: {{listen: {free_port()}, name: shop.test, tls: true}}}}"
    scene.up(services=web, on=here)
    wait_for(lambda: list(here.home.glob("runtime/**/shop.test_*.pem")), "the proxy")
    pem.write_text("truncated")


def overflowing_mosquitto(scene: Scene) -> None:
    services = declare("mosquitto", max_queued_messages=1).splitlines()[1].strip()
    here = scene.up(services=services)
    here.until("server", "ready")
    client = ("service", "exec", "server", "--")
    here.hw(*client, "mosquitto_sub", "-c", "-i", "reader", "-q", "1", "-t", "plant", "-E").good()
    here.hw(*client, "mosquitto_pub", "-q", "1", "-t", "plant", "-m", "1", "--repeat", "3").good()


def damaged_entry(scene: Scene) -> None:
    keep_entry(scene.up().home, "/user/settings", b"\0")


def disk_above_threshold(scene: Scene) -> None:
    disk = scene.enter(site()).root / "disk"
    scene.enter(mounted(disk, "size=1m"))
    fill(disk / "filler")
    scene.up(f"health: {{folders: [{disk}]}}")


def crashed_broker(scene: Scene) -> None:
    scene.up(TOPICS)
    scene.produce("1")
    os.kill(scene.here.pid("broker"), signal.SIGKILL)


def failed_deployment(scene: Scene) -> None:
    here = scene.up()
    deploy(here, "shop", f"services: {{web: {{{SLEEP}}}}}").good()
    assert deploy(here, "shop", "services: {web: {command: ['false']}}", "2").code == 6


def blocked_stage(scene: Scene) -> None:
    scene.up(f"{TOPICS}stages: {{store: {{from: a, to: 'postgresql://plant@127.0.0.1:{free_port()}/plant?table=a'}}}}")
    scene.produce("1")


def misspelled_field(scene: Scene) -> None:
    scene.up(TOPICS + "stages: {pick: {from: a, to: b, sql: 'select celcius from records'}}")
    scene.produce('{"celsius": 20}')


def dead_device(scene: Scene) -> None:
    keys = f"from: 'modbus://*/1', hosts: ['pump-9=127.0.0.1:{free_port()}'], fields: {{running: coil 0}}, to: a"
    scene.up(f"stages: {{pumps: {{{keys}}}}}")


def violated_rule(scene: Scene) -> None:
    scene.up(TOPICS, rules="hot: {topic: a, when: celsius > 90}")
    scene.produce('{"celsius": 95}')


def rejected_record(scene: Scene) -> None:
    scene.up(TOPICS + "stages: {parse: {from: a, to: b, sql: 'select json(text) as parsed from records'}}")
    scene.produce('{"text": "{"}')


def expiring_records(scene: Scene) -> None:
    here = scene.up("topics: {a: {retention: {time: 20s, strict: true}}, b: {}}\nstages: {copy: {from: a, to: b}}")
    scene.produce("1")
    wait_for(lambda: "1" in here.hw("topic", "tail", "b").out, "the first record")
    here.hw("stop", "copy").good()
    scene.produce("2")


def full_disk(scene: Scene) -> None:
    fill(scene.on_small_disk().home / "filler")


def clock_step(scene: Scene) -> None:
    box = scene.enter(machine(300, fake_clock=True))
    scene.up(on=box)
    box.clock.step(-DAY)


def expiring_certificate(scene: Scene) -> None:
    here = scene.enter(site())
    (here.folder / "client.pem").write_text(self_signed("plant", -80, 10))
    target = f"https://127.0.0.1:{free_port()}/#certificate=client.pem"
    scene.up(f"{TOPICS}stages: {{post: {{from: a, to: '{target}'}}}}", on=here)


def suspended_service(scene: Scene) -> None:
    box = scene.enter(machine(300, fake_clock=True))
    freeze(box, scene.up(on=box).units()["idle"]["pid"])
    pass_time_until([box], box.clock.advance, scene.receiver.alerts, "the alert")


def overdue_backup(scene: Scene) -> None:
    box = scene.enter(machine(300, fake_clock=True))
    scene.up(
        services="db: {command: [sh, -c, 'date > ${data_dir}/rows; exec sleep infinity'], data: true}", on=box
    ).until("db", "ready")
    wait_for((box.home / Layout.VOLUME_RECORDS / "main/db").exists, "the record of the data")
    box.clock.advance(3 * DAY)


def unreachable_receiver(scene: Scene) -> None:
    scene.up("tasks: {load: {command: ['false'], trigger: on-start}}", to=f"'http://127.0.0.1:{free_port()}/', ")
    wait_for(scene.receiver.alerts, "the first alert")
    scene.here.hw("stop", "load").good()


class Row(NamedTuple):
    provoke: Callable[[Scene], None]
    words: str  # that each view shows
    unit: str  # whose `hw why` shows it
    status: int  # of `hw status` without --strict


TABLE = {
    Kind.UNIT: Row(failed_task, "load failed", "load", 3),
    Kind.NODE: Row(lost_server, "node b is down", "idle", 3),
    Kind.STORE: Row(unwritable, "cannot persist", "idle", 3),
    Kind.CLUSTER_STORE: Row(lost_cluster_store, "has been unavailable", "idle", 3),
    Kind.TOPICS: Row(occupied_broker_port, "in use", "idle", 3),
    Kind.TOPICS_WARNING: Row(ancient_client, "the broker disconnected", "idle", 0),
    Kind.FAULT: Row(corrupt_certificate, "cannot use the certificate", "web", 3),
    Kind.INCIDENT: Row(overflowing_mosquitto, "dropped", "server", 3),
    Kind.DAMAGE: Row(damaged_entry, "settings", "idle", 0),
    Kind.MACHINE: Row(disk_above_threshold, "100 % full", "idle", 0),
    Kind.HEALTH: Row(crashed_broker, "the broker exited unexpectedly", "idle", 0),
    Kind.DEPLOYMENT: Row(failed_deployment, "was rolled back to 1", "shop/web", 0),
    Kind.PROCESS: Row(suspended_service, "is suspended", "idle", 0),
    Kind.STAGE: Row(blocked_stage, "store cannot deliver", "store", 0),
    Kind.STAGE_WARNING: Row(misspelled_field, "no record so far has the field", "pick", 0),
    Kind.DEVICE: Row(dead_device, "device pump-9 is disconnected", "pumps", 0),
    Kind.RULE: Row(violated_rule, "rule hot: a: celsius is 95, above 90", "alert-hot", 0),
    Kind.DEAD_LETTERS: Row(rejected_record, "1 record of a could not be processed", "parse", 0),
    Kind.RETENTION: Row(expiring_records, "copy ", "copy", 0),
    Kind.DISK: Row(full_disk, "running on its reserve", "idle", 0),
    Kind.CLOCK: Row(clock_step, "the clock was set back", "idle", 0),
    Kind.CERTIFICATE: Row(expiring_certificate, "the certificate of the stage post expires", "post", 0),
    Kind.BACKUP: Row(overdue_backup, "has had no backup", "db", 0),
    Kind.NOTIFICATION: Row(unreachable_receiver, "cannot send alerts to destination 1", "idle", 0),
}

GATE = Kind.UNIT, Kind.NODE, Kind.STORE, Kind.MACHINE, Kind.STAGE, Kind.RULE, Kind.DEAD_LETTERS, Kind.NOTIFICATION


@pytest.fixture
def scene() -> Iterator[Scene]:
    with http_server() as receiver, ExitStack() as stack:
        yield Scene(stack, receiver)


def views(here: Site, unit: str) -> dict[str, tuple[int, str]]:
    """The exit status and the output of each view, on one line."""
    commands = {"status": ["status", "--strict"], "health": ["health"], "doctor": ["doctor"], "why": ["why", unit]}
    results = {view: here.hw(*words, env={"COLUMNS": "1000"}) for view, words in commands.items()}
    shown = {view: (result.code, " ".join(result.out.split())) for view, result in results.items()}
    problems = Client(here.home).call("GET", "/v1/problems")
    return shown | {"console": (0, json.dumps([problems["platform"], problems["problems"]]))}


def test_the_table_covers_every_condition_kind() -> None:
    assert set(Kind) - TABLE.keys() == {Kind.LIMIT}  # needs cgroup v2: see tests/vm


@pytest.mark.parametrize("kind", slow_except(TABLE, *GATE))
def test_a_condition_appears_in_every_view(scene: Scene, kind: Kind) -> None:
    row = TABLE[kind]
    row.provoke(scene)
    here = scene.here

    def listed() -> dict | None:
        conditions = Client(here.home).platform()["conditions"]
        return next((item for item in conditions if item["kind"] == kind and row.words in item["text"]), None)

    id = wait_for(listed, "the condition")["id"]
    assert f'headworks_condition{{id="{id}",kind="{kind}"}} 1' in here.hw("metrics").good().out
    shown = views(here, row.unit)
    assert (shown["status"][0], shown["health"][0], shown["doctor"][0]) == (3, 3, 1), shown
    assert "all healthy" not in shown["status"][1]
    for view, (_, output) in shown.items():
        assert (row.words if kind != Kind.UNIT else "exited with status 1") in output, f"{view}: {output}"
    wait_for(lambda: here.hw("status").code == row.status, "the documented exit status")
    wait_for(lambda: ("AlertRaised", id) in scene.receiver.alerts(), "the alert")


def test_a_healthy_platform_has_no_condition_in_any_view(scene: Scene) -> None:
    here = scene.up(TOPICS + "stages: {copy: {from: a, to: b}}\nhealth: {disk: 99%}")
    wait_for(lambda: here.hw("status", "--strict").good().out.count("all healthy"), "a healthy status")
    assert here.hw("status", "--json").json["conditions"] == []
    assert "headworks_conditions 0\n" in here.hw("metrics").good().out
    assert views(here, "idle")["console"][1] == "[[], []]"
    here.hw("doctor", "conditions", "certificates", "dead-letters").good()


@pytest.mark.slow
def test_a_delay_within_max_delay_is_no_condition(scene: Scene) -> None:
    target = f"'postgresql://plant@127.0.0.1:{free_port()}/plant?table=a'"
    here = scene.up(f"{TOPICS}stages: {{up: {{from: a, to: {target}, max_delay: 1d}}}}\nhealth: off")
    wait_for(lambda: Client(here.home).call("GET", "/v1/stages")["stages"]["main/up"][0]["problem"], "the outage")
    pid = here.until("up", "ready")["pid"]
    wait_for(lambda: here.hw("status", "--strict").good(), "a healthy status")
    scene.up(f"{TOPICS}stages: {{up: {{from: a, to: {target}, max_delay: 1s}}}}\nhealth: off", on=here)
    wait_for(lambda: ("AlertRaised", "stage:main/up") in scene.receiver.alerts(), "the alert")
    assert here.units()["up"]["pid"] == pid


@pytest.mark.slow
def test_an_acknowledged_incident_from_a_log_returns_only_with_a_new_line(scene: Scene) -> None:
    here = scene.up("tasks: {load: {command: [echo, lost 3 rows], incident_log: 'lost \\d+'}}")

    def incidents() -> list[str]:
        return [fault["text"] for fault in Client(here.home).platform()["faults"]]

    for _ in range(2):
        here.hw("run", "load").good()
        assert wait_for(incidents, "the incident")[0].endswith('its log reports "lost 3 rows"')
        here.hw("topic", "ack", "load").good()
        here.hw("debug", "system", "restart").good()
        assert incidents() == []


@pytest.mark.slow
def test_mosquitto_reports_drops_that_continue_after_an_acknowledgement(scene: Scene) -> None:
    overflowing_mosquitto(scene)
    here = scene.here
    wait_for(lambda: "2 messages were dropped" in here.hw("status").out, "the first drops")
    wait_for(lambda: here.hw("alert", "ack", "server").good(), "the alert")
    here.hw("topic", "ack", "server").good()
    here.hw("service", "exec", "server", "--", "mosquitto_pub", "-q", "0", "-t", "plant", "-m", "1").good()
    wait_for(lambda: "3 messages were dropped" in here.hw("status").out, "the further drop")
