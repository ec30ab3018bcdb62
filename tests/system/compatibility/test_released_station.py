"""The station of 0.4.0 (c3be34bd) runs unchanged, with the results that its README promises."""

import re
import shutil
from pathlib import Path

import pytest

from headworks.streams.address import read
from support.cli import site
from support.differential import RELEASES
from support.ports import free_port
from support.released_site import checkout
from support.stages import consume, values
from support.waiting import wait_for

PUMPS = ["pump-1", "pump-2", "pump-3"]


@pytest.mark.slow
def test_the_released_station_collects_reports_and_raises_its_alarm(tmp_path: Path) -> None:
    released = checkout(RELEASES["0.4.0"], tmp_path / "release") / "examples/station"
    with site() as here:
        shutil.copytree(released, here.folder, dirs_exist_ok=True)
        assert "\nversion: 1\n" in (here.folder / "platform.yaml").read_text()
        assert "2 tests passed" in here.hw("test").good().out

        overlay = here.root / "port.yaml"
        overlay.write_text(f"version: 1\nvars: {{plc_port: {free_port()}}}\n")
        here.hw("up", str(here.folder), "-f", str(overlay), "--wait").good()
        broker = str(read(here.home))
        wait_for(
            lambda: sorted({record.key.decode() for _, record in consume(broker, "readings")}) == PUMPS, "readings"
        )
        reading = next(value for value in values(broker, "readings") if value["quality"] == "good")
        assert {"level", "flow", "pressure", "temperature"} <= reading.keys()

        here.hw("run", "storm").good()
        wait_for(lambda: re.search(r"pump-1: the tank is at [34]\.\d m", here.hw("alert", "ls").out), "the alarm")
        transitions = [(item["subject"], item["state"]) for item in values(broker, "alerts.high-level")]
        assert ("pump-1", "firing") in transitions

        report = here.hw("run", "report").good().out
        levels = dict(re.findall(r"(pump-\d): highest level (\d\.\d\d) m, mean flow \d+ m³/h", report))
        assert list(levels) == PUMPS
        assert 3 <= float(levels["pump-1"]) <= 4

        averages = wait_for(lambda: values(broker, "minutes"), "the averages of a minute", timeout_s=120)
        assert all(0 < average["level"] <= 4 and average["readings"] > 0 for average in averages)
