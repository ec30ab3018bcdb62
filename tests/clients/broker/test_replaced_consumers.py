"""A consumer that is replaced or killed mid-transaction resumes at once, and handles each record exactly once."""

import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from functools import cache
from pathlib import Path

import pytest

from headworks.streams.client import topics
from headworks.streams.client.connect import connect
from headworks.streams.kafka.connection import SCHEME, SERVERS, ClusterConnection, variable
from headworks.unit.topics import Topics
from support.apache import JARS, command, why_not
from support.foreign_clients import BUILD_S, JAVAC
from support.record_flow import WORKER, RecordFlow
from support.waiting import TIMEOUT_S, wait_for

PROGRAMS = Path(__file__).parent / "programs"
WORKERS: dict[str, Callable[[], list[str]]] = {
    "headworks": lambda: [sys.executable, "-c", WORKER],
    "confluent-kafka": lambda: [sys.executable, str(PROGRAMS / "replaced_worker.py")],
    "java": lambda: command("-cp", f"{_compiled()}:{JARS}/*", "ReplacedWorker"),
}


@cache
def _compiled() -> Path:
    """Return the directory of the compiled Java program."""
    folder = JARS / "classes"
    compiling = [*JAVAC, "-cp", f"{JARS}/*", "-d", str(folder), str(PROGRAMS / "ReplacedWorker.java")]
    subprocess.run(compiling, check=True, timeout=BUILD_S)
    return folder


def _start(place: str, worker: str, run: int, *arguments: str) -> subprocess.Popen[bytes]:
    """A run of the instance `shop/worker.1`, with the environment that it has as a unit."""
    address = place.removeprefix(SCHEME)
    brokers = {"HEADWORKS_BOOTSTRAP": address, variable(SERVERS): address}
    if place != address:
        brokers |= ClusterConnection((address,)).environment()
    unit = {"HEADWORKS_APP": "shop", "HEADWORKS_UNIT": "worker", "HEADWORKS_INSTANCE": "1"}
    unit |= {"HEADWORKS_RUN": f"shop/worker.1#{run}"}
    return subprocess.Popen([*WORKERS[worker](), *arguments], env={**os.environ, **brokers, **unit})


@pytest.mark.parametrize(
    ("address", "worker"),
    [
        ("headworks", "headworks"),
        ("headworks", "confluent-kafka"),
        pytest.param("headworks", "java", marks=pytest.mark.slow),
        pytest.param("apache", "headworks", marks=pytest.mark.slow),
    ],
    indirect=["address"],
)
def test_consumption_continues_whatever_happens_to_a_replacement_consumer(place: str, name: str, worker: str) -> None:
    if worker == "java" and (why_not() or not shutil.which("javac")):
        pytest.skip(why_not() or "javac is not installed")
    living: list[subprocess.Popen[bytes]] = []
    with connect(place, TIMEOUT_S) as client:
        for topic in (f"{name}-orders", f"{name}-bills"):
            topics.create(client, topic, 3, {})
        given = (f"{name}-orders", f"{name}-bills")
        flow = RecordFlow(client, *given)
        try:
            flow.write(500)
            living.append(_start(place, worker, 1, *given, "0"))
            wait_for(flow.has_arrived, "the first records")
            living.append(_start(place, worker, 2, *given, "200"))
            while living[1].poll() is None:  # the old run reads until the new run has joined
                flow.write(50)
                time.sleep(0.02)
            assert living[1].returncode in (-signal.SIGKILL, 137)
            living[0].kill()
            flow.write(500)
            began_at = time.monotonic()
            living.append(_start(place, worker, 3, *given, "0"))
            wait_for(flow.has_arrived, "the other records")
            assert time.monotonic() - began_at < 25, "it had to wait until the session of its predecessor was over"
        finally:
            for process in living:
                process.kill()
                process.wait()
        _nothing_wrong(flow)


def test_a_consumer_that_lost_its_assignment_writes_nothing(
    place: str, address: str, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The consumer's session has expired, and another member has taken over its records."""
    monkeypatch.setattr("headworks.unit.topics.RENEW_S", 0.0)  # each transaction takes a new epoch
    with connect(place, TIMEOUT_S) as client:
        for topic in (f"{name}-orders", f"{name}-bills"):
            topics.create(client, topic, 1, {})
        flow = RecordFlow(client, f"{name}-orders", f"{name}-bills")
        flow.write(100)
        slow, quick = (Topics(place, name, TIMEOUT_S).transactions(f"{name}-orders") for _ in range(2))
        batch = next(share for share in slow if share)
        for order in batch:
            batch.write(f"{name}-bills", order.value, order.key)
        _dismiss(address, name)
        own_share = next(share for share in quick if share)
        assert len(own_share) == 100
        for order in own_share:
            own_share.write(f"{name}-bills", order.value, order.key)
        next(quick)
        quick.close()  # type: ignore[attr-defined]
        next(slow)  # it is refused, and continues
        slow.close()  # type: ignore[attr-defined]
        wait_for(flow.has_arrived, "the records")
        _nothing_wrong(flow)


def _nothing_wrong(flow: RecordFlow) -> None:
    while flow.look():  # duplicates
        pass
    flow.close()
    assert not flow.faults()


def _dismiss(address: str, group: str) -> None:
    """Remove all members from a group, as session expiry does."""
    from kafka.admin import KafkaAdminClient, MemberToRemove

    admin = KafkaAdminClient(bootstrap_servers=address)
    members = admin.describe_groups([group])[group]["members"]
    admin.remove_group_members(group, [MemberToRemove(member_id=member["member_id"]) for member in members])
    admin.close()
