"""Metrics are valid for Prometheus and accurate, and the rules and the dashboard use only existing ones."""

import json
import os
import re
import subprocess
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from headworks.system.api.monitoring.metrics import METRICS
from support.cli import HW, SLEEPER, Site, site
from support.docs import ROOT
from support.ports import free_port
from support.prometheus import promtool
from support.waiting import wait_for

FOLDER = ROOT / "examples/monitoring"
NOT_OURS = {"up"}  # Prometheus adds it
SAMPLE = re.compile(r"(\w+)(?:{(.*)})? (\S+)")


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site() as here:
        here.up(f"{SLEEPER}topics: {{t: {{}}}}\n")
        yield here


def values(text: str) -> dict[str, float]:
    """Return the samples by name, including their labels."""
    matches = [SAMPLE.fullmatch(line) for line in text.splitlines() if not line.startswith("#")]
    return {f"{match[1]}{{{match[2]}}}" if match[2] else match[1]: float(match[3]) for match in matches if match}


def test_prometheus_accepts_all_metrics(here: Site) -> None:
    text = here.hw("metrics").good().out
    assert promtool("check", "metrics", text=text) == ""
    assert set(re.findall(r"^# TYPE (\w+)", text, re.MULTILINE)) <= METRICS.keys()


def test_metric_values_match_the_machine(here: Site) -> None:
    samples = values(here.hw("metrics").good().out)
    disk = os.statvfs(here.home)
    size = (disk.f_blocks - disk.f_bfree + disk.f_bavail) * disk.f_frsize
    free = {name: value for name, value in samples.items() if name.startswith("headworks_filesystem_free_bytes")}
    assert any(abs(free_bytes - disk.f_bavail * disk.f_frsize) < 0.05 * size for free_bytes in free.values())
    memory = {line.split(":")[0]: line.split()[1] for line in Path("/proc/meminfo").read_text().splitlines()}
    assert 0 < samples["headworks_memory_size_bytes"] <= int(memory["MemTotal"]) * 1024
    assert 0 < samples["headworks_memory_available_bytes"] <= samples["headworks_memory_size_bytes"]
    assert 0 < samples["headworks_cpu_available"] <= len(os.sched_getaffinity(0))
    limit = 'headworks_open_files{owner="the system process"}'
    pid = int((here.home / "runtime/system/pid").read_text().split()[0])
    assert abs(samples[limit] - len(os.listdir(f"/proc/{pid}/fd"))) < 20
    later = values(here.hw("metrics").good().out)
    assert later["headworks_cpu_seconds_total"] >= samples["headworks_cpu_seconds_total"]  # a counter, no rate


def test_the_health_of_a_part_is_one_of_four_states(here: Site) -> None:
    samples = values(here.hw("metrics").good().out)
    health = here.hw("health", "--json").json
    assert len(health["parts"]) == 6
    for group in health["parts"]:
        states = {
            state: samples[f'headworks_health_state{{group="{group["id"]}",part="",state="{state}"}}']
            for state in ("ok", "unknown", "degraded", "failed")
        }
        assert sum(states.values()) == 1
        if group["id"] in ("store", "topics", "units"):  # the machine may change between readings
            assert states[group["state"]] == 1


def test_without_health_there_are_no_metrics_of_the_machine(here: Site) -> None:
    text = (here.folder / "platform.yaml").read_text()
    try:
        (here.folder / "platform.yaml").write_text(f"{text}\nhealth: off\n")
        here.hw("apply").good()
        samples = values(here.hw("metrics").good().out)
        assert samples['headworks_units{found="ready"}'] == 1
        assert not [
            name for name in samples if name.startswith(("headworks_health", "headworks_cpu", "headworks_memory"))
        ]
        shown = here.hw("health")
        assert (shown.code, shown.out) == (0, "test  health monitoring is disabled in platform.yaml\n")
    finally:
        (here.folder / "platform.yaml").write_text(text)
        here.hw("apply").good()


def test_prometheus_can_scrape_over_http(here: Site) -> None:
    port = free_port()
    command = [HW, "metrics", "--listen", f"127.0.0.1:{port}"]
    with subprocess.Popen(command, env=here.environment(), stderr=subprocess.DEVNULL) as server:
        try:
            url = f"http://127.0.0.1:{port}"
            text = wait_for(lambda: urllib.request.urlopen(f"{url}/metrics").read().decode(), "the server")
            assert values(text)["headworks_boot_up"] == 1
            assert urllib.request.urlopen(urllib.request.Request(f"{url}/metrics", method="HEAD")).status == 200
            with pytest.raises(urllib.error.HTTPError, match="404"):
                urllib.request.urlopen(f"{url}/v1/units")  # nothing else of the API is there
            taken = here.hw("metrics", "--listen", f"127.0.0.1:{port}")
            assert (taken.code, "cannot listen" in taken.err) == (2, True)
        finally:
            server.kill()
    assert here.hw("metrics", "--listen", "9464").code == 2


def test_rules_and_dashboard_use_metrics_that_exist() -> None:
    expressions = re.findall(r"expr: (?:>-\n)?((?:.+\n)(?: {10}.+\n)*)", (FOLDER / "alerts.yml").read_text())
    panels = json.loads((FOLDER / "dashboard.json").read_text())["panels"]
    expressions += [target["expr"] for panel in panels for target in panel["targets"]]
    assert len(expressions) > 20
    used = {name for text in expressions for name in re.findall(r"\b(?:headworks_\w+|up\b)", text)}
    assert used - NOT_OURS <= METRICS.keys()
    assert {name for name in used if name.startswith("headworks_health")}


def test_prometheus_accepts_the_rules_and_its_configuration() -> None:
    promtool("check", "config", "prometheus.yml", folder=FOLDER)


def test_prometheus_keeps_the_instances_of_units() -> None:
    """Without this key, the scrape address would replace our `instance` label."""
    (job,) = yaml.safe_load((FOLDER / "prometheus.yml").read_text())["scrape_configs"]
    assert job["honor_labels"] is True


def test_the_rules_fire(tmp_path: Path) -> None:
    """Prometheus evaluates the rules for a failing disk and for a unit that stays down."""
    state = 'headworks_health_state{platform="p", group="storage", part="/data", state="failed"}'
    unit = 'headworks_unit_as_wanted{platform="p", instance="main/web"}'
    (tmp_path / "test.yml").write_text(f"""
rule_files: [{FOLDER}/alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {{series: '{state}', values: '0x10 1x10'}}
      - {{series: '{unit}', values: '1x10 0x10'}}
    alert_rule_test:
      - {{eval_time: 9m, alertname: HeadworksPartFailed}}
      - eval_time: 13m
        alertname: HeadworksPartFailed
        exp_alerts:
          - exp_labels: {{platform: p, group: storage, part: /data, state: failed, severity: critical}}
            exp_annotations:
              summary: storage /data has failed
              description: "Run `hw health storage` for details."
      - {{eval_time: 13m, alertname: HeadworksUnitNotAsWanted}}
      - eval_time: 17m
        alertname: HeadworksUnitNotAsWanted
        exp_alerts:
          - exp_labels: {{platform: p, instance: main/web, severity: critical}}
            exp_annotations:
              summary: main/web is not in its desired state
              description: "Run `hw why main/web` for details."
""")
    promtool("test", "rules", str(tmp_path / "test.yml"))
