"""Writes through a running source, compared with the requests that node-opcua has logged."""

import json

import pytest

from headworks.model.signals.writes import WriteResult
from support.cut_network import cuttable_network
from support.node_opcua import node_opcua
from support.opcua import NAMESPACE
from support.opcua_reader import RUNTIME
from support.polling import running_source
from support.ports import free_port
from support.waiting import wait_for

WRITES = {  # the value, and the type and value in the server's log; it has a 64-bit integer as two words
    "Boolean": (True, "Boolean", True),
    "SByte": (-128, "SByte", -128),
    "Byte": (255, "Byte", 255),
    "Int16": (-5.0, "Int16", -5),
    "UInt16": (65535, "UInt16", 65535),
    "Int32": (-(2**31), "Int32", -(2**31)),
    "UInt32": (2**32 - 1, "UInt32", 2**32 - 1),
    "Int64": (2**53 + 1, "Int64", [2**21, 1]),
    "UInt64": (2**64 - 1, "UInt64", [2**32 - 1, 2**32 - 1]),
    "Float": (230.1, "Float", 230.10000610351562),
    "Double": (7, "Double", 7),
    "String": ("Rührwerk 2", "String", "Rührwerk 2"),
    "Duration": (0.1, "Double", 0.1),
    "Mode": (2, "Int32", 2),
    "Unset": (3, "Int16", 3),
}
NODES = [*WRITES, "DateTime", "Array", "ReadOnly", "Silent", "Gateway", "Ignoring", "Absent"]


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    directory = tmp_path_factory.mktemp("opcua")
    with node_opcua(directory, writable=True) as port:
        yield port, directory / "writes.log"


@pytest.fixture
def logged(server):
    _, log = server
    log.write_text("")
    return lambda: [json.loads(line) for line in log.read_text().splitlines()]


def source(port):
    address = f"opc.tcp://127.0.0.1:{port}?namespace={NAMESPACE}&every=1s"
    return running_source(address, **{name: f"s={name}" for name in NODES})


@pytest.fixture
def plc(server):
    with source(server[0]) as running:
        yield running


def test_each_type_is_written_as_the_node_has_it_and_without_timestamps(plc, logged):
    for name, (value, _, _) in WRITES.items():
        result = plc.write(name, value)
        assert (result.outcome, result.after) == ("confirmed", value), result
    assert logged() == [[name, kind, value, False] for name, (_, kind, value) in WRITES.items()]
    assert plc.write("Boolean", 0, expect=1) == WriteResult("confirmed", "", True, False)  # as records have it


def test_a_refused_write_sends_nothing(plc, logged):
    refusals = [
        ("does not fit", plc.write("Byte", 256)),
        ("exactly", plc.write("Int16", 5.1)),
        ("32-bit float", plc.write("Float", 16_777_217)),
        ("takes a number", plc.write("Double", "7")),
        ("instead of -1", plc.write("Double", 1, expect=-1)),
        ("only a single", plc.write("Array", 1)),
        ("only a single", plc.write("DateTime", "2026-01-01")),
        ("BadNodeIdUnknown", plc.write("Absent", 1)),
        ("no variable", plc.write("Counter", 1)),
        ("in time", plc.write("Double", 1, within_s=0)),
    ]
    with source(free_port()) as disconnected:
        refusals.append(("not connected", disconnected.write("Double", 1)))
    for reason, result in refusals:
        assert result.outcome == "refused" and reason in result.reason
    assert not logged()


@pytest.mark.parametrize(
    ("name", "outcome", "reason"),
    [("ReadOnly", "refused", "BadNotWritable"), ("Gateway", "unknown", "BadTimeout"), ("Ignoring", "accepted", "1.0")],
)
def test_the_status_and_the_value_decide_the_outcome(plc, logged, name, outcome, reason):
    result = plc.write(name, 5)
    assert result.outcome == outcome and reason in result.reason
    assert len(logged()) == 1


def write_once_connected(plc, value):
    wait_for(lambda: plc.write("Double", value).outcome == "confirmed", "the session to resume")


def test_a_write_without_a_response_is_not_repeated(plc, logged, monkeypatch):
    monkeypatch.setattr(f"{RUNTIME}.writing.RESPONSE_S", 0.1)
    assert plc.write("Silent", 5, within_s=2).outcome == "unknown"
    write_once_connected(plc, 6)
    assert [entry[0] for entry in logged()] == ["Silent", "Double"]


def test_a_write_is_not_delivered_after_a_network_cut(server, logged):
    with cuttable_network(server[0]) as (port, cut_before_write), source(port) as plc:
        with cut_before_write():
            assert plc.write("Double", 5, within_s=2).outcome == "unknown"
        write_once_connected(plc, 6)
    assert logged() == [["Double", "Double", 6, False]]
