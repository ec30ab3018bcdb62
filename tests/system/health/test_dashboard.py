"""A real Prometheus with the example's configuration has data for every panel of the Grafana dashboard."""

import json
import subprocess
import sys
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.cli import HW, Site, site
from support.docs import ROOT
from support.platform import Platform
from support.ports import free_port
from support.prometheus import program
from support.waiting import wait_for

FOLDER = ROOT / "examples/monitoring"
WRITER = "from headworks.unit import topics\nimport time\nwhile True: topics.write('t', 1); time.sleep(0.2)"
UNITS = f"""
services:
  broken: {{command: [sh, -c, exit 3], restart: {{backoff: 1s, factor: 1, intensity: 1000 in 5m}}}}
  writer: {{command: {json.dumps([sys.executable, "-c", WRITER])}}}
topics: {{t: {{}}}}
"""
# Only machines with real devices, or kernels that measure pressure, have these.
NOT_EVERYWHERE = {"Pressure stall time", "Disk latency"}


@contextmanager
def serving(here: Site, folder: Path) -> Iterator[str]:
    """Prometheus with the example's configuration and a shorter scrape interval."""
    metrics, own = free_port(), free_port()
    config = (FOLDER / "prometheus.yml").read_text().replace("_interval: 15s", "_interval: 1s")
    (folder / "prometheus.yml").write_text(config.replace(":9464", f":{metrics}"))
    (folder / "alerts.yml").write_bytes((FOLDER / "alerts.yml").read_bytes())
    commands = (
        [HW, "metrics", "--listen", f"127.0.0.1:{metrics}"],
        [program("prometheus"), "--config.file=prometheus.yml", f"--web.listen-address=127.0.0.1:{own}"],
    )
    with (folder / "log").open("wb") as log:
        env = here.environment()
        processes = [subprocess.Popen(command, cwd=folder, env=env, stdout=log, stderr=log) for command in commands]
        try:
            yield f"http://127.0.0.1:{own}"
        finally:
            for process in processes:
                process.terminate()
                process.wait()


@pytest.fixture(scope="module")
def prometheus(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with site() as here:
        here.write(UNITS)
        here.hw("up", "-d").good()
        with connect(Platform(here.home).get("/v1/topics")["bootstrap"]) as client:
            client.producer().append("t", [Record(None, b"1")])
            client.commit_offsets("slow", {("t", 0): 0})
        with serving(here, tmp_path_factory.mktemp("prometheus")) as url:
            wait_for(lambda: ask(url, "up == 1"), "the first scrape")
            yield url


def ask(url: str, expression: str) -> list[object]:
    """The series that an expression gives now."""
    text = expression.replace("$platform", "monitoring").replace("$__rate_interval", "60s")
    with urllib.request.urlopen(f"{url}/api/v1/query?{urllib.parse.urlencode({'query': text})}") as answer:
        return list(json.load(answer)["data"]["result"])


def test_each_panel_has_data(prometheus: str) -> None:
    panels = json.loads((FOLDER / "dashboard.json").read_text())["panels"]
    empty = []
    for panel in panels:
        for target in panel["targets"]:
            if panel["title"] not in NOT_EVERYWHERE:
                wait_for(lambda expr=target["expr"]: ask(prometheus, expr), panel["title"])  # type: ignore[misc]
            elif not ask(prometheus, target["expr"]):
                empty.append(panel["title"])
    print("without data on this machine:", empty)


def test_no_panel_shows_a_number_for_an_unreachable_platform(prometheus: str) -> None:
    """Otherwise an unreachable platform would appear healthy."""
    for panel in json.loads((FOLDER / "dashboard.json").read_text())["panels"]:
        for target in panel["targets"]:
            assert not ask(prometheus, target["expr"].replace("$platform", "away")), panel["title"]
