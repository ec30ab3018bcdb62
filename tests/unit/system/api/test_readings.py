"""Invalid external readings are rejected by name, without affecting the others."""

import pytest

from headworks.errors import Refused
from headworks.system.api.signals.given_values import parse_named, salvage_readings
from headworks.values import Reading

KINDS = "values must be numbers, strings, true, false or null"


def test_only_invalid_fields_of_an_object_are_refused() -> None:
    body = b"""{"ok": 1, "x": [1], "far": 1e999, "deep": {"value": {"a": 1}}, "odd": {"valeu": 1},
        "rated": {"value": 2.5, "quality": "bad"}, "vague": {"value": 1, "quality": "great"}}"""
    readings, refused = parse_named(body)
    assert readings == [Reading("ok", 1), Reading("rated", 2.5, None, "bad")]
    assert (refused.pop("x"), refused.pop("deep")) == (KINDS, KINDS)
    assert "valeu" in refused.pop("odd") and "great" in refused.pop("vague") and "range" in refused.pop("far")
    assert not refused
    assert parse_named(b'{"a": true}') == ([Reading("a", True)], {})


@pytest.mark.parametrize("body", [b"", b"[1]", b'{"a": NaN}', b'{"a": ', b"\xff", b'{"a":' + b"[" * 100_000])
def test_a_non_object_is_refused_entirely(body: bytes) -> None:
    with pytest.raises(Refused, match="cannot parse the request body"):
        parse_named(body)


def test_only_invalid_readings_of_a_message_are_refused() -> None:
    readings = '["ok", 1], ["x", [1]], ["a", 1, "now"], [7, 1], 5, ["last", null, 2.0, "bad"]'
    result = salvage_readings(f'{{"type": "values", "values": [{readings}]}}')
    assert result is not None
    taken, refused = result
    assert taken == [Reading("ok", 1), Reading("last", None, 2.0, "bad")]
    assert refused["x"] == KINDS and set(refused) == {"x", "a", "reading 4", "reading 5"}
    for other in ('{"type": "status", "text": 1}', "[]", "", '{"type": "values", "values": 1}', b"\xff"):
        assert salvage_readings(other) is None
