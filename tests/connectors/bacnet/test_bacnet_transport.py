"""Stages that share a slow trunk, a local port and a process, and devices whose limits change."""

import os
import signal
import socket
import subprocess
import sys
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import pytest

from headworks.connector_api.discovery import DiscoveryRequest, FoundDevice
from headworks.connector_api.registry import SOURCES, parse_address
from headworks.connectors.bacnet.runtime import link
from headworks.connectors.bacnet.runtime.discovery import discover
from headworks.connectors.bacnet.runtime.intervals import Browsed, with_intervals
from headworks.connectors.bacnet.runtime.transport import calls
from headworks.native import IS_LINUX, PORTABLE_VARIABLE
from support.bacnet_router import Router, datagram_of, running
from support.node_bacnet import NodeBacnet
from support.polling import SteppedSource
from support.ports import free_port
from support.waiting import wait_for

GOOD = [{"air": 21.3, "quality": "good"}]
MANY = {f"v{n}": f"AV:{100 + n}" for n in range(40)}


@pytest.fixture(autouse=True)
def _own_transport(monkeypatch: pytest.MonkeyPatch) -> None:
    """Other tests on this machine must not take part in the elections."""
    monkeypatch.setattr(calls, "NAME", f"test-{uuid.uuid4()}")


@pytest.fixture(scope="module")
def device_ports(devices: NodeBacnet) -> dict[int, int]:
    return {mac: devices.start(instance=100 + mac, further=40) for mac in range(1, 11)}


@pytest.fixture
def router(device_ports: dict[int, int]) -> Iterator[Router]:
    with running(Router(device_ports)) as router:
        yield router


def address(router: Router, mac: int, options: str = "") -> str:
    return f"bacnet://127.0.0.1:{router.port}?network=5&mac={mac}&device={100 + mac}{options}"


def stage(source: str, **fields: str) -> closing[SteppedSource]:
    return closing(SteppedSource(source, **(fields or {"air": "AI:1"})))


def requests_of_poll(router: Router, source: SteppedSource) -> int:
    router.requests.clear()
    assert source.values()[0]["quality"] == "good", source.warning
    return len(router.requests)


@contextmanager
def other_process(source: str) -> Iterator[subprocess.Popen[bytes]]:
    """A stage that has polled once, and so runs the transport."""
    environment = os.environ | {"PYTHONPATH": str(Path(__file__).parents[2]), PORTABLE_VARIABLE: str(int(not IS_LINUX))}
    command = [sys.executable, __file__, calls.NAME, source]
    with subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout and process.stdout.readline().strip() == b"True"
            yield process
        finally:
            process.kill()


def test_ten_stages_share_a_slow_trunk_and_a_local_port(router: Router) -> None:
    router.request_s = 0.15  # a round takes longer than the timeout
    local_port = free_port()
    with ExitStack() as stack, ThreadPoolExecutor(10) as pool:
        options = f"&timeout=1s&local_port={local_port}"
        stages = [stack.enter_context(stage(address(router, mac, options))) for mac in range(1, 11)]
        assert list(pool.map(SteppedSource.values, stages)) == [GOOD] * 10
    assert router.senders == {("127.0.0.1", local_port)}
    assert router.waiting_max <= 1


def test_a_response_after_half_the_timeout_is_read_and_not_requested_again(router: Router) -> None:
    router.request_s = 1.05
    with stage(address(router, 1, "&timeout=2s"), air="BI:1") as source:
        assert source.values() == [{"air": False, "quality": "good"}]
    assert len(router.requests) - len(set(router.requests)) == 1


def test_a_lost_request_is_repeated_on_a_slow_trunk(router: Router) -> None:
    router.request_s = 0.55
    with stage(address(router, 1, "&timeout=1s"), air="BI:1") as source:
        source.poll()
        router.lose = 1
        assert requests_of_poll(router, source) == 2


def test_a_dead_device_does_not_hold_the_trunk_for_its_timeout(router: Router) -> None:
    with (
        stage(address(router, 1)) as live,
        stage(address(router, 20, "&timeout=50ms")) as impatient,
        stage(address(router, 20, "&timeout=1m")) as patient,
        ThreadPoolExecutor(1) as pool,
    ):
        live.poll()
        impatient.poll()
        router.requests.clear()
        waiting = pool.submit(patient.poll)
        wait_for(lambda: router.requests)
        assert live.values() == GOOD
        assert not waiting.done()
        (sender,) = router.senders
        router.send(datagram_of(bytes.fromhex("0180 03 01 0005")), sender)
        waiting.result()
        assert "cannot deliver to network 5" in patient.warning


def test_requests_do_not_pile_up_at_a_router_that_is_slower_than_the_timeout(router: Router) -> None:
    with ExitStack() as stack, ThreadPoolExecutor(2) as pool:
        stages = [stack.enter_context(stage(address(router, mac, "&timeout=400ms"), air="BI:1")) for mac in (1, 2)]
        for source in stages:
            source.poll()
        router.request_s = 0.6
        list(pool.map(SteppedSource.poll, stages))
        router.waiting_max = 0
        list(pool.map(lambda source: [source.poll() for _ in range(4)], stages))
        assert router.waiting_max <= 3
        router.request_s = 0
        wait_for(lambda: all(source.values()[0]["quality"] == "good" for source in stages))


