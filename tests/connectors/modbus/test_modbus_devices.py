"""The Modbus source against the quirks of inverters and gateways, which pymodbus's server cannot imitate."""

import json
import socketserver
import struct
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from itertools import count
from typing import Any

import pytest

from headworks.records.typed_records import parse_types, raw_types
from support.polling import SteppedSource
from support.waiting import wait_for

Response = list[int] | int | bytes | None  # registers, an exception code, a raw PDU, or silence


class Device(socketserver.ThreadingTCPServer):
    """Serves Modbus TCP with a function of the unit and the addresses."""

    def __init__(self, respond: Callable[[int, range], Response]) -> None:
        super().__init__(("127.0.0.1", 0), _Connection)
        self.respond, self.connections = respond, 0
        self.requests: list[range] = []
        self.times: list[float] = []  # of the requests


class _Connection(socketserver.StreamRequestHandler):
    server: Device

    def handle(self) -> None:
        self.server.connections += 1
        while request := self.rfile.read(12):
            transaction, _, _, unit, function, start, size = struct.unpack(">3H2B2H", request)
            self.server.times.append(time.monotonic())
            self.server.requests.append(addresses := range(start, start + size))
            if isinstance(response := self.server.respond(unit, addresses), int):
                body = bytes([function | 0x80, response])
            elif isinstance(response, bytes):
                body = response
            elif response is not None:
                body = struct.pack(f">2B{size}H", function, 2 * size, *response)
            else:
                continue
            self.wfile.write(struct.pack(">3HB", transaction, 0, len(body) + 1, unit) + body)


Connect = Callable[..., tuple[Device, Any]]


@pytest.fixture
def connect() -> Iterator[Connect]:
    with ExitStack() as cleanup:

        def connected(respond: Callable[[int, range], Response], path: str, **fields: str) -> tuple[Device, Any]:
            device = cleanup.enter_context(Device(respond))
            threading.Thread(target=device.serve_forever, args=(0.05,)).start()
            cleanup.callback(device.shutdown)
            address = f"modbus://127.0.0.1:{device.server_address[1]}/{path}&every=10ms&order=ABCD&name=meter"
            return device, cleanup.enter_context(closing(SteppedSource(address, **fields)))

        yield connected


def poll(source: Any) -> list[dict[str, Any]]:
    return [json.loads(record.value) for record in source.poll()]


def test_a_value_and_its_changing_scale_factor_are_read_together(connect: Connect) -> None:
    requests = count()

    def sunspec(_: int, addresses: range) -> Response:
        registers = [{40079: 2301, 40082: 0xFFFF}, {40079: 23010, 40082: 0xFFFE}][next(requests) % 2]
        return [registers.get(address, 0xFFFF) for address in addresses]

    _, declared = connect(sunspec, "?gap=0&batch=1", volts="holding 40079 uint16 sf=40082")
    assert [poll(declared) for _ in range(4)] == [[{"volts": 230.1, "quality": "good"}]] * 4
    _, separate = connect(sunspec, "?", volts="holding 40079 uint16", sf="holding 40082 int16")
    assert {(row["volts"], row["sf"]) for _ in range(4) for row in poll(separate)} == {(2301, -1), (23010, -2)}


def test_not_available_markers_become_null_with_bad_quality(connect: Connect) -> None:
    def sma(_: int, addresses: range) -> Response:
        return [{30775: 0x8000, 30776: 0}.get(address, 0xFFFF) for address in addresses]

    fields = {"watts": "input 30775 int32 null=0x80000000", "kwh": "input 30529 uint32 * 0.001 null=0xFFFFFFFF"}
    _, source = connect(sma, "3?", **fields, flags="input 30000 uint16 null=none")
    (record,) = source.poll()
    assert json.loads(record.value) == {"watts": None, "kwh": None, "flags": 65535, "quality": "bad"}
    assert list(map(str, parse_types(raw_types(record)).values())) == ["int64", "float64", "int64", "text"]
    assert not source.warning
    _, undeclared = connect(sma, "3?", watts="input 30775 int32")
    assert poll(undeclared) and "add `null=0x80000000`" in undeclared.warning


@pytest.mark.parametrize("refusal", [2, 3, None])
def test_a_request_over_unmapped_addresses_is_split(connect: Connect, refusal: int | None) -> None:
    fields = {"a": "holding 0 uint16", "b": "holding 2 uint16", "c": "holding 9 uint16"}
    device, source = connect(lambda _, span: refusal if 5 in span else list(span), "?timeout=1s", **fields)
    wait_for(lambda: poll(source) == [{"a": 0, "b": 2, "c": 9, "quality": "good"}])
    device.requests.clear()
    poll(source)
    assert all(5 not in request for request in device.requests)
    assert refusal is None or range(3) in device.requests


@pytest.mark.parametrize("failure", [2, 6, 11])
def test_an_outage_does_not_split_a_request(connect: Connect, failure: int) -> None:
    device, source = connect(lambda *_: failure, "?", a="holding 40079 uint16", b="holding 40082 uint16")
    assert [poll(source)[0]["quality"] for _ in range(3)] == ["bad"] * 3
    assert failure != 2 or "its address is 78" in source.warning
    device.respond = lambda _, addresses: list(addresses)
    poll(source)
    device.requests.clear()
    assert poll(source)[0]["quality"] == "good" and device.requests == [range(40079, 40083)]


def test_a_padded_response_is_read(connect: Connect) -> None:
    _, source = connect(lambda *_: bytes.fromhex("03 02 0007 0000"), "?", a="holding 0 uint16")
    assert poll(source) == [{"a": 7, "quality": "good"}]


@pytest.mark.parametrize("response", ["03 03 000700", "03 04 0007", "04 04 00070008", "83"])
def test_a_malformed_response_is_not_an_illegal_address(connect: Connect, response: str) -> None:
    device, source = connect(lambda *_: bytes.fromhex(response), "?", a="holding 0 uint16", b="holding 1 uint16")
    assert poll(source)[0]["quality"] == "bad" and "the response does not match the request" in source.warning
    assert set(device.requests) == {range(2)}


def test_the_units_of_a_gateway_share_a_connection_and_fail_alone(connect: Connect) -> None:
    fields = {"level": "input 0 uint16", "serial": "input 0 string1 unit=65"}
    device, source = connect(lambda unit, _: 11 if unit == 2 else [unit << 8], "1,2,3?", **fields)
    for _ in range(2):
        records = source.poll()
        assert {record.key: json.loads(record.value) for record in records} == {
            b"meter.1": {"unit": 1, "level": 256, "quality": "good"},
            b"meter.2": {"unit": 2, "level": None, "quality": "bad"},
            b"meter.3": {"unit": 3, "level": 768, "quality": "good"},
            b"meter.65": {"unit": 65, "serial": "A", "quality": "good"},
        }
    assert device.connections == 1 and "cannot reach unit 2" in source.warning
    assert [row[0] for row in source.sample().rows if row[0]] == ["FIELD", "1.level", "3.level", "65.serial"]


def test_delays_apply_after_connecting_and_between_requests(connect: Connect) -> None:
    fields = {"a": "input 0 uint16", "b": "holding 0 uint16"}
    device, source = connect(lambda *_: [1], "?connect_delay=300ms&delay=200ms", **fields)
    started_at = time.monotonic()
    assert poll(source)[0]["quality"] == "good"
    assert device.times[0] - started_at >= 0.3 and device.times[1] - device.times[0] >= 0.2
