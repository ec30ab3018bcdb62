"""The exports of engineering tools, and columns that may select a device, a scope, an offset or a scale."""

import random
import re
from contextlib import suppress
from pathlib import Path

import pytest

from headworks.config.reading.diagnostics import ConfigError
from headworks.connector_api.lists.device_lists import unpack
from headworks.connector_api.lists.findings import Findings
from headworks.connector_api.lists.reading import read_list
from headworks.connector_api.polling import lists as generic
from headworks.connector_api.registry import SOURCES
from headworks.connectors.logix import l5x
from headworks.foundation.text_encoding import Undecodable
from headworks.model.stage.specs import Address
from headworks.operations.first_chart.tag_lists import given_list
from support.config import loaded_from

S7, LOGIX, BACNET = "s7://plc", "logix://plc", "bacnet://ahu"
MODBUS, OPCUA = "modbus://plc?order=ABCD", "opc.tcp://plc"
EDE = """\
# Engineering-Data-Exchange;;;;;;;
PROJECT_NAME;School;;;;;;
#mandatory;mandatory;mandatory;mandatory;mandatory;optional;optional;optional
# keyname;device obj.-instance;object-name;object-type;object-instance;description;hi-limit;unit-code
A'Dev;101;Plant A;8;101;Controller;;
A'TSu;101;Supply air;0;1;Temperature;30;62
A'Fan;101;Fan;4;1
B'TSu;102;Supply air;0;7;Temperature;30;62
B'Mode;102;Mode;19;2;;;
"""
NIAGARA = """\
Path,Name,Type,Out,Object ID,Property ID,Index,Data Type,Conversion
/Drivers/Net/AHU1/points/Air,Air,Numeric Point,21.0 °C {ok},analogInput:1,Present Value,-1,REAL,Default
/Drivers/Net/AHU1/points/Fan,Fan,Boolean Writable,On {ok},binaryOutput:2,Present Value,-1,ENUMERATED,Default
/Drivers/Net/AHU1/points/Max,Max,Numeric Point,30.0 °C {ok},analogInput:1,High Limit,-1,REAL,Default
"""
WINCC = """\
Name,Connection,DataType,Length,Coding,Access Method,Address,Linear scaling,End value PLC,Start value PLC,\
End value HMI,Start value HMI
Tank.Level,PLC_1,Int,2,Binary,Absolute access,%DB1.DBW8,True,1000,200,100,0
Tank Level,PLC_1,Real,4,IEEE754,Absolute access,%DB1.DBD4,False,10,0,100,0
Batch,PLC_1,String,20,Binary,Absolute access,%DB1.DBX10.0,False,10,0,100,0
Clock,PLC_1,Int,2,BCD,Absolute access,%MW2,False,10,0,100,0
Screen,<No Value>,Int,2,Binary,<No Value>,<No Value>,False,10,0,100,0
Speed,PLC_1,Int,2,Binary,Symbolic access,<No Value>,False,10,0,100,0
"""
FLEXIBLE = (
    "# WinCC flexible 2008\n#Column A: tag name\n\nLevel\tPLC\tDB 4 DBW 2\tInt\t\t1\t2\t1 s\t\t\t\t\t1\t10\t0\t5\t0\n"
)
STUDIO = """\
remark,"CSV-Import-Export"
0.3
TYPE,SCOPE,NAME,DESCRIPTION,DATATYPE,SPECIFIER,ATTRIBUTES
TAG,,Level,"Tank, north","REAL","","(RADIX := Float, ExternalAccess := Read/Write)"
COMMENT,,Level,"A note",,"Level.1"
TAG,,Secret,"","DINT","","(ExternalAccess := None)"
TAG,,Pump,"","Motor","","(ExternalAccess := Read Only)"
ALIAS,,Start,"","","Local:1:I.Data.3","(RADIX := Decimal)"
TYPE,SCOPE,NAME,DESCRIPTION,DATATYPE,SPECIFIER,ATTRIBUTES
TAG,Main,Level,"","INT[2]","","(RADIX := Decimal)"
ALIAS,Main,First,"","","Level[0]","(RADIX := Decimal)"
TAG,Valve:AOI,Open,"","BOOL","","(RADIX := Decimal)"
TYPE,SCOPE,ROUTINE,COMMENT,OWNING_ELEMENT,LOCATION
RCOMMENT,Main,Logic,"Starts the pump","OTE(Run)","0"
"""
L5X = """\
<?xml version="1.0" encoding="UTF-8"?>
<RSLogix5000Content><Controller Name="Plant"><DataTypes>
<DataType Name="Motor"><Members><Member Name="ZZZZZZZZZZMotor0" DataType="SINT" Dimension="0" Hidden="true"/>
<Member Name="Run" DataType="BIT" Dimension="0"/><Member Name="Amps" DataType="REAL" Dimension="2"/>
<Member Name="Key" DataType="DINT" Dimension="0" ExternalAccess="None"/></Members></DataType>
<DataType Name="Text20" Family="StringFamily"><Members><Member Name="LEN" DataType="DINT"/></Members></DataType>
</DataTypes><AddOnInstructionDefinitions><AddOnInstructionDefinition Name="Valve"><Parameters>
<Parameter Name="Open" DataType="BOOL" Usage="Output"/><Parameter Name="Drive" DataType="Motor" Usage="InOut"/>
</Parameters></AddOnInstructionDefinition></AddOnInstructionDefinitions><Tags>
<Tag Name="Pump" DataType="Motor"/><Tag Name="Inlet" DataType="Valve"/>
<Tag Name="Label" DataType="Text20"/>
</Tags><Programs><Program Name="Main"><Tags>
<Tag Name="Grid" DataType="DINT" Dimensions="1 2"/><Tag Name="Load" TagType="Alias" AliasFor="Pump.Amps[1]"/>
</Tags></Program></Programs></Controller></RSLogix5000Content>
"""
KEPWARE = "Tag Name,Address,Data Type,Respect Data Type,Scaling,Raw Low,Raw High,Scaled Low,Scaled High\n"
BLOCK = "Name,Data type,Offset,Start value\nStatic,,,\nRun,Bool,0.1,\nHeat,Real,4.0,0\nTotal,LReal,8.0,\nS,Struct,16.0,"


