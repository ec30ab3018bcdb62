"""Writes through a running source, compared with the memory and the event log of Snap7's C++ server."""

import pytest

from headworks.drivers.faulty_relay import faulty_relay, unchanged
from support.polling import running_source
from support.ports import free_port
from support.snap7_server import snap7_server

STOP = 4
WRITES = [  # a definition, the value, and the bytes at offset 2 afterwards
    ("DBB2 SINT", -2, "fe"),
    ("DBB2 CHAR", "ä", "e4"),
    ("DBW2 INT * 0.1", -12.3, "ff85"),
    ("DBW2 WCHAR", "Ω", "03a9"),
    ("DBD2 REAL", 230.1, "4366199a"),
    ("DBD2 TIME", -1000, "fffffc18"),
    ("DBB2 ULINT", 2**64 - 1, "ffffffffffffffff"),
    ("DBB2 LREAL", 3.141592653589793, "400921fb54442d18"),
    ("DBB2 STRING[5]", "Oäk", "05034fe46b"),
    ("DBB2 WSTRING[3]", "水A", "000300026c340041"),
]
HEADERS = {"STRING[5]": "0500", "WSTRING[3]": "00030000"}


def block(content):
    """The filler shows a write beyond the variable."""
    return bytes.fromhex(f"1111{content}").ljust(16, b"\x11")


def test_each_type_is_written_once_and_alone():
    memory = {number: block(HEADERS.get(write[0].split()[1], "")) for number, write in enumerate(WRITES, 1)}
    fields = {f"f{number}": f"DB{number}.{write[0]}" for number, write in enumerate(WRITES, 1)}
    port = free_port()
    with snap7_server(port, memory) as server, running_source(f"s7://127.0.0.1:{port}?every=50ms", **fields) as plc:
        for number, (_, value, content) in enumerate(WRITES, 1):
            assert plc.write(f"f{number}", value).outcome == "confirmed"
            assert server.buffers[number].raw == block(content)
        assert server.writes() == [(number, 2, len(write[2]) // 2) for number, write in enumerate(WRITES, 1)]
        assert list(plc.next_values().values())[:-1] == [value for _, value, _ in WRITES]


def test_a_bit_is_written_without_its_neighbours():
    """The program changes the rest of the byte after the driver has read it."""

    def change_neighbours(response):
        relay.fault = unchanged
        server.buffers["M"][1] = b"\xf0"
        return [response]

    with snap7_server(port := free_port(), {"M": b"\x00\x01"}) as server, faulty_relay("tcp") as relay:
        relay.device_port = port
        with running_source(f"s7://127.0.0.1:{relay.port}?every=1h&accept=stopped", low="M1.2", high="M1.7") as plc:
            relay.fault = change_neighbours
            assert plc.write("low", True, expect=False).outcome == "confirmed"
            assert plc.write("high", False, expect=True).outcome == "confirmed"
        assert server.buffers["M"].raw == b"\x00\x74"
        assert len(server.writes()) == 2


def test_a_refused_write_sends_nothing():
    memory = {"I": b"\0", 1: bytes(8), 2: b"\xfe\x00" + bytes(254)}
    fields = {
        "input": "I0.0",
        "real": "DB1.DBD0 REAL",
        "other": "DB2.DBB0 STRING[20]",
        "long": "DB2.DBB0 STRING",
        "absent": "DB3.DBW0 INT",
    }
    port = free_port()
    with snap7_server(port, memory) as server, running_source(f"s7://127.0.0.1:{port}?every=1h", **fields) as plc:
        refusals = {
            "overwrites its inputs": plc.write("input", True),
            "32-bit float": plc.write("real", 16_777_217),
            "STRING[254] in the controller": plc.write("other", "a"),
            "too long for one request": plc.write("long", "a" * 211),
            "cp1252 lacks": plc.write("long", "水"),
            "no block DB3": plc.write("absent", 1),
        }
        server(STOP)
        refusals["a CPU in STOP"] = plc.write("real", 1)
        for reason, result in refusals.items():
            assert result.outcome == "refused" and reason in result.reason
        assert not server.writes()


@pytest.mark.parametrize(("code", "outcome"), [(0x03, "refused"), (0x01, "unknown")])
def test_the_return_code_decides_the_outcome(code, outcome):
    def fail_write(response):
        return [response[:-1] + bytes([code]) if response.endswith(b"\x05\x01\xff") else response]

    with snap7_server(port := free_port(), {1: bytes(2)}), faulty_relay("tcp") as relay:
        relay.device_port = port
        relay.fault = fail_write
        with running_source(f"s7://127.0.0.1:{relay.port}?every=1h", level="DB1.DBW0 INT") as plc:
            assert plc.write("level", 5).outcome == outcome