def test_a_response_from_another_port_is_accepted(router: Router) -> None:
    router.uses_other_port = True
    with stage(address(router, 1)) as source:
        assert source.values() == GOOD


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux broadcasts on loopback")
def test_a_broadcast_response_is_accepted(router: Router) -> None:
    router.broadcast = ("127.255.255.255", free_port())
    with stage(address(router, 1, f"&local_port={router.broadcast[1]}")) as source:
        assert source.values() == GOOD


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux broadcasts on loopback")
@pytest.mark.parametrize("has_local_port", [False, True])
def test_discovery_hears_broadcasts_on_the_port_of_a_stage(router: Router, has_local_port: bool) -> None:
    network = ("127.255.255.255", free_port())
    option = f"local_port={network[1]}"
    i_am = datagram_of(bytes.fromhex("0108 0005 01 03  1000 c402000067 2201e0 9103 2100"), 0x0B)
    request = DiscoveryRequest(parse_address(f"bacnet://{network[0]}:{network[1]}?{option * has_local_port}"), wait_s=1)
    with stage(address(router, 1, f"&{option}")) as source, ThreadPoolExecutor(1) as pool:
        assert source.values() == GOOD
        discovery = pool.submit(discover, request)
        while not wait([discovery], 0.1).done:
            router.send(i_am, network)
        assert [device.name for device in discovery.result().devices] == ["AHU 103"]
        assert source.values() == GOOD


def test_the_port_of_another_program_is_not_taken(router: Router) -> None:
    with socket.socket(type=socket.SOCK_DGRAM) as program:
        program.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        program.bind(("127.0.0.1", local_port := free_port()))
        with stage(address(router, 1, f"&local_port={local_port}")) as source:
            source.poll()
            assert f"cannot use the local port {local_port}: another program" in source.warning


@pytest.mark.skipif(not IS_LINUX, reason="other systems do not name the destination of an error")
def test_a_closed_port_fails_only_its_own_device(router: Router) -> None:
    options = f"local_port={free_port()}"
    with stage(f"bacnet://127.0.0.1:{free_port()}?{options}") as dead, stage(address(router, 1, f"&{options}")) as live:
        for _ in range(2):
            assert live.values() == GOOD
            dead.poll()
            assert "nothing listens" in dead.warning


def test_processes_share_a_port_and_survive_its_owner(router: Router, monkeypatch: pytest.MonkeyPatch) -> None:
    options = f"&local_port={free_port()}"
    with other_process(address(router, 1, options)) as owner, stage(address(router, 2, options)) as source:
        assert source.values() == GOOD
        assert discover(DiscoveryRequest(parse_address(address(router, 3, options)))).devices[0].name == "AHU 103"
        if sys.platform != "win32":
            with monkeypatch.context() as patch:
                patch.setattr(link, "FROZEN_S", 1.5)
                owner.send_signal(signal.SIGSTOP)
                os.waitpid(owner.pid, os.WUNTRACED)
                source.poll()
                assert "a suspended process" in source.warning
                owner.send_signal(signal.SIGCONT)
            assert source.values() == GOOD
        owner.kill()
        owner.wait()
        assert source.values() == GOOD
    assert len(router.senders) == 1


def test_a_batch_shrinks_after_the_router_is_replaced(router: Router) -> None:
    with stage(address(router, 1, "&timeout=1s"), **MANY) as source:
        source.poll()
        router.response_bytes_max = 206
        source.poll()
        assert source.values()[0]["quality"] == "good"


def test_a_batch_follows_the_rejections_of_the_router(router: Router) -> None:
    with stage(address(router, 1), **MANY) as source:
        source.poll()
        assert requests_of_poll(router, source) == 3
        router.request_bytes_max = 100
        counts = [requests_of_poll(router, source) for _ in range(12)]
        assert counts.count(counts[1]) == 10  # one poll learns the limit, and one tries to exceed it
        router.request_bytes_max = 1476
        assert [requests_of_poll(router, source) for _ in range(12)][-1] == 3


def test_a_batch_grows_after_the_device_was_busy(devices: NodeBacnet) -> None:
    port = devices.start(further=40, busy=10)
    with stage(f"bacnet://127.0.0.1:{port}", **MANY) as source:
        counts = []
        for _ in range(11):
            assert source.values()[0]["quality"] == "good"
            counts.append(len(devices.requests(port)))
    assert counts[1] > 20 and counts[-1] == 3


def test_a_generated_stage_leaves_half_of_its_trunk_free() -> None:
    complete = SOURCES["bacnet"].complete_address
    assert complete("bacnet://ahu") == "bacnet://ahu?every=10s"
    assert complete("bacnet://ahu?batch=0") == "bacnet://ahu?batch=0&every=10s"
    assert complete("bacnet://ahu?every=2s") == "bacnet://ahu?every=2s"
    slow = [Browsed(FoundDevice(source=f"bacnet://r?mac={mac}&every=10s"), "r", 1.6) for mac in range(10)]
    fast = Browsed(FoundDevice(source="bacnet://ahu?every=2s"), "ahu", 0.01)
    devices, warnings = with_intervals([*slow, fast], [])
    assert [device.source for device in devices[-2:]] == ["bacnet://r?mac=9&every=1m", "bacnet://ahu?every=2s"]
    assert warnings == ["chose every=1m for bacnet://r, where a round takes about 16.0s"]


if __name__ == "__main__":
    calls.NAME = sys.argv[1]
    with stage(sys.argv[2]) as polled:
        print(polled.values() == GOOD, flush=True)
        sys.stdin.read()
