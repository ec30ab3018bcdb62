"""More rules than one worker holds start on wide devices, and survive a kill of their workers."""

import json
import os
import signal
from functools import partial

import pytest

from headworks.host.stage_workers import worker_of
from headworks.stage.kafka.fetch_buffer import read_until
from headworks.stage.worker import RULES_MAX
from headworks.streams.address import bootstrap_of
from headworks.streams.client.connect import connect
from headworks.streams.client.interface import END, KafkaClient
from support.cli import Site, site
from support.sizes import size
from support.stages import produce
from support.waiting import wait_for

RULES = size("MANY_RULES", RULES_MAX + 10)
DEVICES, FIELDS = 300, 200


def poll(address: str, violating: range) -> None:
    """Report all devices. Those with these numbers violate the rules that watch them."""
    healthy = {f"f{number}": 1 for number in range(FIELDS)}
    readings = [{"key": f"d{n}", **healthy, f"f{n % FIELDS}": 99 if n in violating else 1} for n in range(DEVICES)]
    produce(address, "raw", readings)


def transitions(client: KafkaClient, topic: str) -> list[tuple[str, str]]:
    """Unlike `support.stages.values`, this does not list all topics."""
    ends = {0: client.offsets([(topic, 0)], END)[topic, 0]}
    records = (json.loads(record.value) for record in read_until(client, topic, {0: 0}, ends))
    return [(record["subject"], record["state"]) for record in records]


def assert_transitions(address: str, *states: str) -> None:
    with connect(address) as client:
        for number in range(RULES):
            read = partial(transitions, client, f"alerts.r{number}")
            wait_for(lambda read=read: len(read()) >= len(states), f"the transitions of r{number}")
            assert read() == [(f"d{number % DEVICES}", state) for state in states]


def placeholders(here: Site) -> dict[str, int]:
    return {name: unit["pid"] for name, unit in here.units().items()}


@pytest.mark.slow
def test_each_alarm_is_raised_and_ended_once_across_a_kill() -> None:
    rules = "".join(
        f"    r{n}: {{topic: raw, key: d{n % DEVICES}, when: f{n % DEVICES % FIELDS} > 90}}\n" for n in range(RULES)
    )
    with site() as here:
        here.up("topics: {raw: {}}\nalerts:\n  rules:\n" + rules)
        address = bootstrap_of(str(here.home), "embedded")
        pids = placeholders(here)
        workers = set(map(worker_of, pids.values()))
        poll(address, range(RULES))
        assert_transitions(address, "firing")
        assert set(map(worker_of, pids.values())) == workers
        poll(address, range(0))
        for worker in workers:
            os.kill(worker, signal.SIGKILL)
        poll(address, range(RULES))
        assert_transitions(address, "firing", "resolved", "firing")
        assert placeholders(here) == pids