def load(directory: Path, source: str, content: str, options: str = "") -> tuple[dict[str, str], str]:
    """The definition of each field, and the text of the warnings."""
    (directory / "list").write_text(content, encoding="utf-8")
    kind = "l5x" if "<RSLogix5000Content" in content else "csv"
    stage = f'from: "{source}", tags: "{kind}:list?{options}", to: out'
    loaded = loaded_from(directory, f"version: 2\nplatform: p\nstages:\n  s: {{{stage}}}\n")
    rows = unpack(loaded.spec.units["main/s"].stage.tags)
    fields = {row["name"]: row.get("address") or row.get("register") or row["node"] for row in rows}
    return fields, "\n".join(f"{item.message}; {item.hint}" for item in loaded.warnings)


def errors(directory: Path, source: str, content: str, options: str = "") -> str:
    with pytest.raises(ConfigError) as raised:
        load(directory, source, content, options)
    return "\n".join(f"{error.message}; {error.hint}" for error in raised.value.errors)


EXPORTS = {
    "ede": (f"{BACNET}?device=101", EDE, "", {"supply_air": "1 analog-input", "Fan": "1 binary-output"}, [5]),
    "ede, only": (BACNET, EDE, "only=keyname:b*", {"supply_air": "7 analog-input", "Mode": "2 multi-state-value"}, []),
    "niagara": (BACNET, NIAGARA, "", {"Air": "analogInput:1", "Fan": "binaryOutput:2"}, [4]),
    "type twice": (BACNET, "Object Name,Object Type,Object ID\nAir,Analog Input,AI:1", "", {"Air": "AI:1"}, []),
    "flag": (BACNET, "name,address,type\nhot,AI:1,in-alarm", "", {"hot": "AI:1 in-alarm"}, []),
    "building": (BACNET, "name,address,Property\nair,AI:1,North campus", "", {"air": "AI:1"}, []),
    "wincc": (
        S7,
        WINCC,
        "",
        {
            "tank_level_db1_dbw8": "%DB1.DBW8 Int * 0.125 -25",
            "tank_level_db1_dbd4": "%DB1.DBD4 Real",
            "Batch": "%DB1.DBX10.0 String[20]",
        },
        [5, 6, 7],
    ),
    "flexible": (S7, FLEXIBLE, "", {"Level": "DB4.DBW 2 Int * 0.5"}, []),
    "block": (S7, BLOCK, "db=5", {"Run": "DB5.DBX0.1 Bool", "Heat": "DB5.DBD4 Real", "Total": "DB5.DBX8.0 LReal"}, [6]),
    "kepware, s7": (
        S7,
        KEPWARE + 'a,"DB1,REAL4",Float,1,,,,,\nb,DB1.DBW8,Short,1,Linear,0,10,0,1\nc,M1.2,Boolean,1,,,,,\n'
        'd,"DB1,C3",Char,1,,,,,\ne,"DB1,STRING20.8",String,1,,,,,\nf,"DB1,W0.3",Boolean,1,,,,,',
        "",
        {
            "a": "DB1.DBD4 REAL",
            "b": "DB1.DBW8 INT * 0.1",
            "c": "M1.2 BOOL",
            "d": "DB1.DBB3 SINT",
            "e": "DB1.DBX20.0 STRING[8]",
        },
        [7],
    ),
    "kepware, logix": (
        LOGIX,
        KEPWARE + "a,Flow,Float,1,,,,,\nb,Count,Word,1,,,,,\nc,Lot.DATA/82,String,1,,,,,\nd,T{4},Long Array,1,,,,,",
        "",
        {"a": "Flow REAL", "b": "Count", "c": "Lot String"},
        [5],
    ),
    "kepware, dots and arrays": (
        S7,
        KEPWARE + 'a,DB2.X4.01,Boolean,1,,,,,\nb,DB2.W6,Word,1,,,,,\nc,"DB5,X18[8]",Boolean Array,1,,,,,\n'
        "d,DB2.W8,String,1,,,,,\ne,DB2.D12,DWord,1,Square Root,0,1,0,1",
        "",
        {"a": "DB2.DBX4.1 BOOL", "b": "DB2.DBW6 Word"},
        [4, 5, 6],
    ),
    "stray quotes": (
        S7,
        'name,description,address\n"a","is "0"",M0.0\nb,"pipe 5"",M0.1\nc,"two\nlines",M0.2\nd,"x, "y" z","M0.3"',
        "",
        {"a": "M0.0", "b": "M0.1", "c": "M0.2", "d": "M0.3"},
        [],
    ),
    "spare": (S7, "Name,Data Type,Logical Address\nRun,Bool,%Q0.0\nSpare,Bool,%Q0.1", "", {"Run": "%Q0.0 Bool"}, [3]),
    "escapes": (BACNET, "Name,Type,Object ID\nFan$20Cmd,Boolean Point,BO:1", "", {"fan_cmd": "BO:1"}, []),
    "types": (S7, "name,address,type\nt,MW0,Temp", "types=temp:int*0.1", {"t": "MW0 int * 0.1"}, []),
    "studio": (
        LOGIX,
        STUDIO,
        "",
        {
            "Level": "Level REAL",
            "Start": "Start BOOL",
            "program_main_level_0": "Program:Main.Level[0] INT",
            "program_main_level_1": "Program:Main.Level[1] INT",
            "program_main_first": "Program:Main.First INT",
        },
        [6, 7],
    ),
    "l5x": (
        LOGIX,
        L5X,
        "",
        {
            "pump_run": "Pump.Run BOOL",
            "pump_amps_0": "Pump.Amps[0] REAL",
            "pump_amps_1": "Pump.Amps[1] REAL",
            "inlet_open": "Inlet.Open BOOL",
            "program_main_grid_0_0": "Program:Main.Grid[0,0] DINT",
            "program_main_grid_0_1": "Program:Main.Grid[0,1] DINT",
            "program_main_load": "Program:Main.Load REAL",
        },
        [11],
    ),
    "l5x, only": (LOGIX, L5X, "only=scope:,name:In*", {"inlet_open": "Inlet.Open BOOL"}, []),
    "own host": (S7, "name,address,PLC,Host\na,M0.0,A,other\na,M0.1,B,PLC", "", {"a": "M0.1"}, []),
    "calibration": (S7, "name,address,type,offset\na,MD4,REAL,0.5", "", {"a": "MD4 REAL +0.5"}, []),
    "bit in address": (S7, "name,address,Bit\na,M0.3,3", "", {"a": "M0.3"}, []),
    "controller scope": (LOGIX, "name,address,Scope\na,Level,Controller", "", {"a": "Level"}, []),
}


