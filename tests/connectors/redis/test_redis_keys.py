"""Polled keys and hashes, and the validation of Redis addresses."""

import json
from contextlib import closing, contextmanager
from typing import ClassVar

import pytest

from headworks.config import load
from headworks.config.reading.diagnostics import ConfigError
from headworks.connector_api.registry import parse_address
from headworks.connectors.redis.runtime.driver import RedisDriver
from headworks.drivers.testing import DriverContract
from headworks.model.stage.specs import StageSpec
from support.redis import PASSWORD, redis_server
from support.routes import source_at

FIELDS = {"level": "level * 0.1", "count": "n int", "pump": "pump bool", "state": "state text"}
GOOD = {"level": 0.3, "count": 9007199254740993, "pump": True, "state": "12", "quality": "good"}
STORED = {"level": "3", "n": "9007199254740993", "pump": "1", "state": "12"}


class RelayedDriver(RedisDriver):
    """The contract creates a driver before it knows the address."""

    def __init__(self):
        pass

    async def connect(self, device):
        driver = RedisDriver(parse_address(f"redis://:{PASSWORD}@{device.host}:{device.port}?hash=/tank"))
        return await driver.connect(device)


@pytest.mark.slow
class TestDriverContract(DriverContract):
    driver = RelayedDriver
    path = "/tank"
    fields: ClassVar = {"a": "level * 0.1", "b": "n int"}
    expected: ClassVar = {"a": 0.3, "b": 2301}
    unknown_field = "absent"

    @contextmanager
    def counterpart(self):
        with redis_server() as server:
            server.run("hset", "/tank", "level", "3", "n", "2301")
            yield server.port


@pytest.fixture(scope="module")
def server():
    with redis_server() as server:
        server.run_all(f"hset tank:1 {name} {value}\nset tank:1:{name} {value}" for name, value in STORED.items())
        server.run_all(f"set {name} {value}" for name, value in STORED.items())
        server.run_all(["hset odd level nan n 1.5 pump maybe state ok"])
        yield server


def poll(server, query):
    address = f"{server.url}?{query}"
    spec = StageSpec(address, ("out",), fields=tuple(FIELDS.items()))
    with closing(source_at(address, spec=spec, stage_name="tanks")) as source:
        return {record.key.decode(): json.loads(record.value) for record in source.sample().records}


@pytest.mark.parametrize(
    ("query", "name"),
    [("hash=tank:1", "tank:1"), ("keys=tank:1:", "tank:1"), ("keys=", "tanks"), ("hash=tank:1&name=north", "north")],
)
def test_a_hash_or_a_prefix_is_a_device(server, query, name):
    assert poll(server, query) == {name: GOOD}


def test_a_bad_device_does_not_affect_the_others(server):
    bad = {**dict.fromkeys(GOOD), "quality": "bad"}
    readings = poll(server, "hash=absent,level,odd,tank:1")
    assert readings == {"absent": bad, "level": bad, "odd": bad | {"state": "ok"}, "tank:1": GOOD}


def load_stage(tmp_path, stage):
    config = {"version": 2, "platform": "p", "topics": {"t": {}}, "stages": {"s": {"from": "t", "to": "out", **stage}}}
    (tmp_path / "platform.yaml").write_text(json.dumps(config))
    return load(tmp_path / "platform.yaml")


@pytest.mark.parametrize(
    ("stage", "message"),
    [
        ({"from": "redis://h"}, "exactly one of"),
        ({"from": "redis://h?stream=a&hash=b"}, "exactly one of"),
        ({"from": "redis://h/name?stream=a"}, "where 0 is the database"),
        ({"from": "redis://h:x?stream=a"}, "no valid host and port"),
        ({"from": "redis://h?stream="}, "printable characters"),
        ({"from": "redis://h?stream=a&ca=ca.pem"}, "requires TLS"),
        ({"from": "redis://h?stream=a", "instances": 2}, "cannot be divided"),
        ({"from": "redis://h?hash=a"}, "needs 1 to 1000 `fields`"),
        ({"from": "redis://h?hash=a", "fields": {"a": "a real"}}, "invalid field"),
        ({"from": "redis://h?hash=a,a", "fields": FIELDS}, "same device name"),
        ({"from": "redis://h?hash=", "fields": FIELDS}, "needs the key"),
        ({"from": "redis://h?hash={a}", "fields": FIELDS}, "not a valid device name"),
        ({"from": "redis://h?hash=a,b&name=c", "fields": FIELDS}, "named after their keys"),
        ({"to": "redis://h?hash=a"}, "cannot be a target"),
        ({"to": "redis://h?stream=a&maxlen=0"}, "positive number"),
    ],
)
def test_invalid_stages_are_refused(tmp_path, stage, message):
    with pytest.raises(ConfigError) as raised:
        load_stage(tmp_path, stage)
    assert message in raised.value.errors[0].message


def test_an_unlimited_stream_causes_a_warning(tmp_path):
    assert "grows until" in load_stage(tmp_path, {"to": "redis://h?stream=a"}).warnings[0].message
    assert not load_stage(tmp_path, {"to": "redis://h?stream=a&maxlen=none&every=1s"}).warnings


def test_an_address_is_shown_without_its_password():
    assert parse_address("rediss://u:secret@h:1?stream=a:b&maxlen=5").shown == "rediss://h:1/0?stream=a:b"
