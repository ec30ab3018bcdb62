"""Malformed, slow and silent clients affect only their own connections. Uses real processes."""

import json
import os
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from headworks import errors
from headworks.native import polling
from support.boot import Node
from support.waiting import wait_for


@contextmanager
def line_to(node: Node) -> Iterator[socket.socket]:
    with socket.socket(socket.AF_UNIX) as client:
        client.settimeout(60)
        client.connect(f"{node.home}/runtime/boot/sock")
        yield client


def said(client: socket.socket) -> bytes:
    """Read up to a newline or EOF."""
    text = b""
    while not text.endswith(b"\n") and (more := client.recv(1 << 16)):
        text += more
    return text


GARBAGE = [
    b"\x00\xff\xfe\n", b"{\n", b"[]\n", b"7\n", b'"op"\n', b"{}\n", b'{"op":7}\n', b"[" * 100_000 + b"\n",
    b'{"op":"no_such"}\n', b'{"op":"__init__"}\n', b'{"op":"spawn"}\n', b'{"op":"spawn_many","specs":7}\n',
    b'{"op":"spawn","run":"a","dir":"rel","argv":["x"]}\n', b'{"op":"spawn","run":"a","dir":"/tmp","argv":[7]}\n',
    b'{"op":"spawn","run":"a","dir":"/tmp","argv":["/bin/true"],"env":{"A":7}}\n',
    b'{"op":"spawn","run":"a","dir":"/tmp","argv":["/bin/true"],"env":{"A=":"7"}}\n',
    b'{"op":"spawn","run":"a","dir":"/tmp","argv":["/bin/true"],"watchdog_s":1e999}\n',
    b'{"op":"spawn","run":"a","dir":"/tmp","argv":["/bin/true"],"limits":{"nosuch":[1,1]}}\n',
    b'{"op":"stop"}\n', b'{"op":"signal","run":[]}\n', b'{"op":"listen"}\n', b'{"op":"forget"}\n',
    b'{"op":"system","action":"dance"}\n',
]  # fmt: skip


def test_garbage_is_refused_and_the_next_request_is_served(node: Node) -> None:
    pid = node.start()["pid"]
    with line_to(node) as client:
        for frame in GARBAGE:
            client.sendall(frame.replace(b"/tmp", node.home.encode()))
            reply = json.loads(said(client))
            assert (reply["ok"], reply["error"]["kind"]) in {(False, "Refused"), (False, "NotFound")}, frame
            assert "cannot" in reply["error"]["message"]
        client.sendall(b'\n\n{"id":"any","op":"hello","unknown":"field"}\n')
        reply = json.loads(said(client))
    assert (reply["id"], reply["pid"]) == ("any", pid)
    assert node.runs() == {}


def test_an_unterminated_frame_closes_only_its_connection(node: Node) -> None:
    node.start()
    with line_to(node) as client, line_to(node) as neighbour:
        try:
            for _ in range(64):
                client.sendall(b"x" * (1 << 16))
        except OSError:
            pass  # closed while we were sending
        try:
            assert b"cannot accept a frame" in said(client)
        except ConnectionResetError:
            pass
        neighbour.sendall(b'{"id":1,"op":"hello"}\n')
        assert json.loads(said(neighbour))["ok"]


def test_a_stalled_partial_request_delays_no_other_client(node: Node) -> None:
    node.start()
    with line_to(node) as half, line_to(node):
        half.sendall(b'{"id":1,"op":')
        assert node.hello()["pid"]
        half.sendall(b'"hello"}\n')
        assert json.loads(said(half))["ok"]


def test_a_client_that_never_reads_is_bounded(node: Node) -> None:
    """Boot stops reading from it, keeps serving others, and does not spin."""
    pid = node.start()["pid"]
    with line_to(node) as deaf:
        deaf.setblocking(False)
        asked = b'{"id":1,"op":"list"}\n' * 1000
        sent = 0
        while sent < 200 << 20:  # far more than boot and the kernel may buffer
            try:
                sent += deaf.send(asked)
            except BlockingIOError:
                if not polling.ready(write=[deaf], timeout_s=1):
                    break
        assert sent < 200 << 20
        with open(f"/proc/{pid}/status") as status:
            rss_kb = next(int(line.split()[1]) for line in status if line.startswith("VmRSS"))
        assert rss_kb < 100_000

        def calm() -> bool:
            before = cpu_ticks(pid)
            time.sleep(0.5)  # the measurement interval
            return cpu_ticks(pid) - before <= 2

        wait_for(calm, "boot to be calm")


def cpu_ticks(pid: int) -> int:
    with open(f"/proc/{pid}/stat") as stat:
        fields = stat.read().rpartition(")")[2].split()
    return int(fields[11]) + int(fields[12])


@pytest.mark.skipif(os.getuid() != 0, reason="needs root: becoming another user")
def test_another_user_is_refused(node: Node) -> None:
    """This holds even if the directories and the socket are accessible to all users."""
    node.start()
    script = """
import os, socket, sys
os.setgid(65534); os.setuid(65534)
client = socket.socket(socket.AF_UNIX)
try:
    client.connect(sys.argv[1])
    print(client.recv(1000).decode())
    client.sendall(b'{"id":1,"op":"shutdown"}\\n')
except OSError as problem:
    print(problem)
"""

    def as_nobody() -> str:
        python = getattr(sys, "_base_executable", sys.executable)
        command = [python, "-I", "-S", "-c", script, f"{node.home}/runtime/boot/sock"]
        return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False).stdout

    assert "Permission denied" in as_nobody()
    for folder in ("", "/runtime", "/runtime/boot", "/runtime/boot/sock"):
        os.chmod(node.home + folder, 0o777)
    assert "cannot serve another user" in as_nobody()
    assert node.hello()["closing"] is False


def test_event_numbers_increase_and_gaps_are_reported(node: Node) -> None:
    node.start()
    node.spawn("main/a#1", "/bin/sh", "-c", "exit 1")
    node.end("main/a#1")
    reply, *events = node.at_once({"op": "subscribe"})
    assert [event["event"] for event in events] == ["started", "ended"]
    assert node.at_once({"op": "subscribe", "after": events[0]["seq"]})[1:] == events[1:]
    assert node.at_once({"op": "subscribe", "after": reply["seq"]})[1:] == []
    node.kill_boot()
    tomorrow = int(time.time() + 86400) * 10**6
    Path(node.home, "runtime/boot/seq").write_text(str(tomorrow))  # as if the clock had been set back by a day
    node.start()
    again = node.at_once({"op": "subscribe", "after": reply["seq"]})[1:]
    assert again[0]["seq"] > tomorrow
    assert [event["event"] for event in again] == ["ended"]
    assert again[0]["code"] == 1


def test_an_unknown_operation_is_refused_with_an_error_code(node: Node) -> None:
    """A newer system process uses the code to detect an older boot."""
    node.start()
    with pytest.raises(errors.Refused, match="unknown operation") as refusal:
        node.ask("fly")
    assert refusal.value.code == "unknown_op"