@pytest.mark.parametrize("case", EXPORTS)
def test_an_export_is_read_and_its_skipped_rows_are_reported(tmp_path: Path, case: str) -> None:
    source, content, options, expected, skipped = EXPORTS[case]
    fields, warnings = load(tmp_path, source, content, options)
    assert fields == expected
    assert sorted(map(int, re.findall(r"skipped.*\(line (\d+)", warnings))) == skipped
    assert len(warnings.splitlines()) == len(skipped)


TIA_OFFSETS = "Name,Data type,Offset,Address\nHeat,Real,4.0,DB1.DBD4\nRun,Bool,8.1,DB1.DBX8.1\n"
REFUSALS = {
    "offsets": (S7, TIA_OFFSETS, "repeat the addresses", ["DB1.DBD4 Real", "DB1.DBX8.1 Bool"]),
    "offsets of registers": (
        MODBUS,
        "Name,Register,Type,Offset\na,400101,U16,100.0\nb,400102,U16,101.0\nc,400103,U16,102.0",
        "repeat the addresses",
        ["holding 100 uint16", "holding 101 uint16", "holding 102 uint16"],
    ),
    "instances": ("bacnet://ahu?device=7", EDE, "several devices: 101, 102", ["1 analog-input", "1 binary-output"]),
    "variable": (
        "bacnet://ahu?device=${label:id}",
        EDE.replace(";101;", ";1;"),
        "1, 102",
        ["1 analog-input", "1 binary-output"],
    ),
    "paths": (BACNET, NIAGARA.replace("AHU1/points/Fan", "AHU2/points/Fan"), "several devices", ["analogInput:1"]),
    "connections": (S7, "Name,Address,Connection\na,M0.0,Main PLC\nb,M0.1,Cooler", "several devices", ["M0.0"]),
    "one address twice": (LOGIX, "name,address,Station\na,Level,A\nb,Level,B", "several devices", ["Level"]),
    "hosts": (MODBUS, "name,table,address,IP\na,coil,0,10.0.0.1\nb,coil,1,10.0.0.2", "several devices", ["coil 0"]),
    "servers": (OPCUA, "name,node,Server\na,ns=2;i=1,A\nb,ns=2;i=2,B", "several devices", ["ns=2;i=1"]),
    "scope": (LOGIX, "name,address,Scope\na,Level,Main\nb,Flow,", "the program", ["Program:Main.Level", "Flow"]),
    "numbered devices": (BACNET, "name,address,device\na,AI:1,11\nb,AI:2,12", "several devices", ["AI:1"]),
    "one object twice": (BACNET, "name,address,device\na,AI:1,AHU-1\nb,AI:1,AHU-2", "several devices", ["AI:1"]),
    "programs": (LOGIX, "name,address,program\na,T,A\nb,T,B", "the program", ["Program:A.T", "Program:B.T"]),
    "bit": (LOGIX, "name,address,Bit\na,Status,3", "may select a bit", ["Status"]),
    "slope": (S7, "name,address,type,Slope\na,MW0,INT,0.5", "may hold `scale`", ["MW0 INT * 0.5"]),
}


