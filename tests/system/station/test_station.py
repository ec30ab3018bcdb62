"""The introductory example starts, collects readings, and loses nothing when its parts are killed."""

from __future__ import annotations

import os
import shutil
import signal
from collections.abc import Iterator

import pytest

from support.cli import Site, site
from support.ports import free_port
from support.station import FOLDER, readings
from support.waiting import wait_for


@pytest.fixture
def station() -> Iterator[Site]:
    """The example as it is, on a free port."""
    with site() as place:
        shutil.copytree(FOLDER, place.folder, dirs_exist_ok=True, ignore=shutil.ignore_patterns("__pycache__"))
        text = (FOLDER / "platform.yaml").read_text()
        assert "plc_port: 15502" in text
        text = text.replace('recorder.py, --every, "10"', 'recorder.py, --every, "0.5"')
        (place.folder / "platform.yaml").write_text(text.replace("plc_port: 15502", f"plc_port: {free_port()}"))
        place.hw("up", str(place.folder), "--wait").good()
        yield place


def test_the_station_collects_and_survives_kills(station: Site) -> None:
    services = {"plc", "plc-poller", "host-metrics", "recorder", "alarm"}
    units = station.units()
    assert {name for name, unit in units.items() if unit["ready"]} >= services
    wait_for(lambda: readings(station.home, "plc") and readings(station.home, "host"), "the first readings")

    for name in sorted(services):
        old = station.units()[name]
        os.kill(old["pid"], signal.SIGKILL)

        def back(name: str = name, old: int = old["pid"]) -> bool:
            now = station.units()[name]
            return bool(now["ready"] and now["pid"] != old)

        wait_for(back, f"{name} to come back")

    seen = len(readings(station.home, "plc"))
    wait_for(lambda: len(readings(station.home, "plc")) > seen + 2, "readings after the kills")
    found = readings(station.home, "plc")
    assert found == list(range(len(found)))

    def level_at() -> float:
        return float(station.hw("values", "ls", "plc.level", "--json").json["values"][0]["at"])

    before = level_at()
    wait_for(lambda: level_at() > before, "the level, a live value, to move")

    station.hw("run", "rollup").good()
    wait_for((station.home / "station" / "report.txt").exists, "the report that follows a rollup")
    station.hw("run", "storm").good()
    wait_for(lambda: "storm started" in station.hw("logs", "plc").out, "the PLC to tell of the storm")


@pytest.mark.nightly
def test_the_means_wait_for_the_cluster_and_arrive_once(station: Site) -> None:
    """With windows of a second, so that the test need not wait for a minute."""
    text = (station.folder / "platform.yaml").read_text()
    assert "window: 1m" in text
    (station.folder / "platform.yaml").write_text(text.replace("window: 1m", "window: 1s"))
    port = free_port()
    uplink = station.folder / "uplink.yaml"
    uplink.write_text(uplink.read_text().replace("127.0.0.1:9092", f"127.0.0.1:{port}"))
    station.hw("up", str(station.folder), "-f", str(uplink), "--wait").good()
    wait_for(lambda: "waiting for kafka" in station.hw("why", "uplink").out, "means that wait")
    with site() as central:
        central.up(f"engines: {{streams: 'embedded://127.0.0.1:{port}'}}\n")
        arrived = wait_for(lambda: central.hw("topic", "tail", "station.minutes", "-n", "999", "--raw").out, "means")
    assert '"readings":' in arrived
    assert station.hw("topic", "tail", "plc.minutes", "-n", "999", "--raw").out.startswith(arrived)
