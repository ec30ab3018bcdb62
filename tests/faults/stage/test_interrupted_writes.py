"""A write whose processes are killed or frozen, or whose connection is cut, at each of its steps.

The device never gets a value twice, late or without an audit entry, and no outcome contradicts its log.
"""

import itertools
import os
import re
import signal
import socket
import socketserver
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from headworks.client import Client
from headworks.home import Layout
from headworks.host.stage_workers import worker_of
from headworks.model.signals.writes import WRITE_S_MAX
from support.cli import Site, site
from support.libmodbus_server import LibmodbusServer, libmodbus_server
from support.waiting import wait_for
from support.writes import SETPOINT, audited, stage_on, wait_until_writable

STEPS = ("request", "first read", "write", "response", "read back")
FAULTS = ("kill system", "freeze system", "kill worker", "freeze worker", "cut")
FROZEN_S = WRITE_S_MAX + 1.5
READ_SETPOINT = bytes([3, 0, SETPOINT, 0, 1])  # a poll reads several registers
_raw_values = itertools.count(731)


class Network(socketserver.ThreadingTCPServer):
    """Relays Modbus requests, and calls `on_step` before it passes on each message of a write."""

    daemon_threads = True

    def __init__(self, device_port: int) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self._device_port = device_port
        self.on_step: Callable[[str], None] = lambda step: None
        self.is_cut = False

    def finish_request(self, stage: socket.socket, _address: object) -> None:
        read_step = "first read"
        with suppress(OSError), socket.create_connection(("127.0.0.1", self._device_port)) as device:
            while request := stage.recv(260):
                is_write = request[7] in (6, 16)
                if is_write or request[7:] == READ_SETPOINT:
                    self.on_step("write" if is_write else read_step)
                    read_step = "read back" if is_write else "first read"
                if self.is_cut:
                    return
                device.sendall(request)
                response = device.recv(260)
                if is_write:
                    self.on_step("response")
                if self.is_cut:
                    return
                stage.sendall(response)


@pytest.fixture(scope="module")
def plant() -> Iterator[tuple[Site, Network, LibmodbusServer]]:
    with libmodbus_server(holding={SETPOINT: 730}) as device, Network(device.port) as network, site() as here:
        threading.Thread(target=network.serve_forever, daemon=True).start()
        here.up(stage_on(network.server_address[1]) + "    restart: {intensity: 100 in 1m, backoff_max: 1s}\n")
        yield here, network, device
        network.shutdown()


def is_on_disk(here: Site, value: float) -> bool:
    directories = (here.home / Layout.PENDING_CHANGES, here.home / Layout.CHANGES)
    files = (path for directory in directories for path in directory.rglob("*") if path.is_file())
    return any(re.search(rb'"value": ?%b,' % str(value).encode(), path.read_bytes()) for path in files)


@pytest.mark.parametrize("step", STEPS)
@pytest.mark.parametrize("fault", FAULTS)
def test_an_interrupted_write_is_never_repeated_late_or_unaudited(plant, fault: str, step: str) -> None:
    here, network, device = plant
    wait_until_writable(here)
    raw = next(_raw_values)
    stage_pid = here.units()["pasteur"]["pid"]  # after repeated crashes, the stage has its own process
    pid = here.pid("system") if "system" in fault else worker_of(stage_pid) or stage_pid
    has_struck = threading.Event()
    arrivals = list[tuple[float, bool]]()

    def on_step(current: str) -> None:
        if current == "write":
            arrivals.append((time.monotonic(), is_on_disk(here, raw / 10)))
        if current == step and not has_struck.is_set():
            if fault == "cut":
                network.is_cut = True
            else:  # a process that is frozen first dies with the request in its socket
                os.kill(pid, signal.SIGKILL if "kill" in fault and step != "request" else signal.SIGSTOP)
            has_struck.set()

    network.on_step = on_step
    on_step("request")
    requested_at = time.monotonic()
    with ThreadPoolExecutor() as pool:
        pending = pool.submit(Client(here.home).write, "pasteur", "setpoint", raw / 10)
        wait_for(lambda: has_struck.is_set() or pending.done())
        assert has_struck.is_set(), pending.result()
        if "freeze" in fault:
            wait_for(lambda: time.monotonic() > requested_at + FROZEN_S)
            os.kill(pid, signal.SIGCONT)
        elif "kill" in fault and step == "request":
            wait_for(lambda: time.monotonic() > requested_at + 1)
            os.kill(pid, signal.SIGKILL)
        outcome = pending.result()["outcome"]
    network.is_cut = False
    wait_until_writable(here)

    received = [write for write in device.writes() if write.values == [raw]]
    outcomes = [write["outcome"] for write in audited(here) if write["value"] == raw / 10]
    print(f"{fault} at {step}: {outcome}, audited as {outcomes}, received {len(received)}")
    assert len(received) <= len(arrivals) <= 1 and len(received) <= len(outcomes) <= 1
    assert all(at < requested_at + FROZEN_S for at, _ in arrivals)
    assert all(is_audited for _, is_audited in arrivals)
    assert received or {outcome, *outcomes}.isdisjoint({"confirmed", "accepted"})
    assert not received or outcome != "refused"
    assert received or step not in ("response", "read back")