@pytest.mark.parametrize("case", REFUSALS)
def test_a_doubtful_column_is_refused_and_the_first_remedy_works(tmp_path: Path, case: str) -> None:
    source, content, message, expected = REFUSALS[case]
    text = errors(tmp_path, source, content)
    assert message in text
    remedy = re.findall("`((?:only|map)=[^`]+)`", text)[0]
    assert list(load(tmp_path, source, content, remedy)[0].values()) == expected


@pytest.mark.parametrize(
    ("source", "content", "options", "message"),
    [
        (BACNET, EDE, "", "add `device=101` to `from`"),
        (BACNET, EDE, "only=keyname:C*", "no row has `C*`"),
        (BACNET, EDE, "only=keyname", "`only` takes"),
        (f"{BACNET}?device=1", "name,address,Device\na,AI:1,1\nb,AI:2,\nc,AI:1,2", "", "the row has no `device`"),
        (BACNET, NIAGARA.replace("REAL,Default", "REAL,Linear *0.1+0"), "", "`conversion` may affect the values"),
        (BACNET, "Object Name,Object Type,Object ID\nAir,Binary Input,AI:1", "", "invalid BACnet object"),
        (BACNET, "name,address,type\nair,1,0", "", "invalid BACnet object"),
        (S7, WINCC, "only=name:Speed", "set their access mode to absolute"),
        (S7, WINCC.replace("True", "Vrai"), "", "neither True nor False"),
        (S7, 'name,description,address\na,"open,"M0.0",M0.1', "", "line 2 is not valid CSV"),
        (S7, "name,address\na,M0.0", "part=2/2", "without `part`"),
        (S7, "name,address\na,M0.0", "part=0", "`part` is not valid"),
        (MODBUS, "name,table,address,type\na,holding,0,BCD", "", "BCD is not supported"),
        (S7, BLOCK, "", "as in `db=1`"),
        (S7, "name,address,type,MinRaw,MaxRaw\na,MW0,INT,0,27648", "", "may hold `raw_high`"),
        (S7, "name,address,type,Raw max,EU high\na,MW0,INT,27648,100", "", "may hold a scaled range"),
        (OPCUA, "name,node,Namespace\na,i=7,2", "", "the node's namespace"),
        (S7, '\ufeffDATA_BLOCK "Tank"\n   STRUCT\n', "", "the source of an S7 data block"),
        (S7, '"Start  ","E   0.0 ","BOOL  ","Panel "', "", "add `columns=name,address,type,description`"),
        (LOGIX, "(****\n  Import-Export\n****)\nIE_VER := 2.20;\n", "", "it is an L5K export"),
        (S7, L5X, "", "a source `logix://HOST`"),
        (LOGIX, L5X[:-30], "", "not a valid L5X file"),
        (LOGIX, L5X.replace("<RSL", '<!DOCTYPE a [<!ENTITY b "c">]><RSL', 1), "", "could declare entities"),
        (LOGIX, "<RSLogix5000Content>" + "<a>" * l5x.DEPTH_MAX, "", "levels"),
    ],
)
def test_a_refusal_names_its_cause(tmp_path: Path, source: str, content: str, options: str, message: str) -> None:
    assert message in errors(tmp_path, source, content, options)


