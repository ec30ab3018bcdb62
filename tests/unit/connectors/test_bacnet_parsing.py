"""BACnet addresses, lists and datagrams, without a device."""

import random
from pathlib import Path

import pytest

from headworks.config.reading.diagnostics import ConfigError
from headworks.connector_api.lists.device_lists import unpack
from headworks.connectors.bacnet.objects import ObjectId, parse_point
from headworks.connectors.bacnet.runtime.messages import Property, Reference, Response, decode, unit_text
from headworks.connectors.bacnet.runtime.source import ReportedUnits
from headworks.model.stage.specs import StageSpec
from support.config import loaded_from

# ReadPropertyMultiple for analog input 16: the value 72.3, and the flag `fault`
RESPONSE = bytes.fromhex("810a0020 0100 30f10e 0c00000010 1e 2955 4e444290999a4f 296f 4e8204404f 1f")


def load(directory: Path, stage: str, **lists: str) -> StageSpec:
    for name, text in lists.items():
        (directory / f"{name}.csv").write_text(text)
    loaded = loaded_from(directory, f"version: 2\nplatform: site\nstages:\n  ahu: {{to: readings, {stage}}}")
    (unit,) = loaded.spec.units.values()
    assert unit.stage
    return unit.stage


def errors(directory: Path, stage: str, **lists: str) -> str:
    with pytest.raises(ConfigError) as raised:
        load(directory, stage, **lists)
    return raised.value.render()


@pytest.mark.parametrize("text", ["analog-input:7", "AI7", "ai-7", "analogInput,7", "Analog Input 7", "7 ANALOG_INPUT"])
def test_the_usual_notations_mean_the_same_object(text: str) -> None:
    assert str(parse_point(text).address) == "analog-input:7"


@pytest.mark.parametrize(
    ("address", "field", "message"),
    [
        ("ahu", "AI:4194303", "out of range"),
        ("ahu", "schedule:1", "not a supported object type"),
        ("ahu", "0:1", "invalid BACnet object"),
        ("ahu", "BI:1 * 2", "only numbers can be scaled"),
        ("ahu/1234", "AI:1", "invalid"),
        ("[::1]", "AI:1", "IPv4"),
        ("ahu?network=5", "AI:1", "needs both"),
        ("ahu?mac=5", "AI:1", "needs both"),
        ("ahu?network=5&mac=255", "AI:1", "broadcast"),
        ("ahu?network=65535&mac=1", "AI:1", "invalid `network`"),
        ("ahu?accept=all", "AI:1", "invalid `accept`"),
    ],
)
def test_errors_are_found_without_a_device(tmp_path: Path, address: str, field: str, message: str) -> None:
    assert message in errors(tmp_path, f"from: 'bacnet://{address}', fields: {{air: '{field}'}}")


def test_lists_keep_their_own_titles(tmp_path: Path) -> None:
    hosts = "Name,IP,Network number,MAC address,Floor\nahu,10.0.0.7,,,1\nvav-1,10.0.0.8,5,0,1\nvav-2,10.0.0.8,5,12,2\n"
    tags = "Object name,Object type,Instance,Units\nZone Temp,Analog Input,0,K\nFan,BO,3,\n"
    stage = load(tmp_path, "from: 'bacnet://*', hosts: 'csv:hosts.csv', tags: 'csv:tags.csv'", hosts=hosts, tags=tags)
    assert [row["mac"] or None for row in unpack(stage.devices)] == [None, "0", "12"]
    points = {row["name"]: str(parse_point(row["address"]).address) for row in unpack(stage.tags)}
    assert points == {"zone_temp": "analog-input:0", "Fan": "binary-output:3"}


@pytest.mark.parametrize(("rows", "message"), [("a,r,5,12\nb,r,5,0x0c", "same host"), ("a,r,,12", "needs both")])
def test_a_list_must_locate_each_device(tmp_path: Path, rows: str, message: str) -> None:
    stage = "from: 'bacnet://*', hosts: 'csv:hosts.csv', fields: {air: AI1}"
    assert message in errors(tmp_path, stage, hosts=f"name,host,network,mac\n{rows}\n")


def test_devices_that_disagree_keep_their_own_units() -> None:
    units = {"c.air": "K"}
    reported = ReportedUnits(units, ["air", "fan"])
    for device, unit in {"a": "°C", "b": "°F", "c": "°C", "d": ""}.items():
        reported.update(device, {"air": unit, "fan": "%"})
    assert units == {"a.air": "°C", "b.air": "°F", "c.air": "K", "d.air": "", "fan": "%"}


def test_units_keep_the_names_of_earlier_releases() -> None:
    assert [unit_text(number) for number in (234, 190, 181)] == ["pH", "micro siemens", "degrees kelvin per hour"]


def test_a_damaged_datagram_raises_nothing() -> None:
    sensor = ObjectId(0, 16)
    contents = {Reference(sensor, Property.PRESENT_VALUE): 72.3, Reference(sensor, Property.STATUS_FLAGS): {"fault"}}
    assert decode(RESPONSE) == Response(0xF1, None, contents)
    chance = random.Random(0)
    for _ in range(5000):
        damaged = bytearray(RESPONSE[: chance.randint(5, 2 * len(RESPONSE))])
        damaged[3] = len(damaged)
        for _ in range(chance.randint(1, 3)):
            damaged[chance.randrange(len(damaged))] = chance.randrange(256)
        decode(bytes(damaged))
