"""The BACnet driver against devices that share no code with it."""

import json
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from importlib.resources import files
from typing import Any, ClassVar

import pytest

from headworks.client import Client
from headworks.connector_api.lists.device_lists import pack
from headworks.connectors.bacnet.runtime.driver import BacnetDriver
from headworks.drivers.testing import DriverContract
from headworks.errors import Unavailable
from headworks.model.stage.specs import StageSpec
from support.cli import site
from support.node_bacnet import NodeBacnet
from support.ports import free_port
from support.routes import source_at
from support.waiting import wait_for

VALUES = {
    "analog-input:1": 21.3,
    "analog-output:1": 0.1,
    "analog-value:4194302": -1234.56,
    "large-analog-value:1": 123456789.12345679,
    "pulse-converter:1": 7.5,
    "integer-value:1": -70000,
    "positive-integer-value:1": 200,
    "accumulator:1": 4_000_000_000,
    "binary-input:1": False,
    "binary-output:1": True,
    "binary-value:1": True,
    "multi-state-input:1": 1,
    "multi-state-output:1": 2,
    "multi-state-value:1": 3,
}
FIELDS = {address.partition(":")[0].replace("-", "_"): address for address in VALUES}
MANY = {f"v{n}": f"AV:{100 + n}" for n in range(40)}
STATION = {"net": 5, "adr": [12]}


def source_for(port: int | None, fields: Mapping[str, str], options: str = "", **settings: Any) -> Any:
    address = f"bacnet://{f'127.0.0.1:{port}' if port else '*'}?{options}"
    return source_at(address, spec=StageSpec(address, ("out",), fields=tuple(fields.items()), **settings))


def poll(source: Any) -> dict[str, Any]:
    (record,) = source.sample().records
    return dict(json.loads(record.value))


@pytest.mark.parametrize("multiple", ["yes", "reject"])
def test_every_type_is_read_exactly(devices: NodeBacnet, multiple: str) -> None:
    source = source_for(devices.start(multiple=multiple), FIELDS)
    expected = {name: VALUES[address] for name, address in FIELDS.items()} | {"quality": "good"}
    assert repr(poll(source)) == repr(expected)
    assert {name: unit for name, unit in source.units.items() if unit} == {
        "analog_input": "°C",
        "analog_output": "%",
        "analog_value": "Pa",
        "large_analog_value": "kWh",
        "pulse_converter": "imperial gallons",
    }


def test_configured_units_and_scales_override_the_unit_of_an_object(devices: NodeBacnet) -> None:
    fields = {"own": "AI:1", "fahrenheit": "AI:1 * 1.8 + 32", "plain": "AI:1"}
    source = source_for(devices.start(), fields, units=(("own", "degC"),))
    assert poll(source)["fahrenheit"] == 70.34
    assert source.units == {"own": "degC", "plain": "°C"}


@pytest.mark.parametrize(
    ("address", "options", "value", "problem"),
    [
        ("AI:2", "", 95, ""),
        ("AI:2 in-alarm", "", True, ""),
        ("AI:2 fault", "", False, ""),
        ("AI:3", "", None, "`fault` (open loop)"),
        ("AI:3 fault", "", True, ""),
        ("AI:4", "", None, "`overridden`"),
        ("AI:4", "accept=overridden", 18, ""),
        ("AI:5", "accept=overridden", None, "`out-of-service`"),
        ("AI:5", "accept=overridden,out-of-service", 19, ""),
        ("AI:6", "", 20, ""),
        ("AI:6 fault", "", None, "unknown property"),
        ("AI:7", "", None, "no finite number"),
        ("AI:8", "", None, "not a number"),
        ("BI:2", "", None, "the binary value 2"),
        ("AI:99", "", None, "unknown object"),
    ],
)
def test_a_doubtful_value_is_bad_with_a_reason(
    devices: NodeBacnet, address: str, options: str, value: object, problem: str
) -> None:
    source = source_for(devices.start(), {"tested": address, "other": "AI:1"}, options)
    assert poll(source) == {"tested": value, "other": 21.3, "quality": "bad" if problem else "good"}
    assert problem in source.current_warning() and bool(problem) == bool(source.current_warning())


