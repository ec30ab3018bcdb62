"""Identifying the listener on a port: the run, one of its children, or another process, which is reported."""

import asyncio
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from headworks.host.port_owners import CheckedRun, Listener, Processes
from headworks.host.probe import ProbeContext, ProbeResult, local_port, run_probe
from headworks.model.specs import Probe

WAITS = [sys.executable, "-c", "print(flush=True); input()"]
SHELL = ["sh", "-c", '"$@"; exit', "sh"]  # its child does the work
ANSWERS = """
import socket, sys
server = socket.socket(fileno=int(sys.argv[1]))
print(flush=True)
while True:
    link, _ = server.accept()
    if link.recv(1000):
        link.sendall(b"HTTP/1.1 " + sys.argv[2].encode() + b" so\\r\\n\\r\\n")
    link.close()
"""


@contextmanager
def process(argv: list[str], **rest: object) -> Iterator[int]:
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, **rest) as one:  # type: ignore[call-overload]
        one.stdout.readline()
        yield one.pid
        one.stdin.close()
        if ANSWERS in argv:
            one.kill()


def run_of(pid: int, run: str = "main/web#1", shared: int = 0) -> CheckedRun:
    return CheckedRun(run, pid, "/of/platform", "/of/platform/lock", frozenset({shared} - {0}))


def asked(target: str | int, checked: CheckedRun, timeout_s: float = 20.0) -> ProbeResult:
    probe = Probe("http" if "/" in str(target) else "tcp", str(target), timeout_s=timeout_s)
    return asyncio.run(run_probe(probe, ProbeContext({}, "/", checked=checked)))


def test_the_listening_process_is_found() -> None:
    me = f"process {os.getpid()} ({Path('/proc/self/comm').read_text().strip()})"
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        assert Processes(run_of(os.getpid())).listener(port) == Listener("run")
        assert asked(port, run_of(os.getpid())) == ProbeResult(True, "connected")
        with process(WAITS) as other:
            assert Processes(run_of(other)).listener(port) == Listener("unrelated", me)
            expected = f"port {port} belongs to {me}, not to this run"
            assert asked(port, run_of(other)) == ProbeResult(False, expected, is_costly=True)
        with process([*SHELL, *WAITS], pass_fds=[server.fileno()]) as parent:
            assert Processes(run_of(parent)).listener(port) == Listener("run")
    assert Processes(run_of(os.getpid())).listener(port) == Listener("unknown"), "no process listens"


def test_a_port_that_a_run_shares_with_another_process_belongs_to_neither_alone() -> None:
    with (
        socket.create_server(("127.0.0.1", 0), reuse_port=True) as first,
        socket.create_server(first.getsockname(), reuse_port=True) as second,
        process(WAITS, pass_fds=[first.fileno()]) as run,
        process(WAITS, pass_fds=[second.fileno()]),
    ):
        assert Processes(run_of(run)).listener(first.getsockname()[1]).who == "both"


def test_a_reparented_daemon_still_belongs_to_its_run() -> None:
    server = socket.create_server(("127.0.0.1", 0))
    port, marks = server.getsockname()[1], {"HEADWORKS_RUN": "main/web#1", "HEADWORKS_HOME": "/of/platform"}
    with process(WAITS, pass_fds=[server.fileno()], env=os.environ | marks) as daemon, process(WAITS) as main:
        server.close()
        assert Processes(run_of(main)).listener(port).who == "run"
        elsewhere = run_of(main)._replace(home="/another/platform")  # where a run may have the same name
        for other in (run_of(main, "main/web#2"), elsewhere):
            assert Processes(other).listener(port).name.startswith(f"process {daemon} (")


def test_a_proxy_in_front_of_a_run_is_not_reported_as_unrelated() -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as proxy,
        socket.create_server(("127.0.0.1", 0)) as server,
        process(WAITS, pass_fds=[server.fileno()]) as run,
    ):
        port = proxy.getsockname()[1]
        assert Processes(run_of(run)).listener(port).who == "unrelated"
        with socket.create_connection(server.getsockname()):
            assert Processes(run_of(run)).listener(port).who == "unknown"


def test_only_the_response_of_the_run_counts_on_a_shared_socket() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port, number = server.getsockname()[1], str(server.fileno())
        answers = [sys.executable, "-c", ANSWERS, number]
        with (
            process([*answers, "200"], pass_fds=[server.fileno()]) as good,
            process([*answers, "500"], pass_fds=[server.fileno()]) as bad,
            process(WAITS, pass_fds=[server.fileno()]) as hung,
        ):
            url = f"http://127.0.0.1:{port}/"
            for _ in range(10):
                assert asked(url, run_of(good, shared=port)) == ProbeResult(True, "HTTP 200")
                assert asked(url, run_of(bad, shared=port)) == ProbeResult(False, "HTTP 500")
            expected_result = ProbeResult(False, "all 100 connections were accepted by processes outside this run")
            assert asked(url, run_of(hung, shared=port)) == asked(port, run_of(hung, shared=port)) == expected_result
        expected_result = ProbeResult(False, "no process accepted a connection within 0.1 s")
        assert asked(port, run_of(os.getpid(), shared=port), timeout_s=0.1) == expected_result


def test_a_bare_port_means_both_loopback_addresses() -> None:
    with socket.create_server(("::1", 0), family=socket.AF_INET6) as server:
        port = server.getsockname()[1]
        for target in (port, f"localhost:{port}"):
            assert asked(target, run_of(os.getpid())) == ProbeResult(True, "connected")
        assert asked(f"127.0.0.1:{port}", run_of(os.getpid())) == ProbeResult(False, "connection refused")
        with (
            socket.create_server(("127.0.0.1", port)) as other_listener,
            process(WAITS, pass_fds=[other_listener.fileno()]),
        ):
            other_listener.close()
            assert asked(port, run_of(os.getpid())) == ProbeResult(True, "connected")


def test_only_local_ports_are_inspected() -> None:
    targets = {
        "8080": 8080, "localhost:80": 80, "[::1]:81": 81, "10.0.0.1:80": 0,
        "http://127.0.0.1/healthz": 80, "https://localhost": 443, "http://web:8080": 0,
    }  # fmt: skip
    ports = {text: local_port(Probe("http" if "://" in text else "tcp", text)) for text in targets}
    assert ports == targets
    assert local_port(Probe("exec", ("true",))) == 0
