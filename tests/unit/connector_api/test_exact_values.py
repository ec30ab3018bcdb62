"""A value is written exactly or refused, and a field that cannot be written is reported at load time."""

import math

import pytest

from headworks.connector_api.polling.driver import Point, WriteRefused
from headworks.connector_api.polling.exact_values import encoded, is_same, packed, quoted, raw_value
from headworks.connector_api.polling.fields import PolledField, split_definition
from headworks.connector_api.registry import SOURCES, parse_address

OVERFLOW = "the value does not fit the type of the field"


def field_of(kind, scaling="", **point):
    _, scale, offset = split_definition(f"address {scaling}")
    return PolledField(Point("address", kind, **point), scale, offset)


def refusal(function, *arguments):
    with pytest.raises(WriteRefused) as caught:
        function(*arguments)
    return caught.value.message


@pytest.mark.parametrize(
    ("kind", "scaling", "value", "raw"),
    [
        (int, "* 0.1", 5.1, 51),
        (int, "* 0.01", 0.29, 29),
        (int, "* -0.5 + 10", 7.5, 5),
        (int, "* 0.1 - 273.15", 20.05, 2932),
        (int, "", 7.0, 7),
        (int, "", 2**53 + 1, 2**53 + 1),
        (int, "* 0.1", 1e17, 10**18),
        (int, "* 0.00027777777777777778", 1, 3600),
        (float, "", 7, 7.0),
        (float, "", 0.1 + 0.2, 0.30000000000000004),
        (float, "", 1.7976931348623157e308, 1.7976931348623157e308),
        (float, "* 1.8 + 32", 70.34, 21.3),
        (float, "+ 1000", 1000.0000000000001, 1e-13),
        (float, "* 0.0174532925199433", 0.05235987755982990, 3.0),
        (float, "* 0.33333333333333333333", 1, 3.0),
        (bool, "", True, True),
        (bool, "", 0, False),
        (bool, "", 1.0, True),
        (str, "", "release", "release"),
    ],
)
def test_the_scale_is_inverted(kind, scaling, value, raw):
    assert repr(raw_value(field_of(kind, scaling), value)) == repr(raw)


@pytest.mark.parametrize(
    ("kind", "scaling", "value", "message"),
    [
        (int, "* 0.1", 74.56, "the field cannot hold 74.56 exactly; the nearest value is 74.6"),
        (int, "* 10", 14, "the field cannot hold 14 exactly; the nearest value is 10"),
        (int, "", 5.1, "the field cannot hold 5.1 exactly; the nearest value is 5"),
        (float, "", 2**53 + 1, f"the field cannot hold {2**53 + 1} exactly; the nearest value is {2**53}.0"),
        (int, "", 2**63, OVERFLOW),
        (float, "* 0.1", 1e308, OVERFLOW),
        (float, "", 10**400, OVERFLOW),
        (float, "", math.nan, "the field takes a number, not NaN"),
        (float, "", -math.inf, "the field takes a number, not -Infinity"),
        (int, "", True, "the field takes a number, not true"),
        (int, "", "5", 'the field takes a number, not "5"'),
        (float, "", "release", 'the field takes a number, not "release"'),
        (bool, "", 2, "the field takes true or false, not 2"),
        (bool, "", "fälse", 'the field takes true or false, not "fälse"'),
        (str, "", 5, "the field takes a string, not 5"),
    ],
)
def test_an_inexact_value_is_refused(kind, scaling, value, message):
    assert refusal(raw_value, field_of(kind, scaling), value) == message


def test_a_point_decides_on_releases_and_on_being_written():
    assert raw_value(field_of(float, can_release=True), "release") is None
    assert raw_value(field_of(float, can_release=True), 1) == 1
    assert refusal(raw_value, field_of(float, can_release=True, read_only="a sensor"), "release") == "a sensor"


def test_values_are_compared_by_their_decimal_form():
    assert is_same(73.0, 73) and is_same(10**23, 1e23) and is_same(True, 1) and is_same("a", "a")
    for first, second in ((2**53 + 1, 2.0**53), (int(1e23), 1e23), ("1", 1), (None, 0), (True, 2), (1, math.nan)):
        assert not is_same(first, second)


def test_nothing_is_rounded_or_clamped_to_fit_a_type():
    assert packed(">h", -32768) == b"\x80\x00"
    assert packed(">f", 230.1) == bytes.fromhex("4366199a")
    assert packed("<f", 230.1) == bytes.fromhex("9a196643")
    assert packed(">d", 16_777_217.0) == bytes.fromhex("4170000010000000")
    for number_format, raw in ((">h", 32768), (">H", -1), (">f", 1e39)):
        assert refusal(packed, number_format, raw) == OVERFLOW
    for raw in (16_777_217.0, 0.123456789, 1e-50):
        assert refusal(packed, ">f", raw) == "the value has more digits than the 32-bit float of the field can hold"


def test_a_missing_value_is_named_in_messages():
    assert quoted(None) == "no value"


def test_no_character_is_replaced():
    assert encoded("ä", "cp1252") == b"\xe4"
    assert refusal(encoded, "水", "cp1252") == "the string has characters that cp1252 lacks"


@pytest.mark.parametrize(
    ("scheme", "definition", "values", "message"),
    [
        ("modbus", "holding 1 int16 * 0.1 function=16", [0.5], ""),
        ("modbus", "coil 1", [True], ""),
        ("modbus", "holding 1 int16 * 0.1", [0.5, 0.55], "cannot hold 0.55"),
        ("modbus", "holding 1 bit3", [], "other bits"),
        ("modbus", "holding 1 int16 sf=2", [], "scale factor"),
        ("modbus", "holding 1 string124", [], "123 registers"),
        ("modbus", "input 1 int16", [], "read-only"),
        ("modbus", "discrete 1", [], "read-only"),
        ("s7", "M1.0", [False], ""),
        ("s7", "IW2 INT", [], "inputs"),
        ("bacnet", "AV:1 priority=8 * 2", ["release", 4], ""),
        ("bacnet", "AV:1", [], "no priority"),
        ("bacnet", "AV:1 fault priority=8", [], "present value"),
        ("bacnet", "accumulator:1 priority=8", [], "present value"),
        ("opc.tcp", "s=Level", [1], ""),
    ],
)
def test_a_connector_explains_why_a_field_cannot_be_written(scheme, definition, values, message):
    problem = SOURCES[scheme].check_write(parse_address(f"{scheme}://plc"), definition, values)
    assert message in problem.message if message else problem is None


@pytest.mark.parametrize(
    ("scheme", "definition", "message"),
    [
        ("modbus", "holding 1 int32 ABCD function=6", "writes one register"),
        ("modbus", "holding 1 int16 function=3", "invalid `function`"),
        ("modbus", "coil 1 function=16", "only to holding registers"),
        ("bacnet", "AV:1 priority=7", "invalid `priority`"),
        ("bacnet", "AV:1 priority=17", "invalid `priority`"),
    ],
)
def test_invalid_options_of_writes_are_reported(scheme, definition, message):
    (problem,) = SOURCES[scheme].check_fields(parse_address(f"{scheme}://plc"), {"level": definition})
    assert message in problem.message
