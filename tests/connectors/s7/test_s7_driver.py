"""The S7 driver against the C++ server of Snap7. A relay supplies the refusals that only real controllers send."""

import random
import time
from contextlib import closing, contextmanager, suppress
from typing import ClassVar

import pytest

from headworks.connectors.s7.runtime.driver import S7Driver
from headworks.connectors.s7.runtime.link import split_items
from headworks.connectors.s7.variables import parse_point
from headworks.drivers.faulty_relay import faulty_relay
from headworks.drivers.testing import DriverContract
from headworks.stage.polling import controllers
from support.polling import SteppedSource
from support.ports import free_port
from support.snap7_server import snap7_server

TYPES = [  # the definition at the start of a block, its bytes, and the value
    ("DBX0.0", "fe", False),
    ("DBX0.7 BOOL", "80", True),
    ("DBB0 BYTE", "fe", 254),
    ("DBB0 USINT", "c8", 200),
    ("DBB0 SINT", "fe", -2),
    ("DBB0 CHAR", "e4", "ä"),
    ("DBW0 WORD", "ff85", 65413),
    ("DBW0 UINT", "8001", 32769),
    ("DBW0 INT", "ff85", -123),
    ("DBW0 WCHAR", "03a9", "Ω"),
    ("DBD0 DWORD", "fffffffe", 4294967294),
    ("DBD0 UDINT", "80000001", 2147483649),
    ("DBD0 DINT", "fffe1dc0", -123456),
    ("DBD0 TIME", "fffffc18", -1000),
    ("DBD0 REAL", "4366199a", 230.1),
    ("DBX0.0 LREAL", "400921fb54442d18", 3.141592653589793),
    ("DBX0.0 LINT", "8000000000000000", -(2**63)),
    ("DBX0.0 ULINT", "ffffffffffffffff", 2**64 - 1),
    ("DBB0 LWORD", "0102030405060708", 0x0102030405060708),
    ("DBX0.0 STRING[5]", "05034fe46b7878", "Oäk"),
    ("DBX0.0 STRING[1]", "010078", ""),
    ("DBX0.0 STRING", "fe024f4b" + "00" * 252, "OK"),
    ("DBX0.0 WSTRING[3]", "000300026c3400410078", "水A"),
]
FAILED_READ_OF_RUNNING = {"running": None, "quality": "bad"}
COUNTING = b"".join(number.to_bytes(2) for number in range(2000))
MEMORY = {
    "I": b"\x04\x00\x6c\x00",
    "Q": b"\x02",
    "M": bytes(10) + b"\xff\x85",
    1: bytes.fromhex("000000004366199a"),
    2: COUNTING,
    3: b"\xfe\xfa" + b"x" * 254,
    99: bytes(2),  # written by the contract
    4: bytes.fromhex("7fc00000 040181000000 0203"),
    **{100 + index: bytes.fromhex(data) for index, (_, data, _) in enumerate(TYPES)},
}


@pytest.fixture(scope="module")
def port():
    return free_port()


@pytest.fixture(scope="module", autouse=True)
def server(port):
    with snap7_server(port, MEMORY) as server:
        yield server


@pytest.fixture
def relay(port):
    with faulty_relay("tcp") as relay:
        relay.device_port = port
        yield relay


def read(port, options="", /, **fields):
    """The record of one poll, and the warning."""
    with closing(SteppedSource(f"s7://127.0.0.1:{port}{options}", **fields)) as source:
        return source.values()[0], source.warning


def is_read_response(response):
    return response[5] == 0xF0 and response[19:20] == b"\x04"


def is_mode_response(response):
    return response[5] == 0xF0 and response[8] == 7


def record_responses(relay):
    responses = []
    relay.fault = lambda response: responses.append(response) or [response]
    return responses


class TestContract(DriverContract):
    driver = S7Driver
    fields: ClassVar = {"bar": "%DB1.DBD4 REAL", "celsius": "%MW10 INT * 0.1", "running": "%Q0.1"}
    expected: ClassVar = {"bar": 230.1, "celsius": -12.3, "running": True}
    unknown_field = "%DB1.DBW8 INT"
    written_field = "DB99.DBW0 INT * 0.1"
    written_values = (74.5, -0.1)

    @pytest.fixture(autouse=True)
    def _share_server(self, port, server):
        self.port = port
        self.server = server

    def write_count(self):
        return len(self.server.writes())

    @contextmanager
    def counterpart(self):
        yield self.port