@pytest.mark.parametrize(
    ("source", "content", "options", "message"),
    [
        (S7, "name,address,Device\na,M0.0,Pump\nb,M0.1,Valve", "", "all of them are read from the same device"),
        (f"{BACNET}?device=1", "name,address,Device instance\na,AI:1,2", "", "for the device 2, but the stage reads 1"),
        (S7, "name,address,PLC\na,M0.0,A\nb,M0.1,\nc,M0.2,B", "only=plc:A", "omits the rows with an empty `plc`"),
        (OPCUA, "name,node,Scale\na,ns=2;i=1,0.1", "", "is not applied to the values"),
        (LOGIX, STUDIO.replace("ExternalAccess := None", "Usage := InOut"), "", "they are InOut parameters"),
        (BACNET, "Object Name,Object ID,Description\nZN-T,AI:1,zone", "", "add `map=object_name:name`"),
        (LOGIX, STUDIO.replace("ALIAS", "ALAIS"), "", "neither TAG nor ALIAS"),
        (LOGIX, STUDIO.replace("INT[2]", "INT[11]"), "", "only the first 10 elements"),
    ],
)
def test_a_harmless_reading_gets_a_warning(
    tmp_path: Path, source: str, content: str, options: str, message: str
) -> None:
    assert message in load(tmp_path, source, content, options)[1]


def test_unsupported_modbus_rows_of_kepware_are_skipped(tmp_path: Path) -> None:
    rows = ["a,40001,Short", "b,40010.10H,String", "c,40030,BCD", "d,40040[4],Word Array"]
    content = KEPWARE + "".join(f"{row},1,,,,,\n" for row in rows)
    assert load(tmp_path, MODBUS, content)[0] == {"a": "holding 0 int16"}
    assert load(tmp_path, MODBUS, content, "types=bcd:uint16")[0]["c"] == "holding 29 uint16"


def test_the_list_of_a_plugin_is_checked_too() -> None:
    findings = Findings("list")
    read_list(b"name,address,PLC\na,1,A\nb,2,B", Address("csv", "list", "", {}), generic.TAGS, findings)
    assert "several devices" in findings.grouped()[0].message


