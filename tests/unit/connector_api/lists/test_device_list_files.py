"""`hosts` and `tags` from spreadsheets."""

import random
from pathlib import Path
from typing import Any

import pytest

from headworks.config.planning import plan
from headworks.config.reading.diagnostics import ConfigError
from headworks.connector_api.lists.device_lists import unpack
from headworks.connector_api.registry import parse_address
from headworks.connectors.modbus.addresses import device_address
from support.config import loaded_from

HOSTS = 'from: "modbus://*:503/4", fields: {level: coil 0}, hosts: "csv:list.csv"'
REGISTERS = 'from: "modbus://plc", tags: "csv:list.csv"'
NODES = 'from: "opc.tcp://plc", tags: "csv:list.csv"'
MANY_NODES = "name,node\n" + "".join(f"tag{n},ns=2;s=Line{n // 100}.Tag{n}\n" for n in range(5000))


def stage_of(directory: Path, settings: str, content: str = "", encoding: str = "utf-8") -> Any:
    (directory / "list.csv").write_bytes(content.encode(encoding))
    text = f"version: 2\nplatform: plant\nstages:\n  poll: {{{settings}, to: readings}}\n"
    return loaded_from(directory, text).spec.units["main/poll"].stage


def addresses(stage: Any) -> dict[str, Any]:
    return {row["name"]: device_address(parse_address(stage.source), row) for row in unpack(stage.devices)}


@pytest.mark.parametrize("encoding", ["windows-1252", "utf-8-sig", "utf-16"])
def test_a_german_excel_export_is_parsed(tmp_path: Path, encoding: str) -> None:
    content = "Zähler;;;;\r\n;;;;\r\nName;IP address;Unit ID;Rated kW;Cost centre\r\n"
    content += "Kühler\xa01;192.168.100.101;2;7,5;0410\r\n007;gw:1502;;11;4711\r\n;;;;\r\n"
    if encoding != "utf-8-sig":
        with pytest.raises(ConfigError) as error:
            stage_of(tmp_path, HOSTS, content, encoding)
        assert error.value.errors[0].message == "cannot use list.csv: line 1 is not valid UTF-8"
        assert f"`?encoding={encoding}`" in error.value.errors[0].hint
    stage = stage_of(tmp_path, HOSTS.replace("list.csv", f"list.csv?encoding={encoding}"), content, encoding)
    assert addresses(stage) == {"Kühler 1": ("192.168.100.101", 503, 2), "007": ("gw", 1502, 4)}
    assert [(row["rated_kw"], row["cost_centre"]) for row in unpack(stage.devices)] == [(7.5, "0410"), (11, "4711")]


def test_hosts_can_be_listed_inline(tmp_path: Path) -> None:
    stage = stage_of(tmp_path, 'from: "modbus://*", fields: {level: coil 0}, hosts: ["a=[::1]:7/2", plc]')
    assert addresses(stage) == {"a": ("::1", 7, 2), "plc": ("plc", 502, 1)}


def test_a_register_map_is_parsed(tmp_path: Path) -> None:
    content = "Name;Table;Address;Type;Scale;Offset;Null\nt;Input;0x10;INT16;0,1;-40;0x8000\npump;coil;0;;1;0;\n"
    registers = [row["register"] for row in unpack(stage_of(tmp_path, REGISTERS, content).tags)]
    assert registers == ["input 0x10 int16 * 0.1 -40 null=0x8000", "coil 0"]


@pytest.mark.parametrize(
    ("settings", "key", "header", "cell"),
    [(HOSTS, "hosts", "host", "plc"), (NODES, "tags", "node", "i="), (REGISTERS, "tags", "table,address", "coil,")],
)
def test_a_plan_names_the_edited_rows(tmp_path: Path, settings: str, key: str, header: str, cell: str) -> None:
    specs, text = [], f"version: 2\nplatform: plant\nstages:\n  poll: {{{settings}, to: readings}}\n"
    for rows in ({"a": 1, "b": 2, "c": 3}, {"b": 2, "c": 4, "d": 5}):
        (tmp_path / "list.csv").write_text(f"name,{header}\n" + "".join(f"{n},{cell}{v}\n" for n, v in rows.items()))
        specs.append(loaded_from(tmp_path, text).spec)
    reasons = [reason for change in plan(*specs).changes for reason in change.why]
    assert reasons == [f"{key}: added 1 (d), removed 1 (a), changed 1 (c)"]


