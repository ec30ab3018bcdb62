"""Many rules on 60,000 signals start, raise each planted alarm, and survive kills of their worker."""

import json
import time
from functools import partial
from pathlib import Path
from urllib.request import urlopen

import psutil
import pytest

from headworks.home import Layout
from headworks.host.stage_workers import worker_of
from headworks.signals.table import SNAPSHOT_NAME
from headworks.stage.kafka.fetch_buffer import read_until
from headworks.streams.address import bootstrap_of
from headworks.streams.client.connect import connect
from headworks.streams.client.interface import END, KafkaClient
from support.cli import Site, site
from support.platform import Platform
from support.ports import free_port
from support.sizes import size
from support.waiting import TIMEOUT_S, wait_for

RULES, KILLS = size("MANY_RULES", 200), size("MANY_RULES_KILLS", 2)
DEVICES, FIELDS = 300, 200
PATIENCE_S = TIMEOUT_S + RULES / 2
THREADS_MAX = 10
UNWATCHED = f"level{FIELDS - 1}".encode()


def planted(number: int) -> tuple[str, str]:
    """The device and the field on which a rule fires."""
    return f"d{number % DEVICES}", f"level{number % (FIELDS - 1)}"


def rule(number: int) -> dict[str, str]:
    """Half of the rules watch all devices, and fire only on their own value."""
    device, field = planted(number)
    if number % 2:
        return {"topic": "raw", "key": device, "when": f"{field} > 90"}
    return {"topic": "raw", "when": f"{field} > {100 + number} and {field} < {102 + number}"}


def poll(port: int, *, is_violating: bool) -> None:
    readings = {f"d{n}": {"id": f"d{n}"} | {f"level{field}": 1 for field in range(FIELDS)} for n in range(DEVICES)}
    for number in range(RULES) if is_violating else ():
        device, field = planted(number)
        readings[device][field] = 101 + number
    urlopen(f"http://127.0.0.1:{port}/in", json.dumps(list(readings.values())).encode(), PATIENCE_S).close()


def transitions(client: KafkaClient, topic: str) -> list[tuple[str, str]]:
    """Unlike `support.stages.values`, this does not list all topics."""
    ends = {0: client.offsets([(topic, 0)], END)[topic, 0]}
    records = (json.loads(record.value) for record in read_until(client, topic, {0: 0}, ends))
    return [(record["subject"], record["state"]) for record in records]


def assert_transitions(here: Site, states: list[str]) -> None:
    with connect(bootstrap_of(str(here.home), "embedded")) as client:
        for number in range(RULES):
            read = partial(transitions, client, f"alerts.r{number}")
            wait_for(
                lambda read=read: len(read()) >= len(states), f"the transitions of r{number}", timeout_s=PATIENCE_S
            )
            assert read() == [(planted(number)[0], state) for state in states]


def process_of_rules(here: Site) -> psutil.Process:
    """After a few kills, their stage leaves the worker."""
    (pid,) = {unit["pid"] for name, unit in here.units().items() if name.startswith("alert-")}
    return psutil.Process(worker_of(pid) or pid)


def await_alerts(here: Site) -> None:
    """Each rule has one open alert."""
    expected = {f"rule:r{number}:{planted(number)[0]}" for number in range(RULES)}

    def are_open() -> bool:
        time.sleep(RULES / 1000)  # the response grows with them
        return expected <= {alert["about"] for alert in Platform(here.home).get("/v1/alerts")["alerts"]}

    wait_for(are_open, "the alerts", timeout_s=PATIENCE_S)


def files_with_signals(home: Path, since: float) -> set[str]:
    """The files outside archives that were written since a time, and name a field that no rule watches."""
    paths = (path for path in home.rglob("*") if path.is_file() and path.stat().st_mtime > since)
    return {
        path.relative_to(home).as_posix()
        for path in paths
        if path.suffix != ".parquet" and UNWATCHED in path.read_bytes()
    }


@pytest.mark.slow
@pytest.mark.timeout(PATIENCE_S * (2 + KILLS))
def test_each_alarm_is_raised_and_ended_once_across_kills() -> None:
    source = {"from": "webhook:/in", "listen": {"http": f"tcp://127.0.0.1:{(port := free_port())}"}, "to": "raw"}
    settings = {
        "topics": {"raw": {"history": "30d"}},
        "stages": {"devices": source | {"fields": {"key": "id", "*": "float64"}}},
        "alerts": {"rules": {f"r{number}": rule(number) for number in range(RULES)}},
    }
    with site() as here:
        here.write("".join(f"{key}: {json.dumps(value)}\n" for key, value in settings.items()))
        here.hw("up", str(here.folder), "--wait", timeout_s=PATIENCE_S).good()
        first, began_at = process_of_rules(here), time.time()
        poll(port, is_violating=True)
        assert_transitions(here, states := ["firing"])
        await_alerts(here)
        assert process_of_rules(here) == first
        wait_for(lambda: first.num_threads() <= THREADS_MAX, "one lane", timeout_s=PATIENCE_S)
        own_files = (f"{Layout.TOPICS}/raw-0/", Layout.REDO_LOG, Layout.STAGE_WORKERS)
        others = {name for name in files_with_signals(here.home, began_at) if not name.startswith(own_files)}
        assert others <= {f"{Layout.STORE_FOLDER}/{SNAPSHOT_NAME}"}
        for _ in range(KILLS):
            victim = process_of_rules(here)
            poll(port, is_violating=False)
            victim.kill()
            poll(port, is_violating=True)
            states += ["resolved", "firing"]
            assert_transitions(here, states)
        await_alerts(here)
