"""Parsing, decoding and request planning of Modbus fields."""

import json
import math
import random
from contextlib import suppress

import pytest
from pymodbus.client import ModbusTcpClient

from headworks.connectors.modbus.fields import FORMATS, ORDERS, parse_field, plan_requests
from headworks.model.records.field_types import fits


@pytest.mark.parametrize(
    ("text", "registers", "expected"),
    [
        ("float32 ABCD", [0x4366, 0x199A], 230.1),
        ("float32 CDAB", [0x199A, 0x4366], 230.1),
        ("float32 BADC", [0x6643, 0x9A19], 230.1),
        ("float32 DCBA", [0x9A19, 0x6643], 230.1),
        ("float32 ABCD", [0x7F7F, 0xFFFF], 3.4028235e38),
        ("float32 ABCD null=0x7FC00000|-9999", [0x7FC0, 0], None),
        ("float32 ABCD null=0x7FC00000|-9999", [0xC61C, 0x3C00], None),
        ("int32 CDAB null=0x80000000", [0, 0x8000], None),
        ("uint32 ABCD * 0.001 null=0xFFFFFFFF", [0xFFFF, 0xFFFF], None),
        ("int16 * 10 null=-1", [0xFFFF], None),
        ("uint16 sf=2", [2301, 7, 0xFFFF], 230.1),
        ("uint16 * 0.001 sf=1", [23, 2], 2.3),
        ("uint16 sf=1 null=0xFFFF", [0xFFFF, 0x8000], None),
        ("string3 CDAB", [0x534D, 0x4100, 0xFFFF], "SMA"),
        ("string1 BADC", [0x4241], "AB"),
        ("string2", [0, 0], None),
        ("uint64 ABCD", [0xFFFF] * 4, 2**64 - 1),
        ("int16 * 0.1", [3], 0.3),
        ("int16*0.1 - 40", [400], 0.0),
        ("int16 * 10", [0xFFFF], -10),
        ("bit15", [0x8000], True),
        ("bit0", [0xFFFE], False),
    ],
)
def test_registers_are_decoded(text: str, registers: list[int], expected: float | None) -> None:
    assert repr(parse_field("a", f"holding 0 {text}", "").decode(registers)) == repr(expected)


@pytest.mark.parametrize(
    ("text", "registers", "reason"),
    [
        ("float32 ABCD * 0", [0x7F80, 0], "finite"),
        ("int16 sf=1", [1, 0x8000], "scale factor"),
        ("string1", [0xFFFF], "UTF-8"),
    ],
)
def test_invalid_readings_are_rejected(text: str, registers: list[int], reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        parse_field("a", f"holding 0 {text}", "").decode(registers)


@pytest.mark.parametrize("kind", FORMATS)
def test_decoded_values_round_trip_through_pymodbus(kind: str) -> None:
    chance, datatype = random.Random(1), ModbusTcpClient.DATATYPE[kind.upper()]
    for order, word_order in [("ABCD", "big"), ("CDAB", "little")] * 300:
        field = parse_field("a", f"input 0 {kind}", order)
        registers = [chance.getrandbits(16) for _ in range(field.width)]
        if math.isfinite(ModbusTcpClient.convert_from_registers(registers, datatype, word_order)):
            assert fits(value := field.decode(registers), field.polled.field_type)
            assert ModbusTcpClient.convert_to_registers(value, datatype, word_order) == registers


def test_requests_span_small_gaps_and_keep_values_whole() -> None:
    texts = [*(f"holding {2 * n} float32" for n in range(64)), "holding 129 bit0", "holding 129 bit1", "coil 130"]
    fields = {text: parse_field("a", text, "ABCD") for text in texts}
    ranges = [request[:3] for request in plan_requests(fields, 2000)]
    assert ranges == [("coil", 130, 131), ("holding", 0, 124), ("holding", 124, 130)]
    assert len(plan_requests(fields, 1)) == 66


def test_an_overlapping_field_does_not_shorten_a_request() -> None:
    fields = {text: parse_field("a", text, "ABCD") for text in ("holding 0 uint64", "holding 1 bit0")}
    assert [request[:3] for request in plan_requests(fields, 125)] == [("holding", 0, 4)]


def test_a_request_is_split_at_its_widest_gap_but_never_before_a_scale_factor() -> None:
    texts = ("input 0 int16", "input 3 int16", "input 30 int16 sf=10")
    fields = {text: parse_field("a", text, "") for text in texts}
    first, second = plan_requests(fields, 125)[0].split()
    assert (first[1:3], second[1:3], second.split()) == ((0, 4), (10, 31), [])
    assert plan_requests(fields, 1)[-1] == second


def test_random_fields_are_rejected_or_decode_to_json() -> None:
    chance, fields = random.Random(1), []
    parts = [
        ("holding", "input", "coil", ""),
        ("0", "007", "0xFFFF", "-1", "²", "9" * 5000),
        (*FORMATS, "bit3", "bit16", "string9", ""),
        (*ORDERS, "", "\0"),
        ("", "* 9e99", "*-1e-99", "* nan", "*"),
        ("", "- 0.5", "+1e99", "+"),
        ("", "", "sf=3", "null=-1|0xFFFF", "null=99999999999999999999", "null=", "unit=1|2", "a=b"),
    ]
    for _ in range(10_000):
        with suppress(ValueError):
            fields.append(parse_field("a", " ".join(map(chance.choice, parts)), ""))
    assert len(fields) > 100
    for field in fields:
        value = None
        with suppress(ValueError):
            value = field.decode([chance.getrandbits(16) for _ in range(*field.span)])
        assert fits(json.loads(json.dumps(value, allow_nan=False)), field.polled.field_type)
