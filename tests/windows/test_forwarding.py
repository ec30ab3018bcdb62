"""A plant PC forwards its records to a Linux server over TLS, exactly once, through kills and an outage."""

import sqlite3
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from headworks.foundation import files
from headworks.home import Layout
from headworks.streams.log.segment import base_offsets
from support.certificates import self_signed
from support.cli import Site, site
from support.ports import free_port
from support.waiting import wait_for
from support.windows_site import WindowsSite

BACKLOG_MAX = 100  # records of 8 kB, which fit within the topic's retention
PASSWORD = "correct-horse-battery"
SERVER = """
broker:
  listen: 127.0.0.1:PORT
  tls: {certificate: site.pem, key: site.pem}
  users:
    plant: {password: "${file:password}", read: ["plant-7.*"], write: ["plant-7.*"], groups: ["main.uplink.*"]}
topics:
  plant-7.readings: {}
stages:
  store: {from: plant-7.readings, to: "sqlite:received.db?table=readings"}
"""
PLANT = """
version: 2
platform: plant
topics:
  readings: {retention: {size: 1MB}, settings: {segment.bytes: 65536}}
services:
  sensor: {command: [python, sensor.py]}
stages:
  uplink:
    from: readings
    to: "kafka://localhost:PORT/plant-7.readings?security.protocol=SASL_SSL&ssl.ca.location=ca.pem\
&sasl.mechanism=SCRAM-SHA-512&sasl.username=plant&sasl.password=${file:password}"
"""
SENSOR = """
import itertools, os, pathlib, time
from headworks.unit import topics

with open("acknowledged", "xb", buffering=0) as acknowledged:
    for number in itertools.count():
        while number >= int(pathlib.Path("limit").read_text()):
            time.sleep(0.05)
        topics.write("readings", {"number": number, "padding": os.urandom(4000).hex()})
        acknowledged.write(b".")
"""


class Uplink:
    """Both platforms. The sensor writes as fast as it can, but at most BACKLOG_MAX records ahead of the server."""

    def __init__(self, plant: WindowsSite, server: Site) -> None:
        self.plant = plant
        self.server = server
        self.limit = BACKLOG_MAX

    def received(self) -> list[int]:
        with closing(sqlite3.connect(f"file:{self.server.folder}/received.db?mode=ro", uri=True)) as database:
            return [number for (number,) in database.execute("select number from readings order by rowid")]

    def acknowledged(self) -> int:
        return (self.plant.project / "acknowledged").stat().st_size

    def oldest_segment(self) -> int:
        return base_offsets(self.plant.home / Layout.TOPICS / "readings-0")[0]

    def raise_limit(self) -> None:
        self.limit = len(self.received()) + BACKLOG_MAX
        files.replace(self.plant.project / "limit", b"%d" % self.limit, durable=False)

    def run_until(self, condition: Callable[[], bool], description: str) -> None:
        wait_for(lambda: self.raise_limit() or condition(), description, timeout_s=120)

    def pid(self, name: str) -> int:
        if name == "uplink":
            return next(unit["pid"] for unit in self.plant.json("ps")["units"] if unit["name"] == name)
        return int((self.plant.home / Layout.RUNTIME / name / "pid").read_text().split()[0])


@pytest.fixture
def uplink(windows: WindowsSite) -> Iterator[Uplink]:
    port = str(free_port())
    pem = self_signed("localhost", -1, 1)
    with site() as server:
        (server.folder / "site.pem").write_text(pem)
        (server.folder / "password").write_text(PASSWORD)
        for name in ("site.pem", "password"):
            (server.folder / name).chmod(0o600)
        server.up(SERVER.replace("PORT", port))
        windows.write("ca.pem", pem.partition("-----BEGIN PRIVATE")[0])
        windows.write("password", f"{PASSWORD}\n")
        windows.write("limit", str(BACKLOG_MAX))
        windows.write("sensor.py", SENSOR)
        windows.write("platform.yaml", PLANT.replace("PORT", port))
        windows.hw("up", "--wait")
        yield Uplink(windows, server)


def test_acknowledged_records_arrive_once_despite_kills_retention_and_an_outage(uplink: Uplink) -> None:
    def await_turnover(event: str) -> None:
        written = uplink.limit
        uplink.run_until(lambda: uplink.oldest_segment() > written, f"the deletion of all segments from before {event}")

    await_turnover("the first kill")
    for name in ("broker", "uplink", "system"):
        pid = uplink.pid(name)
        with ThreadPoolExecutor() as threads:
            kill = threads.submit(uplink.plant.kill, pid)
            uplink.run_until(kill.done, f"the kill of {name}")
            kill.result()
        await_turnover(f"the kill of {name}")
        wait_for(lambda name=name, pid=pid: uplink.pid(name) != pid, f"a new process of {name}")

    uplink.server.hw("down").good()
    uplink.run_until(lambda: uplink.acknowledged() == uplink.limit, "a full backlog")
    wait_for(lambda: "waiting for" in uplink.plant.hw("why", "uplink", check=False).stdout, "a report of the backlog")
    uplink.plant.kill(uplink.pid("broker"))
    uplink.server.hw("up", "--wait").good()
    await_turnover("the outage")

    wait_for(lambda: uplink.acknowledged() == uplink.limit == uplink.received()[-1] + 1, "the last record")
    assert uplink.received() == list(range(uplink.limit))
    print(f"{uplink.limit} records arrived; the oldest retained offset is {uplink.oldest_segment()}")