def test_every_type_is_read(port):
    fields = {f"f{index}": f"%DB{100 + index}.{text}" for index, (text, _, _) in enumerate(TYPES)}
    record, warning = read(port, **fields)
    assert [repr(record[name]) for name in fields] == [repr(value) for _, _, value in TYPES]
    assert not warning


def test_inputs_outputs_and_flags_are_read_with_both_mnemonics(port):
    record, _ = read(port, a="%I0.2", b="e0.1", c="EW 2 Int", d="%Q0.1", e="AB0 Byte", f="%MW10 Int")
    assert list(record.values()) == [True, False, 27648, True, 2, -123, "good"]


@pytest.mark.parametrize(("pdu_bytes", "step", "requests"), [(240, 1, 10), (960, 1, 3), (240, 50, 2), (960, 50, 1)])
def test_requests_are_grouped_within_the_negotiated_pdu(relay, pdu_bytes, step, requests):
    numbers = range(0, 1000, step)
    with snap7_server(port := free_port(), MEMORY, pdu_bytes):
        relay.device_port = port
        responses = record_responses(relay)
        record, _ = read(relay.port, **{f"n{number}": f"DB2.DBW{2 * number} INT" for number in numbers})
    assert list(record.values()) == [*numbers, "good"]
    assert sum(map(is_read_response, responses)) == requests
    assert max(map(len, responses)) <= 7 + pdu_bytes


def test_a_bad_address_fails_alone_and_costs_no_further_requests(relay):
    fields = {"good": "DB1.DBD4 REAL", "beyond": "DB1.DBD6 REAL", "missing": "DB9.DBW0 INT", "flag": "M20.0"}
    with closing(SteppedSource(f"s7://127.0.0.1:{relay.port}", **fields)) as source:
        first = source.values()
        responses = record_responses(relay)
        assert source.values() == first == [{**dict.fromkeys(fields), "good": 230.1, "quality": "bad"}]
        assert sum(map(is_read_response, responses)) == 1
        assert 'outside DB1 (check the offset, and turn off "Optimized block access") for beyond' in source.warning
        assert "no block DB9 in the controller" in source.warning
        assert "an address out of range for flag" in source.warning


@pytest.mark.parametrize(
    ("definition", "reason"),
    [
        ("DB9.DBW0 INT", "no block DB9"),
        ("DB4.DBD0 REAL", "no finite number"),
        ("DB4.DBX4.0 STRING[2]", "STRING[4] in the controller instead of STRING[2]"),
        ("DB4.DBX4.0 STRING[4]", "text that is not cp1252"),
        ("DB1.DBX0.0 STRING[2]", "no string at this address"),
        ("DB3.DBX0.0 STRING", "too long for one response"),
    ],
)
def test_an_invalid_value_is_bad(port, definition, reason):
    record, warning = read(port, value=definition)
    assert record == {"value": None, "quality": "bad"}
    assert reason in warning


def test_strings_follow_the_encoding(port):
    assert read(port, "?encoding=cp1251", text="DB105.DBB0 CHAR")[0]["text"] == "д"


def test_the_rack_and_the_slot_are_sent(relay):
    responses = record_responses(relay)
    read(relay.port, "?rack=1&slot=3&connection=op", value="M0.0")
    assert bytes.fromhex("c2020223") in responses[0]  # the server repeats the called TSAP


@pytest.mark.parametrize("refusal", ["", "0300000b06800001000080"], ids=["closed", "disconnect request"])
def test_a_wrong_slot_is_explained(relay, refusal):
    def refuse(_):
        yield bytes.fromhex(refusal)
        raise ConnectionError

    relay.fault = refuse
    assert "refused rack 0, slot 5; use slot=1" in read(relay.port, "?slot=5", value="M0.0")[1]


def test_a_closed_port_is_not_blamed_on_the_slot():
    assert read(free_port(), value="M0.0")[1].lower().endswith("connection refused")


def test_disabled_put_get_is_explained(relay):
    def refuse_reads(response):
        refusal = bytes.fromhex(f"0300001302f080 32020000 {response[11:13].hex()} 00000000 8104")
        return [refusal if is_read_response(response) else response]

    relay.fault = refuse_reads
    assert "Permit access with PUT/GET" in read(relay.port, value="M0.0")[1]


