"""The introductory example starts, collects readings, and recovers when its parts are killed."""

import os
import re
import signal
from collections.abc import Iterator
from typing import Any

import pytest

from support.cli import Site, site
from support.ports import free_port
from support.waiting import wait_for


@pytest.fixture
def station() -> Iterator[Site]:
    """The example that `hw init` copies, on a free port."""
    with site() as test_site:
        test_site.hw("init", "--example", "station", str(test_site.folder)).good()
        text = (test_site.folder / "platform.yaml").read_text()
        assert "plc_port: 15502" in text
        (test_site.folder / "platform.yaml").write_text(text.replace("plc_port: 15502", f"plc_port: {free_port()}"))
        test_site.hw("up", str(test_site.folder), "--wait").good()
        yield test_site


def test_the_station_collects_reports_and_raises_its_alarm(station: Site) -> None:
    def last_day() -> list[dict[str, Any]]:
        return station.hw("report", "pumping", "--last", "day", "--json").good().json["rows"]

    early = last_day()  # the simulated days may still be loading
    assert "3 tests passed" in station.hw("test").good().out
    wait_for(lambda: station.units()["history"]["found"] == "done", "the simulated days")
    shifts = last_day()
    assert all(row["volume"] is None or row["coverage"] > 0 for row in early)
    assert len(shifts) == 6 and all(row["volume"] > 100 and row["coverage"] > 0 for row in shifts)
    wait_for(lambda: station.hw("values", "write", "pump-2", "stop_level", "1.2", "--expect", "0.8").good())
    wait_for(lambda: station.hw("values", "get", "pump-1.stop_level", "pump-2.stop_level").out == "0.8\n1.2\n")
    for name in ("plc", "pumps"):
        pid = station.units()[name]["pid"]
        os.kill(pid, signal.SIGKILL)
        wait_for(lambda name=name, pid=pid: (unit := station.units()[name])["ready"] and unit["pid"] != pid, name)
    station.hw("run", "storm").good()
    wait_for(lambda: "pump-1: the tank is at" in station.hw("alert", "ls").out, "the alarm")
    report = station.hw("run", "report").good().out
    assert re.findall(r"(pump-\d): highest level (\d)", report)[0] in (("pump-1", "3"), ("pump-1", "4"))
    assert "pump-3" in report
    assert "hw console" in station.hw("up", ".", "-d").good().err


@pytest.mark.slow
def test_averages_are_buffered_for_the_cluster_and_arrive_once(station: Site) -> None:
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
    assert station.hw("topic", "tail", "minutes", "-n", "999", "--raw").out.startswith(arrived)
