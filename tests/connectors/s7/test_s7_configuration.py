"""The addresses, options and lists of S7 sources."""

import re

import pytest

from headworks.config.reading.diagnostics import ConfigError
from headworks.connector_api.lists.device_lists import unpack
from headworks.connectors.s7.variables import parse_point
from support.config import loaded_from
from support.workbooks import sheet_xml, workbook

EXPORT = """\
Name,Path,Data Type,Logical Address,Comment,Hmi Visible,Hmi Accessible,Hmi Writeable,Typeobject ID,Version ID
Start button,Default tag table,Bool,%I0.0,Panel 1,True,True,True,,
Füllstand,Tanks,Int,%EW64,,True,True,True,,
Total_m3,Tanks,LReal,%M16.0,,True,True,True,,
Delay,Tanks,Timer,%T1,,True,True,True,,
Drive,Tanks,Telegram1,%I256.0,,True,True,True,,
"""


def load(directory, stage):
    loaded = loaded_from(directory, f"version: 2\nplatform: p\nstages:\n  s: {{{stage}, to: out}}\n")
    return loaded.spec.units["main/s"].stage, [warning.message for warning in loaded.warnings]


def errors(directory, stage):
    with pytest.raises(ConfigError) as raised:
        load(directory, stage)
    return "\n".join(f"{error.message}; {error.hint}" for error in raised.value.errors)


@pytest.mark.parametrize(
    ("text", "normalised"),
    [
        ("db1.dbd4 real", "%DB1.DBD4 REAL"),
        ("A      4.7", "%Q4.7 BOOL"),
        ("%MX1.2", "%M1.2 BOOL"),
        ("P#DB2.DBX8.0 String [20]", "%DB2.DBX8.0 STRING[20]"),
        ("MB8 LReal", "%M8.0 LREAL"),
    ],
)
def test_notations_are_normalised(text, normalised):
    assert str(parse_point(text).address) == normalised
    assert parse_point(normalised) == parse_point(text)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("%MD4", "the type is missing; add one of REAL, DINT, UDINT, DWORD, TIME after"),
        ("%MW4", "add one of INT, UINT, WORD, WCHAR after"),
        ("%MW4 REAL", "write `%MD4 REAL`"),
        ("%MD4 INT", "write `%MW4 INT`"),
        ("%MD4 LREAL", "write `%M4.0 LREAL`"),
        ("%MB4 BOOL", "does not fit"),
        ("%M4.0 INT", "does not fit"),
        ("%M4.1 STRING", "does not fit"),
        ("%M4", "write a bit as"),
        ("%M4.8", "write a bit as"),
        ("%MW4.1 BOOL", "write a bit as"),
        ("%DB0.DBW0 INT", "out of range"),
        ("%MW65536 INT", "out of range"),
        ("%MB0 STRING[255]", "1 to 254"),
        ("%IW64:P INT", "periphery"),
        ('"Tank".level', "write an absolute one"),
    ],
)
def test_an_ambiguous_or_invalid_address_is_refused(text, message):
    with pytest.raises(ValueError, match=re.escape(message)):
        parse_point(text)


@pytest.mark.parametrize(
    ("stage", "message"),
    [
        ('from: "s7://plc?slot=32", fields: {a: M0.0}', "invalid `slot`: use an integer from 0 to 31"),
        ('from: "s7://plc?encoding=hex", fields: {a: M0.0}', "invalid `encoding`"),
        ('from: "s7://plc/0/2", fields: {a: M0.0}', "write s7://HOST?OPTIONS"),
        ('from: "s7://plc", fields: {a: M0.0 * 2}', "only numbers can be scaled"),
        ('from: "s7://plc"', "needs 1 to 1000 `fields`"),
    ],
)
def test_an_invalid_stage_is_refused(tmp_path, stage, message):
    assert message in errors(tmp_path, stage)


@pytest.mark.parametrize("kind", ["csv", "xlsx"])
def test_a_tag_table_of_tia_portal_is_loaded(tmp_path, kind):
    constants = sheet_xml("Name,Path,Data Type,Value,Comment\nLimit,Tanks,Int,5,")
    sheets = workbook(**{"Constants": constants, "PLC Tags": sheet_xml(EXPORT)})
    (tmp_path / "tags").write_bytes(EXPORT.encode() if kind == "csv" else sheets)
    stage, warnings = load(tmp_path, f'from: "s7://plc", tags: "{kind}:tags"')
    tags = {row["name"]: row["address"] for row in unpack(stage.tags)}
    assert tags == {"start_button": "%I0.0 Bool", "fuellstand": "%EW64 Int", "Total_m3": "%M16.0 LReal"}
    assert sorted(warning.partition(" (")[0] for warning in warnings) == [
        "tags are skipped because the type TELEGRAM1 is not supported",
        "tags are skipped because timers and counters cannot be read",
    ]


def test_an_unknown_type_in_a_handwritten_list_is_an_error(tmp_path):
    (tmp_path / "tags.csv").write_text("name,address,type\na,MW0,INT\nb,MD4,RAEL\n")
    assert "RAEL is not supported" in errors(tmp_path, 'from: "s7://plc", tags: "csv:tags.csv"')


@pytest.mark.parametrize(
    ("hosts", "message"),
    [
        ("name,host,slot\na,plc,2\nb,plc,02", "`a` has the same host, port, rack, slot"),
        ("name,host,slot\na,plc,2\nb,plc,", "device `b` has no valid `slot`"),
        ("name,host,slot\na,plc,two", "invalid `slot`"),
        ("name,host,CPU slot\na,plc,2", "the column `cpu_slot` of `hosts` may hold the option"),
    ],
)
def test_no_device_of_a_list_gets_a_doubtful_slot(tmp_path, hosts, message):
    (tmp_path / "hosts.csv").write_text(hosts)
    assert message in errors(tmp_path, 'from: "s7://*", hosts: "csv:hosts.csv", fields: {a: M0.0}')
