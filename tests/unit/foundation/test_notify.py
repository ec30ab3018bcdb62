"""Heartbeats of the platform's own processes."""

import asyncio
import os
import socket
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from headworks.foundation.sd_notify import Notify
from support.waiting import TIMEOUT_S


def test_each_heartbeat_reports_readiness(short_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Boot may have been down when readiness was first reported."""
    monkeypatch.setenv("NOTIFY_SOCKET", str(short_path / "ear"))
    monkeypatch.setenv("WATCHDOG_USEC", "20000")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as ear:
        ear.settimeout(TIMEOUT_S)
        ear.bind(str(short_path / "ear"))

        async def live() -> list[bytes]:
            Notify().pulse(asyncio.get_running_loop().call_later)
            return [await asyncio.to_thread(ear.recv, 100) for _ in range(2)]

        assert asyncio.run(live()) == [b"READY=1\nWATCHDOG=1"] * 2


@pytest.fixture
def abstract_ear(monkeypatch: pytest.MonkeyPatch) -> Iterator[socket.socket]:
    """A receiver with a name in the abstract namespace, which the environment names."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as ear:
        ear.bind("")  # the kernel chooses a free name
        ear.setblocking(False)  # a datagram is there as soon as it was sent
        monkeypatch.setenv("NOTIFY_SOCKET", "@" + ear.getsockname()[1:].decode())
        monkeypatch.setenv("WATCHDOG_USEC", "20000")
        yield ear


def test_an_address_with_an_at_sign_is_in_the_abstract_namespace(abstract_ear: socket.socket) -> None:
    Notify().send("READY=1")
    assert abstract_ear.recv(100) == b"READY=1"


@pytest.mark.usefixtures("abstract_ear")
def test_children_do_not_inherit_the_address() -> None:
    Notify()
    assert [name for name in ("NOTIFY_SOCKET", "WATCHDOG_USEC") if name in os.environ] == []


def test_no_heartbeat_follows_shutdown(abstract_ear: socket.socket) -> None:
    notify, planned = Notify(), list[Callable[[], None]]()
    notify.pulse(lambda _, call: planned.append(call))
    assert abstract_ear.recv(100) == b"READY=1\nWATCHDOG=1"
    notify.end()
    planned.pop()()
    assert planned == []
    with pytest.raises(BlockingIOError):
        abstract_ear.recv(100)
