"""A write that a network cut has held back is discarded, and not delivered when the network recovers."""

import socket
import time
from contextlib import nullcontext, suppress

import pytest

from headworks.drivers import Deadline
from support.cut_network import cuttable_network, dropping_packets, unacknowledged_bytes
from support.libmodbus_server import libmodbus_server
from support.polling import running_source
from support.ports import free_port
from support.snap7_server import snap7_server
from support.waiting import wait_for


@pytest.fixture
def connection():
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as sender,
        listener.accept()[0] as receiver,
    ):
        yield sender, receiver


def received(receiver):
    with suppress(BlockingIOError, ConnectionError):
        return receiver.recv(100, socket.MSG_DONTWAIT)
    return b""


@pytest.mark.parametrize("is_guarded", [False, True])
def test_only_the_guard_keeps_a_closed_socket_from_delivering(connection, is_guarded):
    """The system closes the sockets of a killed process in the same way."""
    sender, receiver = connection
    guard = Deadline(time.monotonic() + 600).guard(sender) if is_guarded else nullcontext()
    with dropping_packets(receiver), guard:
        sender.sendall(b"start")
        sender.close()
    assert received(receiver) == (b"" if is_guarded else b"start")


def test_the_request_of_a_frozen_process_is_discarded_at_its_deadline(connection):
    sender, receiver = connection
    port = sender.getsockname()[1]
    with dropping_packets(receiver), Deadline(time.monotonic() + 1).guard(sender):
        sender.sendall(b"start")
        wait_for(lambda: not unacknowledged_bytes(port))
    assert not received(receiver)


def test_a_completed_write_leaves_the_connection_as_it_was(connection):
    sender, receiver = connection
    with Deadline(time.monotonic() + 600).guard(sender):
        pass
    assert sender.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == 0
    sender.close()
    assert receiver.recv(1) == b""  # and no reset


def write_during_a_cut_and_after(port, address, definition):
    with (
        cuttable_network(port) as (relay_port, cut_before_write),
        running_source(address.format(relay_port), level=definition) as plc,
    ):
        with cut_before_write():
            assert plc.write("level", 1).outcome == "unknown"
        assert plc.write("level", 2, expect=0).outcome == "confirmed"


def test_modbus():
    with libmodbus_server() as server:
        write_during_a_cut_and_after(server.port, "modbus://127.0.0.1:{}/1?every=1h&timeout=1s", "holding 0 int16")
        assert server.writes() == [(6, 0, [2])]


def test_s7():
    with snap7_server(port := free_port(), {1: bytes(2)}) as server:
        write_during_a_cut_and_after(port, "s7://127.0.0.1:{}?every=1h&timeout=1s", "DB1.DBW0 INT")
        assert len(server.writes()) == 1
