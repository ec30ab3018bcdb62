"""The parsers of the MQTT and HTTP connectors, and the connector reference."""

import json
import random
from contextlib import suppress
from pathlib import Path

import pytest

from headworks import extras
from headworks.connector_api.registry import SOURCES, TARGETS, commit_interval_s, local_path, parse_address
from headworks.connectors.http.runtime.endpoint import retry_after_s
from headworks.connectors.http.runtime.json_bodies import records_in
from headworks.errors import Refused
from support.config import loaded_from


def test_connectors_require_known_extras() -> None:
    for connector in (*SOURCES.values(), *TARGETS.values()):
        assert connector.scheme.extra in ("", *extras.all_extras())


@pytest.mark.parametrize(("setting", "default_s"), [("", 1.0), ("commit_interval: 10s", 10.0)])
def test_the_commit_interval_applies_to_sources_that_can_wait(tmp_path: Path, setting: str, default_s: float) -> None:
    text = f"""version: 2
platform: p
{setting}
stages:
  sensors: {{from: "mqtt://hub/#", to: "a?compression=zstd"}}
  meter: {{from: "modbus://plc/1?every=5s", fields: {{pump: coil 3}}, to: b}}
  weather: {{from: "http://station/#every=1m", to: "c?every=0s"}}
  hooks: {{from: "webhook:/in", listen: {{http: "tcp://127.0.0.1:8080"}}, to: d}}
  copy: {{from: a, to: e}}
  again: {{from: e, to: [f, "g?compression=none", "parquet:archive/"]}}
"""
    stages = [unit.stage for unit in loaded_from(tmp_path, text).spec.units.values()]
    intervals = [commit_interval_s(parse_address(stage.source), parse_address(stage.targets[0])) for stage in stages]
    assert intervals == [default_s, default_s, 0.0, 0.0, 0.0, 0.0]
    codecs = [parse_address(target).options.get("compression") for stage in stages for target in stage.targets]
    default = "gzip" if setting else None
    assert codecs == ["zstd", default, default, None, default, default, "none", None]
    assert setting or stages[1].targets == ("b",), "the digest of an existing stage has changed"


@pytest.mark.parametrize(
    ("body", "values"),
    [
        (b'\xef\xbb\xbf{\n "a": 0.10000000000000000001\n}', [b'{"a":0.10000000000000000001}']),
        (b'[{"a": "x y"}, 2]', [b'{"a":"x y"}', b"2"]),
        (b"{}\r\n\r\n{}\r\n", [b"{}", b"{}"]),
        (b"[]", []),
    ],
)
def test_bodies_are_split_into_records(body: bytes, values: list[bytes]) -> None:
    assert [record.value for record in records_in(body)] == values


@pytest.mark.parametrize("body", [b" ", b"{}\n{", b'"\xff"', b"[" * 100_000, b"1\n" * 10_001, b"a=1&b=2"], ids=len)
def test_invalid_bodies_are_refused(body: bytes) -> None:
    with pytest.raises(Refused):
        records_in(body)


@pytest.mark.parametrize(
    ("header", "seconds"),
    [("7", 7), ("Thu, 01 Jan 1970 00:01:00 GMT", 50), ("", 0), ("-1", 0), ("nan", 0), ("soon", 0), ("9" * 500, 3600)],
    ids=range(7),
)
def test_retry_after_headers_are_parsed(header: str, seconds: float) -> None:
    assert retry_after_s(header, now=10) == seconds


@pytest.mark.parametrize(
    ("first", "second", "overlap"),
    [("a/#", "a", True), ("+/b", "a/+", True), ("$share/g/a", "a", True), ("a/+", "a", False), ("#", "$SYS/#", False)],
)
def test_overlapping_mqtt_filters_are_rejected(first: str, second: str, overlap: bool) -> None:
    for address in (f"mqtt://hub/{first}?also=$x,{second}", f"mqtt://hub/{second}?also={first}"):
        assert bool(SOURCES["mqtt"].problem(parse_address(address))) == overlap


def test_random_input_is_parsed_or_rejected() -> None:
    rng = random.Random(1)
    parts = [*'/:@#?&=+%[]{}",.\n\0 1aü', "every=", "token=", "batch=", "ca=", "timeout=", "%ff", "99999"]
    for _ in range(10_000):
        text = "".join(rng.choices(parts, k=rng.randrange(9)))
        with suppress(Refused):
            for record in records_in(text.encode()):
                json.loads(record.value, strict=True)
        try:
            address = parse_address(rng.choice(["mqtt://", "mqtts://h/", "http://", "https://h#", "webhook:/"]) + text)
        except ValueError:
            continue
        for table in (SOURCES, TARGETS):
            if address.kind in table:
                table[address.kind].problem(address)


def test_a_local_path_is_found_despite_variables_in_the_options():
    assert local_path("sqlite:data/plant.db?${env:OPTIONS}") == "data/plant.db"
    assert local_path("parquet:s3://${secret:bucket}?${env:OPTIONS}") == ""
