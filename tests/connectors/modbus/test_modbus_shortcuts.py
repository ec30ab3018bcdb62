"""The shortcuts for integers give exactly the results of pymodbus, the general decoder and `Decimal`."""

import asyncio
from decimal import Decimal
from random import Random
from typing import Any

from hypothesis import example, given
from hypothesis import strategies as st
from pymodbus.framer import FramerSocket
from pymodbus.pdu.data_message import PDUreadCoils, PDUreadHoldingRegisters, PDUreadInputRegisters

from headworks.connector_api.polling.driver import Point
from headworks.connector_api.polling.fields import PolledField
from headworks.connectors.modbus.fields import ORDERS, ScaledField, decoder_of, parse_field
from headworks.connectors.modbus.runtime.link import values_of
from headworks.connectors.modbus.runtime.tcp_link import ResponseTimer, registers_in, request_frame, response_head
from headworks.connectors.modbus.runtime.unit import ModbusUnit

DIGITS = st.integers(-1000, 1000) | st.integers(-(10**40), 10**40)
NUMBERS = st.builds(lambda digits, exponent: f"{digits}e{exponent}", DIGITS, st.integers(-6, 1) | st.integers(-119, 99))
RAWS = st.integers(-(1 << 15), 1 << 16) | st.integers(-(1 << 63), 1 << 64)


@given(NUMBERS, NUMBERS | st.sampled_from(["0", "-0"]), st.lists(RAWS, max_size=30), st.sampled_from([int, float]))
@example("-0.1", "-0", [0], int)
@example("-0.1", "0", [0], int)
@example("0.1", "-40", [400, 3], int)
@example("1.00000000000000000000000000001", "-1", [1], int)  # Decimal rounds the product
def test_scaling_equals_that_with_decimals(scale: str, offset: str, raws: list[int], raw_type: type) -> None:
    arguments = Point("a", raw_type, magnitude=1 << 64), Decimal(scale), Decimal(offset)
    by_integers, by_decimals = ScaledField(*arguments), PolledField(*arguments)
    assert repr(list(map(by_integers.reading, raws))) == repr(list(map(by_decimals.reading, raws)))


def test_usual_factors_scale_every_register_like_decimals() -> None:
    chance = Random(0)
    for scale, offset in (("0.1", "0"), ("0.01", "-273.15"), ("0.0015259", "4"), ("-2.5", "0.001")):
        field = ScaledField(Point("a", int, magnitude=1 << 32), Decimal(scale), Decimal(offset))
        for raw in (*range(-1000, 1000), *(chance.getrandbits(32) for _ in range(2000))):
            assert repr(field.reading(raw)) == repr(float(raw * Decimal(scale) + Decimal(offset)))


def poll(unit: ModbusUnit, register: int) -> Any:
    """Every register has the same content."""
    steps = unit.read()
    try:
        request = next(steps)
        while True:
            request = steps.send([register] * (request.end - request.start))
    except StopIteration as end:
        return end.value


def test_a_poll_has_the_results_of_the_decoder() -> None:
    texts = [
        f"holding 3 {kind} {order} {option}"
        for kind in ("int16", "uint16", "uint32", "bit0", "string1")
        for order in ORDERS
        for option in ("", "null=none", "null=0", "null=999|-1", *(["sf=1"] if "int" in kind else []))
    ]
    fields = {text: parse_field("a", text, "") for text in (*texts, "coil 3")}
    unit = ModbusUnit(fields, 125, 20)
    for register in (0, 1, 998, 999, 1000, 0x7FFF, 0x8000, 0x8001, 0xFFFE, 0xFFFF):
        results = poll(unit, register)
        for text, field in fields.items():
            assert repr(results[text]) == repr(decoder_of(field).decode([register] * len(range(*field.span)))), text


@given(st.lists(st.integers(0, 0xFFFF), min_size=1, max_size=125), st.integers(1, 0xFFFF), st.integers(0, 255))
def test_only_the_exact_response_bypasses_pymodbus(registers: list[int], transaction: int, unit: int) -> None:
    response = PDUreadInputRegisters(False, unit, registers=registers, transaction_id=transaction)
    frame = FramerSocket(True, None).buildFrame(response)
    head = response_head(transaction, unit, response.function_code, len(registers))
    assert registers_in(frame, head) == registers
    changed = [frame[:at] + bytes([frame[at] ^ 1]) + frame[at + 1 :] for at in range(len(head))]
    assert not any(registers_in(other, head) for other in (*changed, frame[:-1], frame + b"\0"))


@given(st.integers(0, 0xFFFF), st.integers(1, 125), st.integers(1, 0xFFFF), st.integers(0, 255))
def test_a_request_equals_that_of_pymodbus(start: int, count: int, transaction: int, unit: int) -> None:
    for kind in (PDUreadHoldingRegisters, PDUreadInputRegisters):
        request = kind(True, unit, address=start, count=count, transaction_id=transaction)
        expected = FramerSocket(False, None).buildFrame(request)
        assert request_frame(transaction, unit, kind.function_code, start, count) == expected


@given(st.lists(st.booleans(), min_size=1, max_size=100))
def test_bits_equal_those_of_pymodbus(bits: list[bool]) -> None:
    response = PDUreadCoils(False, 1, bits=bits).to_bytes()[1:]
    assert values_of(response, 1, "coil", len(bits)) == bits


def test_a_shared_timer_fails_each_response_after_its_own_timeout() -> None:
    timer = ResponseTimer()

    async def wait() -> None:
        loop = asyncio.get_running_loop()
        began_at = loop.time()
        patient, answered, late, early = (asyncio.Event() for _ in range(4))
        for timed_out, timeout_s in ((patient, 3600), (answered, 0.01), (late, 0.05), (early, 0.02)):
            timer.watch(timed_out.set, timeout_s)
        timer.forget(answered.set)
        for timed_out, timeout_s in ((early, 0.02), (late, 0.05)):
            await asyncio.wait_for(timed_out.wait(), 60)
            assert loop.time() - began_at > 0.9 * timeout_s
        assert not patient.is_set() and not answered.is_set()
        timer.forget(patient.set)

    for _ in ("a preview", "a run"):  # each has its own loop
        asyncio.run(wait())