@pytest.mark.parametrize(
    ("settings", "options", "later_requests"),
    [
        ({}, "", {"multiple": 3}),
        ({}, "batch=50", {"multiple": 1}),
        ({}, "batch=0", {"single": 81}),
        ({"multiple": "reject"}, "", {"single": 81}),
        ({"multiple": "error"}, "", {"single": 81}),
        ({"multiple": "strict"}, "", {"multiple": 11, "single": 1}),
        ({"apdu": 206}, "", {"multiple": 6}),
        ({"apdu": 50}, "", {"multiple": 21}),
        pytest.param({"multiple": "ignore"}, "timeout=1s", {"single": 81}, marks=pytest.mark.slow),
        pytest.param({"apdu": 206, "overflow": "ignore"}, "timeout=1s", {"multiple": 11}, marks=pytest.mark.slow),
    ],
)
def test_the_limits_of_a_device_are_learned_in_the_first_poll(
    devices: NodeBacnet, settings: dict[str, Any], options: str, later_requests: dict[str, int]
) -> None:
    port = devices.start(further=40, **settings)
    source = source_for(port, {"unknown": "AV:99", **MANY}, options)
    expected = {"unknown": None, **{f"v{n}": 50 + n / 2 for n in range(40)}, "quality": "bad"}
    assert poll(source) == expected
    assert "who-is" not in {request["service"] for request in devices.requests(port)}
    assert poll(source) == expected
    assert Counter(request["service"] for request in devices.requests(port)) == later_requests


def test_an_outage_does_not_reduce_the_batch(devices: NodeBacnet) -> None:
    port = devices.start(further=40, lose=2)
    source = source_for(port, MANY, "timeout=1s")
    with pytest.raises(Unavailable, match="no response within 1s"):
        poll(source)
    assert poll(source)["quality"] == "good"
    devices.requests(port)
    poll(source)
    assert len(devices.requests(port)) == 3


def test_a_lost_request_is_repeated(devices: NodeBacnet) -> None:
    assert poll(source_for(devices.start(lose=1), {"air": "AI:1"}, "timeout=2s"))["air"] == 21.3


def test_a_device_behind_a_router_is_read(devices: NodeBacnet) -> None:
    port = devices.start(station=STATION)
    assert poll(source_for(port, {"air": "AI:1"}, "network=5&mac=12&device=1234"))["air"] == 21.3
    with pytest.raises(Unavailable, match="the router cannot deliver to network 6"):
        poll(source_for(port, {"air": "AI:1"}, "network=6&mac=12"))


@pytest.mark.parametrize(
    ("options", "message"), [("device=7", "is not device 7"), ("network=5&mac=12", "instead of routing")]
)
def test_the_values_of_another_device_are_never_stored(devices: NodeBacnet, options: str, message: str) -> None:
    with pytest.raises(Unavailable, match=message):
        poll(source_for(devices.start(), {"air": "AI:1"}, options))


def test_a_list_mixes_direct_and_routed_devices_on_one_local_port(devices: NodeBacnet) -> None:
    direct, router, local_port = devices.start(), devices.start(station=STATION), free_port()
    rows = [
        {"name": "ahu", "host": f"127.0.0.1:{direct}", "network": None, "mac": None, "floor": 1},
        {"name": "vav", "host": f"127.0.0.1:{router}", "network": "5", "mac": "12", "floor": 2},
    ]
    source = source_for(None, {"air": "AI:1"}, f"local_port={local_port}", devices=pack(rows))
    with closing(source):
        assert {record.key: json.loads(record.value) for record in source.sample().records} == {
            b"ahu": {"floor": 1, "air": 21.3, "quality": "good"},
            b"vav": {"floor": 2, "air": 21.3, "quality": "good"},
        }
    senders = {request["sender"] for port in (direct, router) for request in devices.requests(port)}
    assert senders == {f"127.0.0.1:{local_port}"}


class TestContract(DriverContract):
    driver = BacnetDriver
    fields: ClassVar = {"air": "AI:1", "fan": "BO:1", "pulses": "accumulator:1"}
    expected: ClassVar = {"air": 21.3, "fan": True, "pulses": 4_000_000_000}
    unknown_field = "AI:99"
    transport = "udp"
    written_field = "AO:1 priority=10"
    written_values = (74.5, -0.1)

    @pytest.fixture(autouse=True)
    def _use(self, devices: NodeBacnet) -> None:
        self.devices = devices

    @contextmanager
    def counterpart(self) -> Iterator[int]:
        self.port = self.devices.start()
        yield self.port

    def write_count(self) -> int:
        return len(self.devices.writes(self.port))


@pytest.mark.slow
class TestContractWithoutMultiple(TestContract):
    options: ClassVar = {"batch": "0"}


def test_the_example_stores_values_and_shows_their_units(devices: NodeBacnet) -> None:
    example = (files("headworks.connectors") / "bacnet/example.yaml").read_text()
    with site() as here:
        (path := here.folder / "example.yaml").write_text(example.replace(":47808", f":{devices.start()}"))
        here.hw("up", str(path), "-d").good()
        output = wait_for(lambda: here.hw("topic", "tail", "readings", "--raw").out)
        assert json.loads(output.splitlines()[0]) == {"supply_air": 21.3, "fan": True, "mode": 3, "quality": "good"}
        (device,) = wait_for(lambda: Client(here.home).call("GET", "/v1/devices")["devices"])
        assert {reading["field"]: reading["unit"] for reading in device["readings"]}["supply_air"] == "°C"
