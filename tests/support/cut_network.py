"""Cuts a loopback connection just before a write, in the way that a cable does: packets vanish, and TCP retransmits."""

import ctypes
import socket
import struct
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from headworks.connector_api.polling.driver import Deadline
from support.opcua_reader import threaded_relay
from support.waiting import wait_for

_ATTACH_FILTER, _DETACH_FILTER = 26, 27
_DROP_ALL = ctypes.create_string_buffer(struct.pack("HBBI", 0x06, 0, 0, 0))  # in BPF: return 0


@contextmanager
def dropping_packets(receiver: socket.socket) -> Iterator[None]:
    """At the end, wait until the sender has delivered or discarded its data."""
    sender_port = receiver.getpeername()[1]
    with receiver.dup() as own:
        own.setsockopt(socket.SOL_SOCKET, _ATTACH_FILTER, struct.pack("HP", 1, ctypes.addressof(_DROP_ALL)))
        yield
        own.setsockopt(socket.SOL_SOCKET, _DETACH_FILTER, 0)
    wait_for(lambda: not unacknowledged_bytes(sender_port), "the end of the retransmissions")


def unacknowledged_bytes(port: int) -> int:
    """In the sockets with this local port, including those that their process has closed."""
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    return sum(int(row[4].partition(":")[0], 16) for row in rows if row[1].endswith(f":{port:04X}"))


@contextmanager
def cuttable_network(port: int) -> Iterator[tuple[int, Callable[[], object]]]:
    """Yields the port of a relay, and a context manager within which a write finds its connection cut."""

    @contextmanager
    def cut_before_write() -> Iterator[None]:
        guard = Deadline.guard

        def cut_and_guard(deadline: Deadline, connection: socket.socket) -> object:
            ends = {end.get_extra_info("peername"): end.get_extra_info("socket") for end in relay._ends}
            cut.enter_context(dropping_packets(ends[connection.getsockname()]))
            return guard(deadline, connection)

        with ExitStack() as cut, pytest.MonkeyPatch.context() as patch:
            patch.setattr(Deadline, "guard", cut_and_guard)
            yield

    with threaded_relay(port) as (relay, _):
        yield relay.port, cut_before_write
