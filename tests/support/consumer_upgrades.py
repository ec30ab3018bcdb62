"""Repeatedly upgrades the consumers of a deployed app under load, and kills processes during some upgrades.

    found = upgrade_consumers(records=1000, swaps=4, kills=3)
    assert not found.faults

Each swap is a rolling update of two instances: to a new release, the previous one, or the same one (`hw restart`). Once
the first new run has started, a kill hits that run, the system process or the broker, in rotation.

Used by tests/system/apps/test_consumer_upgrades.py and benchmarks/consumer_upgrades.py.
"""

import os
import signal
import sys
import threading
import time
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass, field
from typing import Any

import msgspec

from headworks.client import Client
from headworks.model.releases.releases import Release, Upgrade
from headworks.model.scheduling.triggers import OnStart
from headworks.model.specs import PlatformSpec, Ready, Restart, Stop, TopicSpec, UnitSpec
from headworks.streams.client.connect import connect
from support.cli import Site, site
from support.record_flow import WORKER, RecordFlow
from support.waiting import TIMEOUT_S, wait_for

INSTANCES, PARTITIONS = 2, 4
PORTIONS, PAUSE_S = 20, 0.05  # records are written all the time that a swap takes
VICTIMS = ("worker", "system", "broker")


@dataclass
class Outcome:
    """The results for records and releases. `faults` lists lost, duplicated and reordered records."""

    records: int = 0
    faults: dict[str, int] = field(default_factory=dict)
    swaps: list[float] = field(default_factory=list)  # seconds
    killed: int = 0
    rolled_back: int = 0
    took_s: float = 0.0


def is_restart(number: int) -> bool:
    """Whether this swap keeps the release."""
    return number % 10 == 4


class Shop:
    """The app, and its platform."""

    def __init__(self, here: Site) -> None:
        self.here, self.client = here, Client(here.home)

    def deploy(self, number: int) -> str:
        """Deploy a changed release, and return the request id."""
        name = f"r{number}"
        (self.here.home / "modules/shop/version" / name).mkdir(parents=True)
        worker = UnitSpec(
            "shop", "worker", "service", (sys.executable, "-c", WORKER, "orders", "bills", "0", name), "/",
            triggers=(OnStart(),), instances=INSTANCES, ready=Ready("spawned"), stop=Stop(grace_s=1.0),
            restart=Restart(backoff_max_s=0.5, reset_after_s=0.5, burst=1000),
            upgrade=Upgrade(0, healthy_for_s=0.5, deadline_s=120.0),
        )  # fmt: skip
        topics = {name: TopicSpec(name, partitions=PARTITIONS) for name in ("orders", "bills")}
        spec = PlatformSpec("test", {worker.full_name: worker}, topics=topics)
        release = msgspec.to_builtins(Release("shop", name, f"digest of {name}", spec, source="folder"))
        return str(self.client.call("POST", "/v1/apps/shop/releases", release)["request"])

    def swap(self, number: int) -> str:
        """Replace the consumers, and return the request id."""
        if is_restart(number):
            return str(self.client.ask("restart", ["shop/worker"])["id"])
        if number % 5 == 3:
            return str(self.client.call("POST", "/v1/apps/shop/rollback", {})["request"])
        return self.deploy(number)

    def over(self, request: str) -> str:
        """The outcome of the upgrade: `done`, or `failed` after a rollback."""

        def closed() -> str:
            status = self.client.request(request, wait_s=5)["status"]
            return "" if status == "open" else str(status)

        return wait_for(closed, "the end of an upgrade", timeout_s=3 * TIMEOUT_S)

    def runs(self) -> dict[str, Any]:
        """The live processes of the service, by run."""
        return {
            entry["run"]: entry["pid"]
            for entry in self.client.units()["units"]
            if entry["name"] == "worker" and entry["pid"]
        }

    def kill(self, victim: str, before: dict[str, Any]) -> None:
        """`kill -9` once the first instance has a new run."""
        new = wait_for(lambda: self.runs().items() - before.items(), "a run of the new release")
        pid = next(pid for _, pid in new) if victim == "worker" else self.here.pid(victim)
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


def upgrade_consumers(records: int, swaps: int, kills: int, say: Callable[[str], object] = str) -> Outcome:
    """Write the records during the swaps. `say` receives progress messages."""
    outcome = Outcome(records)
    with site() as here:
        here.up()
        shop = Shop(here)
        assert shop.over(shop.deploy(0)) == "done"
        address = here.hw("status", "--json").good().json["bootstrap"]
        with connect(address, TIMEOUT_S) as client, closing(RecordFlow(client, "orders", "bills")) as flow:
            began_at = time.monotonic()
            for number in range(1, swaps + 1):
                share = records * number // swaps - flow.written
                victim = VICTIMS[outcome.killed % len(VICTIMS)] if kills * number // swaps > outcome.killed else ""
                _swap(shop, flow, outcome, (number, share, victim))
                say(f"swap {number} of {swaps}: {flow.written - flow.lost:,} of {flow.written:,} records")
            _finish(flow)
            outcome.took_s, outcome.faults = time.monotonic() - began_at, flow.faults()
    return outcome


def _swap(shop: Shop, flow: RecordFlow, found: Outcome, plan: tuple[int, int, str]) -> None:
    number, share, victim = plan
    writing = threading.Thread(target=_write, args=(flow, share))
    before, began_at = shop.runs(), time.monotonic()
    writing.start()
    request = shop.swap(number)
    if victim:
        shop.kill(victim, before)
        found.killed += 1
    may_fail = victim == "worker" and is_restart(number)  # `hw restart` fails if the new run dies before it is ready
    found.rolled_back += shop.over(request) != "done" and not may_fail
    found.swaps.append(time.monotonic() - began_at)
    writing.join()
    flow.look()


def _write(flow: RecordFlow, count: int) -> None:
    for portion in range(PORTIONS):
        flow.write(count * (portion + 1) // PORTIONS - count * portion // PORTIONS)
        time.sleep(PAUSE_S)


def _finish(flow: RecordFlow) -> None:
    """Wait for all records as long as there is progress, and then for duplicates."""
    while flow.lost:
        wait_for(flow.look, f"{flow.lost} records")
    wait_for(lambda: not flow.look(), "the end of the records")