@pytest.mark.parametrize(
    ("mode", "reason"), [(0x04, "in STOP"), (0x83, "in STOP"), (0x45, "in STARTUP"), (0x0A, "in HOLD"), (0, "unknown")]
)
def test_a_cpu_that_does_not_run_is_bad(mode, reason):
    with (
        snap7_server(port := free_port(), MEMORY) as set_mode,
        closing(SteppedSource(f"s7://127.0.0.1:{port}", running="Q0.1")) as source,
    ):
        assert source.values() == [{"running": True, "quality": "good"}]
        set_mode(mode)
        assert source.values() == [FAILED_READ_OF_RUNNING]
        (fault,) = source._source.status().faults.values()
        assert reason in fault.reason and not fault.is_unreachable
        assert read(port, "?accept=stopped", running="Q0.1") == ({"running": True, "quality": "good"}, "")
        for running_mode in (0x08, 0x58, 0xC9):
            set_mode(running_mode)
            assert source.values() == [{"running": True, "quality": "good"}]


@pytest.mark.parametrize("reaction", ["no list", "refusal", "silence", "disconnection"])
def test_a_controller_without_a_mode_is_read(relay, reaction, caplog):
    requests = []

    def react(response):
        if not is_mode_response(response):
            return [response]
        requests.append(response)
        sequence = response[11:13].hex()
        if reaction == "disconnection":
            raise ConnectionError
        responses = {
            "no list": f"0300002102f080 32070000 {sequence} 000c0004 000112081284010100 00d401 0a000000",
            "refusal": f"0300001302f080 32020000 {sequence} 00000000 8104",
        }
        return [bytes.fromhex(responses.get(reaction, ""))]

    relay.fault = react
    with closing(SteppedSource(f"s7://127.0.0.1:{relay.port}?timeout=1s", running="Q0.1")) as source:
        assert source.values() == source.values() == [{"running": True, "quality": "good"}]
    assert len(requests) == 1
    assert "does not report its operating mode" in caplog.text


def test_one_lost_response_does_not_turn_the_check_off(relay, monkeypatch):
    def disconnect(response):
        if is_mode_response(response):
            raise ConnectionError
        return [response]

    monkeypatch.setattr(controllers, "PAUSE_S_MIN", 0)
    with (
        snap7_server(port := free_port(), MEMORY) as set_mode,
        closing(SteppedSource(f"s7://127.0.0.1:{relay.port}", running="Q0.1")) as source,
    ):
        relay.device_port, relay.fault = port, disconnect
        source.poll()
        set_mode(0x04)
        record_responses(relay)
        assert source.values() == [FAILED_READ_OF_RUNNING]
        relay.fault = disconnect
        assert source.values() == [FAILED_READ_OF_RUNNING]


def test_the_timeout_can_apply_to_each_response(relay):
    relay.fault = lambda response: time.sleep(0.15 * is_read_response(response)) or [response]
    fields = {f"n{number}": f"DB2.DBW{2 * number} INT" for number in range(1000)}
    record, warning = read(relay.port, "?timeout=1s", **fields)
    assert record["quality"] == "bad" and "add timeout_per=response" in warning
    record, _ = read(relay.port, "?timeout=1s&timeout_per=response", **fields)
    assert record["quality"] == "good"


@pytest.mark.parametrize(("text", "address"), [("VW10 INT", "DB1.DBW10"), ("v2.7", "DB1.DBX2.7")])
def test_v_memory_gets_a_hint(text, address):
    with pytest.raises(ValueError, match=f"is DB1, so write {address}$"):
        parse_point(text)


def test_empty_fragments_are_skipped(relay):
    relay.fault = lambda response: [bytes.fromhex("0300000702f000") * (response[5] == 0xF0) + response]
    assert read(relay.port, value="MW10 INT")[0]["value"] == -123


def test_damaged_items_are_refused_or_have_the_requested_size():
    data = bytes.fromhex("ff040008 01 00 0a000004 ff040010 0203")
    assert split_items(data, [1, 4, 2]) == [b"\x01", 0x0A, b"\x02\x03"]
    chance = random.Random(0)
    for _ in range(3000):
        start, end = sorted(chance.choices(range(len(data) + 1), k=2))
        with suppress(OSError):
            items = split_items(data[:start] + chance.randbytes(chance.randrange(3)) + data[end:], [1, 4, 2])
            assert all(isinstance(item, int) or len(item) == size for item, size in zip(items, [1, 4, 2], strict=True))
