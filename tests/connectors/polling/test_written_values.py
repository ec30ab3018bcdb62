"""For every field type and scale, a value that a poll shows can be written, and a written value reads back."""

import struct
from contextlib import suppress
from decimal import Decimal

import pytest
from hypothesis import given
from hypothesis import strategies as st

from headworks.connector_api.polling.driver import Suspect, WriteRefused
from headworks.connector_api.polling.exact_values import is_same, raw_value
from headworks.connector_api.polling.fields import PolledField, split_definition
from headworks.connectors.bacnet import objects
from headworks.connectors.bacnet.runtime import messages
from headworks.connectors.modbus import fields as modbus
from headworks.connectors.s7 import variables as s7

NUMBERS = st.builds(lambda digits, places: Decimal(digits).scaleb(-places), st.integers(-9999, 9999), st.integers(0, 6))
SCALINGS = st.just("") | st.builds("* {:f} {:+f}".format, NUMBERS.filter(bool), st.just(Decimal(0)) | NUMBERS)
VALUES = st.integers() | st.floats() | NUMBERS.map(float) | st.booleans() | st.text(max_size=5)


class ModbusCodec:
    def __init__(self, kind, scaling):
        self._field = modbus.parse_definition(f"holding 0 {kind} {scaling}", "")
        self._decoder = modbus.decoder_of(self._field)
        self.polled = self._field.polled

    def encode(self, raw):
        return struct.pack(f">{self._field.width}H", *self._decoder.encode(raw))

    def decode(self, data):
        result = self._decoder.decode(struct.unpack_from(f">{self._field.width}H", data))
        return result.value if isinstance(result, Suspect) else result


class S7Codec:
    def __init__(self, kind, scaling):
        address, *numbers = split_definition(f"DB1.DB{s7.width_of(kind) or 'B'}0 {kind} {scaling}")
        self.polled = PolledField(s7.parse_point(address), *numbers)

    def encode(self, raw):
        return self.polled.point.address.encode(raw, "cp1252")

    def decode(self, data):
        return self.polled.point.address.decode(data, 0, "cp1252")


class BacnetCodec:
    """Its data is the content of an application tag, without a fixed length."""

    def __init__(self, kind, scaling):
        address, *numbers = split_definition(f"{kind}:1 priority=8 {scaling}")
        self.polled = PolledField(objects.parse_point(address), *numbers)
        self._tag = messages._value_tag(self.polled.point.address, self.polled.point.type(2_000_000_000))

    def encode(self, raw):
        return bytes(messages._value_tag(self.polled.point.address, raw).tag_data)

    def decode(self, data):
        return messages._value(messages.ApplicationTag(self._tag.tag_number, data[: len(self._tag.tag_data)]))


BACNET_TYPES = [kind.name for kind in objects.OBJECT_TYPES if kind.is_writable and kind.value_type is not bool]
S7_TEXTS = ["CHAR", "WCHAR", "STRING[4]", "WSTRING[4]"]
KINDS = {
    ModbusCodec: [f"{kind} {order}" for kind in modbus.FORMATS for order in modbus.ORDERS],
    S7Codec: [kind for kind in s7._FORMATS if not kind.endswith(("BOOL", "CHAR", "STRING"))],
    BacnetCodec: BACNET_TYPES,
}


def written_reading(codec, value):
    return codec.polled.reading(codec.decode(codec.encode(raw_value(codec.polled, value))))


@pytest.mark.parametrize("protocol", KINDS)
@given(scaling=SCALINGS, data=st.binary(min_size=8, max_size=8))
def test_a_reading_can_be_written_back(protocol, scaling, data):
    for kind in KINDS[protocol]:
        codec = protocol(kind, scaling)
        try:
            reading = codec.polled.reading(codec.decode(data))
        except ValueError:  # NaN
            continue
        if scaling and (codec.polled.point.type is float or len(codec.encode(codec.decode(data))) == 8):
            continue  # the reading is already rounded, so the nearest raw value may not fit or scale to it
        assert is_same(written_reading(codec, reading), reading), kind


@pytest.mark.parametrize("protocol", KINDS)
@given(scaling=SCALINGS, value=VALUES)
def test_a_number_reads_back_or_is_refused(protocol, scaling, value):
    for kind in KINDS[protocol]:
        with suppress(WriteRefused):
            assert Decimal(str(written_reading(protocol(kind, scaling), value))) == Decimal(str(value)), kind


@given(scale=NUMBERS.filter(bool), offset=NUMBERS, steps=st.integers(-(10**4), 10**4))
def test_each_step_is_written_and_no_value_between_two(scale, offset, steps):
    for kind in ("int16", "int32", "int64"):
        codec = ModbusCodec(f"{kind} ABCD", f"* {scale:f} {offset:+f}")
        data = codec.encode(raw_value(codec.polled, float(steps * scale + offset)))
        assert int.from_bytes(data, signed=True) == steps
        with pytest.raises(WriteRefused):
            raw_value(codec.polled, float((steps + Decimal("0.1")) * scale + offset))


@given(text=st.text(st.sampled_from("aÄ€水😀 \0\ud800"), max_size=5))
def test_a_string_reads_back_or_is_refused(text):
    for codec in (
        ModbusCodec("string2 ABCD", ""),
        ModbusCodec("string2 BADC", ""),
        *(S7Codec(k, "") for k in S7_TEXTS),
    ):
        try:
            assert written_reading(codec, text) == text
        except WriteRefused:
            assert text not in ("a", "Ä", "€")
