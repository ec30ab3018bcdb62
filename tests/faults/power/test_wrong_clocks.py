"""A whole platform on a machine whose clock is stepped, or stale after a boot."""

import json
import time
from collections.abc import Iterator

import pytest

from headworks.foundation.timeline import SETTLE_S
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.cli import Site
from support.fake_clock import DAY, HOUR, YEAR
from support.machines import machines
from support.ports import free_port
from support.power_cuts import Machine, machine
from support.stages import values
from support.waiting import wait_for

NIGHTLY = """
alerts: {{after: 1s}}
tasks:
  nightly:
    command: [sh, -c, "echo $HEADWORKS_NOMINAL_AT >> {diary}"]
    trigger: {{cron: "0 0 * * *", missed: all}}
"""
FIELD = """
app: field
topics: {buffer: {}}
stages:
  uplink: {from: buffer, to: "shared:readings", node: box, upgrade: {healthy_for: 1s}}
"""


@pytest.fixture
def box() -> Iterator[Machine]:
    with machine(128, fake_clock=True) as started:
        yield started


def clock_alerts(site: Site) -> str:
    """The open alerts about clocks, as text."""
    alerts = site.hw("alert", "ls", "--json").json["alerts"]
    return " ".join(text for text in map(json.dumps, alerts) if "clock:" in text)


def test_a_schedule_survives_a_stale_boot_and_an_excursion(box: Machine) -> None:
    diary = box.folder / "diary"
    diary.touch()

    def reach_midnight(runs: int) -> None:
        box.clock.advance(DAY - box.clock.now() % DAY + 1)
        wait_for(lambda: len(diary.read_text().split()) >= runs, f"run {runs}")
        wait_for(lambda: box.units()["nightly"]["pid"] is None, "the run to end")

    box.up(NIGHTLY.format(diary=diary))
    reach_midnight(1)
    before = box.clock.now()
    box.sync()
    box.cut()
    box.clock.set(0)
    box.power_on()
    box.hw("up", "--wait").good()
    wait_for(lambda: "clock:stale" in clock_alerts(box), "the stale clock to be reported")
    box.clock.set(before + 1.5 * HOUR)
    wait_for(lambda: "clock:step" in clock_alerts(box), "the correction to be reported")

    box.clock.step(2 * YEAR)
    wait_for(lambda: box.hw("events", "--kind", "ClockSet").good().out.count("jumped") == 2, "the excursion")
    box.clock.step(-2 * YEAR)
    wait_for(lambda: box.hw("events", "--kind", "ClockSet").good().out.count("jumped") == 3, "its end")
    box.clock.advance(SETTLE_S)
    wait_for(lambda: not clock_alerts(box), "the clock to settle")
    reach_midnight(2)
    times = diary.read_text().split()
    assert len(times) == len(set(times)) == 2


@pytest.mark.slow
@pytest.mark.parametrize("own_process", ["false", "true"])
def test_polling_continues_after_a_step_back(box: Machine, own_process: str) -> None:
    """Python builds without `sem_clockwait` would sleep until the clock had caught up."""
    (box.folder / "sensor").write_text("21\n")
    box.up(f"stages: {{probe: {{from: 'file:sensor?every=1s', to: readings, own_process: {own_process}}}}}")
    bootstrap = box.hw("status", "--json").json["bootstrap"]
    wait_for(lambda: values(bootstrap, "readings"), "the first reading")
    box.clock.step(-DAY)
    count = len(values(bootstrap, "readings"))
    wait_for(lambda: len(values(bootstrap, "readings")) >= count + 3, "further readings")


@pytest.mark.slow
def test_a_step_expires_no_files_but_passing_time_does(box: Machine) -> None:
    box.up("volumes: {scratch: {expire: 1d}}\ntasks: {list: {command: [ls, '${volume:scratch}']}}")
    box.hw("run", "list").good()
    backups = box.folder / "backups"
    backups.mkdir()
    (volume,) = json.loads(box.hw("volume", "ls", "--json").good().out)["volumes"]
    box.run("touch", f"{volume['path']}/old").good()
    box.hw("backup", str(backups), "--keep-for", "30d")
    box.clock.advance(DAY - 1.5 * HOUR)
    box.run("touch", f"{volume['path']}/new").good()
    box.hw("backup", str(backups), "--keep-for", "30d")

    box.clock.step(2 * YEAR)
    box.hw("backup", str(backups), "--keep-for", "30d")
    assert len(list(backups.glob("*.tar.gz"))) == 3
    box.clock.advance(2 * HOUR)
    wait_for(lambda: "old" not in box.run("ls", volume["path"]).good().out, "the old file to expire")
    assert box.run("ls", volume["path"]).good().out.split() == ["new"]


def test_records_expire_at_their_true_age(box: Machine) -> None:
    def produce(topic: str, at: float) -> None:
        with connect(bootstrap) as client:
            client.producer().append(topic, [Record(None, b"1", (), int(at * 1000))])

    box.up("topics: {sound: {retention: 1d}, ahead: {retention: 1d}, unset: {retention: 1d}, brief: {retention: 1m}}")
    bootstrap, kept = box.hw("status", "--json").json["bootstrap"], ("sound", "ahead", "unset")
    produce("sound", box.clock.now())
    produce("unset", 60)
    produce("brief", box.clock.now())
    box.clock.step(2 * YEAR)
    produce("ahead", box.clock.now())
    wait_for(lambda: "jumped" in box.hw("events", "--kind", "ClockSet").good().out, "the step")
    box.clock.advance(HOUR)
    wait_for(lambda: not values(bootstrap, "brief"), "a retention check")
    assert all(values(bootstrap, topic) for topic in kept)
    box.clock.step(-2 * YEAR)
    box.clock.advance(2 * DAY)
    wait_for(lambda: not values(bootstrap, "sound") and not values(bootstrap, "unset"), "the records to expire")
    while values(bootstrap, "ahead"):  # a segment that began in the future has a grace period
        assert box.clock.now() < time.time() + 2 * DAY + 2 * HOUR, "the record from the future does not expire"
        box.clock.advance(20)
        time.sleep(0.3)
    assert "unresponsive" not in (box.home / "runtime/system/log").read_text(), "a pause is not a hang"


@pytest.mark.slow
def test_an_edge_node_with_a_wrong_clock_delivers_and_is_reported(box: Machine) -> None:
    def deliver(count: int) -> None:
        box.hw("topic", "produce", "buffer", str(count)).good()
        wait_for(lambda: len(values(bootstrap, "readings")) == count, f"record {count}")

    with machines("main") as (server,):
        server.up("alerts: {after: 1s}\ntopics: {readings: {}}")
        bootstrap = server.hw("status", "--json").json["bootstrap"]
        box.clock.step(2 * HOUR)
        token = server.hw("node", "invite", "--edge", "--json").good().json["word"]
        box.hw("node", "join", token, "--node", "box", "--address", f"127.0.0.1:{free_port()}").good()
        (server.root / "field").mkdir()
        (server.root / "field/app.yaml").write_text(FIELD)
        server.hw("deploy", str(server.root / "field")).good()
        deliver(1)
        wait_for(lambda: "the clock of box is 2 h ahead of that of main" in clock_alerts(server), "the skew")
        box.clock.set(time.time())
        wait_for(lambda: "clock:skew" not in clock_alerts(server), "the skew to clear")
        box.clock.set(60)
        deliver(2)
        wait_for(lambda: "behind that of main" in clock_alerts(server), "the skew of 1970")
