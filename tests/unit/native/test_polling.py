"""Waiting for files works in a process that has more than 1,024 of them open."""

import math
import os
import resource
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from headworks.host.releases.build_commands import BuildContext, run_command
from headworks.native import polling
from headworks.native.processes import wait_for_exit
from support.waiting import TIMEOUT_S

FD_SETSIZE = 1024
Pair = tuple[socket.socket, socket.socket]


@pytest.fixture(autouse=True)
def low_descriptors_taken() -> Iterator[None]:
    with ExitStack() as closing:
        limits = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (limits[1], limits[1]))
        closing.callback(resource.setrlimit, resource.RLIMIT_NOFILE, limits)
        for _ in range(FD_SETSIZE):
            closing.callback(os.close, os.open(os.devnull, os.O_RDONLY))
        yield


@pytest.fixture
def pair() -> Iterator[Pair]:
    ours, peer = socket.socketpair()
    with ours, peer:
        assert ours.fileno() >= FD_SETSIZE
        yield ours, peer


def test_data_makes_a_socket_readable_and_only_eof_is_a_hangup(pair: Pair) -> None:
    ours, peer = pair
    assert not polling.is_readable(ours) and not polling.is_readable(ours, 0.01)
    peer.send(b"x")
    assert polling.is_readable(ours.fileno()) and not polling.is_hung_up(ours)
    ours.recv(1)
    peer.close()
    assert polling.is_readable(ours) and polling.is_hung_up(ours, None)


def test_only_ready_descriptors_are_returned(pair: Pair) -> None:
    ours, peer = pair
    assert polling.ready([ours], [peer], timeout_s=None) == {peer.fileno()}
    peer.send(b"x")
    assert polling.ready(pair, timeout_s=None) == {ours.fileno()}


def test_a_full_socket_is_still_polled_for_reading(pair: Pair) -> None:
    ours, peer = pair
    ours.setblocking(False)
    with pytest.raises(BlockingIOError):
        while True:
            ours.send(bytes(65_536))
    assert not polling.ready([ours], [ours], timeout_s=0)
    peer.send(b"x")
    assert polling.ready([ours], [ours], timeout_s=0) == {ours.fileno()}


def test_expired_and_infinite_timeouts_are_accepted(pair: Pair) -> None:
    ours, peer = pair
    assert not polling.is_readable(ours, -1)
    peer.send(b"x")
    assert polling.is_readable(ours, 365 * 86_400) and polling.is_readable(ours, math.inf)


def test_a_client_waits_for_the_end_of_a_process() -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        assert not wait_for_exit(child.pid, 0)
        child.stdin.close()
        assert wait_for_exit(child.pid, TIMEOUT_S)


def test_the_output_of_a_build_is_read(tmp_path: Path) -> None:
    lines, lock = [], os.open(tmp_path, os.O_RDONLY)
    run_command(["echo", "built"], BuildContext(tmp_path, {"PATH": os.environ["PATH"]}, lock), lines.append)
    os.close(lock)
    assert lines == ["built"]