def test_parts_divide_even_one_large_structure(tmp_path: Path) -> None:
    members = "".join(f'<Member Name="M{number}" DataType="DINT" Dimension="10"/>' for number in range(110))
    content = L5X.replace("<Members>", f"<Members>{members}", 1)
    remedies = re.findall("`(part=[^`]+)`", errors(tmp_path, LOGIX, content))
    first, second = (load(tmp_path, LOGIX, content, remedy)[0] for remedy in remedies)
    assert (len(first), len(second), len(first | second)) == (800, 307, 1107)
    assert second["pump_m109_9"] == "Pump.M109[9] DINT"
    assert "`part=2/2`" in errors(tmp_path, LOGIX, content, "part=1/1")


LABELS = {
    "device": (BACNET, "name,address,device\nt,AI:1,AHU-1\nf,BO:1,Fan-2", ["AI:1", "BO:1"]),
    "device_name": (BACNET, "Name,Object ID,Device name\nt,AI:1,AHU-1\nf,BO:1,Fan-2", ["AI:1", "BO:1"]),
    "network": (BACNET, "name,address,network\nt,AI:1,Heating\nf,BO:1,Cooling", ["AI:1", "BO:1"]),
    "program": (LOGIX, "name,address,program\nx,Level,Mixing\ny,Flow,Filling", ["Level", "Flow"]),
    "scope": (LOGIX, "name,address,scope\nx,Gas,Scope 1\ny,Power,Scope 2", ["Gas", "Power"]),
    "controller": (S7, "name,address,controller\na,M0.0,TIC-1\nb,M0.1,FIC-2", ["M0.0", "M0.1"]),
    "device_id": (S7, "name,address,device_id\na,M0.0,1\nb,M0.1,2", ["M0.0", "M0.1"]),
}


@pytest.mark.parametrize("title", LABELS)
def test_a_column_of_labels_keeps_all_rows_and_gets_a_warning(tmp_path: Path, title: str) -> None:
    source, content, expected = LABELS[title]
    fields, warnings = load(tmp_path, source, content)
    assert list(fields.values()) == expected
    assert f"the column `{title}`" in warnings
    assert load(tmp_path, source, content, f"map={title}:other") == (fields, "")


@pytest.mark.parametrize("title", ["Storage", "Size", "Size of variable"])
def test_a_default_type_never_overrides_a_column_of_types(tmp_path: Path, title: str) -> None:
    content = f"Title,Register,{title}\nair,0,s16\nmode,1,u8"
    options = "table=holding&types=:uint16"
    for _ in range(1 if "variable" in title else 2):
        options += "&" + re.findall("`((?:types|map)=[^`]+)`", errors(tmp_path, MODBUS, content, options))[0]
    assert load(tmp_path, MODBUS, content, options)[0] == {"air": "holding 0 int16", "mode": "holding 1 uint16"}


def test_long_names_stay_distinct(tmp_path: Path) -> None:
    content = STUDIO + f"TAG,{'P' * 40},{'T' * 40},,TIMER,,\n"
    assert len(load(tmp_path, LOGIX, content, "only=name:TT*")[0]) == 5


def test_a_structure_that_contains_itself_is_bounded(tmp_path: Path) -> None:
    assert "more than 100,000 members" in errors(tmp_path, LOGIX, L5X.replace('"REAL"', '"Motor"'))


def test_init_recognizes_an_l5x_file(tmp_path: Path) -> None:
    (tmp_path / "Plant.L5X").write_text(L5X)
    assert given_list(f"{tmp_path}/Plant.L5X?only=scope:Main", tmp_path).address == "l5x:Plant.L5X?only=scope:Main"


@pytest.mark.parametrize("case", EXPORTS)
def test_a_damaged_export_causes_no_exception(case: str) -> None:
    source, content, options, _, _ = EXPORTS[case]
    tags = SOURCES[source.partition(":")[0]].tags
    assert tags
    address = Address("csv", "list", "", dict([options.split("=")] if options else []))
    generator = random.Random(case)
    pieces = re.findall(r"\w+|\W", content)
    noise = [*pieces, "", "\n", '"', "[", "-1", "²", "9" * 5000, "\0", "<No Value>", "1e999"]
    for _ in range(60):
        damaged = list(pieces)
        for _ in range(generator.randint(1, 4)):
            damaged[generator.randrange(len(damaged))] = generator.choice(noise)
        findings = Findings("list")
        with suppress(Undecodable):
            rows = read_list("".join(damaged).encode(), address, tags, findings)
            assert rows or findings.has_errors
            assert all(tags.translate(row)["name"] for row in rows.values())