def test_thousands_of_node_ids_are_loaded(tmp_path: Path) -> None:
    assert unpack(stage_of(tmp_path, NODES, MANY_NODES).tags)[-1] == {
        "name": "tag4999",
        "node": "ns=2;s=Line49.Tag4999",
    }


ERRORS = [
    (HOSTS, "name,hall\na,1", "it has no column `host`"),
    (HOSTS, "name,host\n", "it has no rows"),
    (HOSTS, "name,host\na,x\nb,", "has no `host` (line 3 of list.csv)"),
    (HOSTS, "name,host\na,x\na,y", "the name `a` is also in line 2"),
    (HOSTS, "name,host\na,x\nb,X:503", "`a` has the same host"),
    (HOSTS, "name,host\na,192168100101", "format the column as text"),
    (HOSTS, "name,host\na,10.0.0.010", "not a valid IP address"),
    (HOSTS, "name,host,port\na,x,70000", "not a valid host and port"),
    (HOSTS, "name,host,slave\na,x,256", "`unit_id` must be an integer"),
    (HOSTS, "name,host\n<b>,x", "invalid device name"),
    (HOSTS, "name,host,Level\na,x,1", "the name of another field"),
    (HOSTS, "PK\x03\x04", "export the sheet as CSV"),
    (HOSTS.replace("list", "none"), "", "no such file"),
    (HOSTS.replace("csv:", ""), "", "write `csv:list.csv`"),
    (HOSTS.replace("*", "plc"), "", "with the host `*`"),
    ('from: "modbus://*", fields: {level: coil 0}', "", "requires `hosts`"),
    (REGISTERS, "name,table,address\na,holding,1", "a register needs a type (line 2 of list.csv)"),
    (NODES, "name,node\na,i=1\nb,Tank", "invalid node id (line 3 of list.csv)"),
    (NODES.replace("plc", "plc?subtree=i=85"), "name,node\na,i=1", "cannot be combined"),
    (NODES.replace("plc", "plc?sample=1s"), MANY_NODES, "add a column `device`"),
    (
        NODES,
        "name,node\n" + "".join(f"t{n},s={random.Random(n).randbytes(999).hex()}\n" for n in range(99)),
        "limit is",
    ),
    (NODES.replace("opc.tcp://plc", "mqtt://hub/#"), "", "requires a source that reads devices"),
]


@pytest.mark.parametrize(("settings", "content", "message"), ERRORS, ids=[case[2] for case in ERRORS])
def test_invalid_device_lists_are_rejected(tmp_path: Path, settings: str, content: str, message: str) -> None:
    with pytest.raises(ConfigError) as raised:
        stage_of(tmp_path, settings, content)
    assert message in str(raised.value.to_dict())


@pytest.mark.parametrize(
    ("last_stage", "is_suggested"),
    [
        ('from: "modbus://e:503/2?name=e", fields: {level: coil 0}, to: other', True),
        ('from: "modbus://e", fields: {level: coil 1}, to: readings', False),
        ('from: "modbus://e?every=5s", fields: {level: coil 0}, to: readings', False),
        ('from: "modbus://*", hosts: [e], fields: {level: coil 0}, to: readings', False),
    ],
)
def test_five_similar_stages_get_the_advice_to_use_a_list(tmp_path: Path, last_stage: str, is_suggested: bool) -> None:
    stages = [f'  {name}: {{from: "modbus://{name}", fields: {{level: coil 0}}, to: readings}}\n' for name in "abcd"]
    loaded = loaded_from(tmp_path, f"version: 2\nplatform: plant\nstages:\n{''.join(stages)}  e: {{{last_stage}}}\n")
    messages = [warning.message for warning in loaded.warnings]
    assert messages == ["5 stages read the same fields from different devices, such as `b`"] * is_suggested


def test_the_advice_to_use_a_list_keeps_the_options(tmp_path: Path) -> None:
    stage = '  X: {from: "modbus://X?every=5s", fields: {level: coil 0}, to: readings}\n'
    stages = "".join(stage.replace("X", name) for name in "abcde")
    (warning,) = loaded_from(tmp_path, f"version: 2\nplatform: plant\nstages:\n{stages}").warnings
    assert warning.hint.endswith("; keep `every=` in its address")
