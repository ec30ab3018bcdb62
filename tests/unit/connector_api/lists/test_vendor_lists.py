"""Lists with vendors' titles and notations, in CSV and XLSX."""

import random
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from headworks.config.reading.diagnostics import ConfigError
from headworks.connector_api.lists.device_lists import unpack
from headworks.connector_api.lists.findings import GROUPS_MAX, Findings
from headworks.connector_api.lists.reading import read_list
from headworks.connector_api.polling import lists as generic
from headworks.connectors.modbus.lists import TAGS
from headworks.foundation.text_encoding import Undecodable
from headworks.model.stage.specs import Address
from support.config import loaded_from
from support.workbooks import sheet_xml, workbook

REGISTERS = 'from: "modbus://plc?order=ABCD", tags'
HOSTS = 'from: "modbus://*", fields: {level: coil 0}, hosts'
NATIVE = "name,table,address,type,"
PLAIN = "Name,Register,Type"
KEPWARE = "Tag Name,Address,Data Type,Respect Data Type,Scaling,Raw Low,Raw High,Scaled Low,Scaled High,Negate Value\n"


def load(directory: Path, content: str | bytes, options: str = "", stage: str = REGISTERS) -> Any:
    """The rows, and the text of the warnings."""
    kind = "csv" if isinstance(content, str) else "xlsx"
    (directory / "list").write_bytes(content.encode() if isinstance(content, str) else content)
    text = f'platform: p\nstages:\n  s: {{{stage}: "{kind}:list?{options}", to: out}}\n'
    loaded = loaded_from(directory, text)
    spec = loaded.spec.units["main/s"].stage
    return unpack(spec.tags or spec.devices), "\n".join(f"{item.message}; {item.hint}" for item in loaded.warnings)


def registers(*arguments: Any, **options: Any) -> str:
    return "; ".join(row["register"] for row in load(*arguments, **options)[0])


def errors(*arguments: Any, **options: Any) -> str:
    with pytest.raises(ConfigError) as raised:
        load(*arguments, **options)
    return "\n".join(f"{error.message}; {error.hint}" for error in raised.value.errors)


CLEAR = [
    (f"{PLAIN},Resolution\na,400001,U16,0.1\nb,400002,Float,1", "holding 0 uint16 * 0.1; holding 1 float32"),
    (f"{PLAIN},Table\na,0,Bool,Input\nb,1,S16,Input", "input 0 uint16; input 1 int16"),
    (
        f"{PLAIN},Format\na,400001,U16,FIX2\nb,400002,S16,TEMP\nc,400003,U16,ENUM",
        "holding 0 uint16 * 0.01; holding 1 int16 * 0.1; holding 2 uint16",
    ),
    (f"{PLAIN},Unit,Divisor\na,400001,U16,°C x10,10", "holding 0 uint16 * 0.1"),
    (f"{PLAIN},FC\na,400002.0,U16,3.0", "holding 1 uint16"),
    (f"{PLAIN}\na,40001,U16\nb,30011,Float\nc,00002,Bool", "holding 0 uint16; input 10 float32; coil 1"),
    (f"{PLAIN}\na,465536,Word\nb,010001,\nc,100001,U8", "holding 65535 uint16; coil 10000; discrete 0"),
    (f"{PLAIN}\na,4x0010,DINT\nb,0x0010,Bit", "holding 9 int32; coil 9"),
    (f"{PLAIN}\na,400001.0,Bool\nb,400001.15,", "holding 0 bit0; holding 0 bit15"),
    (f"{PLAIN}\na,400001-400004,ASCII\nb,400005,int32sw", "holding 0 string4; holding 4 int32 CDAB"),
    (f"{PLAIN}\na,400001,String[3]\nb,400004,Bool", "holding 0 string3; holding 3 uint16"),
    (f"{PLAIN},FC\na,0064H,S16,03/06\nb,0x10,INT16U,0x04\nc,0x11,U16,6", "holding 100 int16; input 0x10 uint16"),
    (
        f"{PLAIN},Size\na,400001,U16,2\nb,400002,INT,4\nc,400004,STR,6",
        "holding 0 uint16; holding 1 int32; holding 3 string3",
    ),
    (
        f"{PLAIN},Units,Scaling\na,400001,U16,0.1 V,N/A\nb,400002,U16,1/min,1/4",
        "holding 0 uint16 * 0.1; holding 1 uint16 * 0.25",
    ),
    (f"{PLAIN},Slave ID\na,400001,U16,3\na,400001,U16,4", "holding 0 uint16 unit=3; holding 0 uint16 unit=4"),
    ("Name,Address (hex),Type,Format\na,0010,Input register,Real", "input 0x0010 float32"),
    (f"Meter 7\n\n{PLAIN}\nEnergy\n# note\nReserved,400001,\n{PLAIN}\na,400002,U16\na,400002,U16", "holding 1 uint16"),
    (
        KEPWARE + "a,40101,Word,1,Linear,4000,20000,0,100,0\nb,30002.3,Boolean,1,,,,,,",
        "holding 100 uint16 * 0.00625 -25; input 1 bit3",
    ),
    (KEPWARE + "a,40101,Short,1,Linear,0,10,1,2,1", "holding 100 int16 * -0.1 -1"),
]
AMBIGUOUS = [  # the list, a part of the error, the options that resolve it, and the result
    (f"{PLAIN},Resolution\na,400001,Single,0.1", "its precision", "map=resolution:other", "holding 0 float32"),
    (f"{PLAIN},Resolution\na,400001,Float,0.1", "its precision", "map=resolution:scale", "holding 0 float32 * 0.1"),
    (f"{PLAIN},Scale (÷)\na,400001,U16,0.1", "divisors", "map=scale:divisor", "holding 0 uint16 * 10"),
    (f"{PLAIN},Slave (hex)\na,400001,U16,1A", "`unit_id`", "map=slave_hex:unit_id", "holding 0 uint16 unit=26"),
    (f"{PLAIN},Unit\na,400001,U16,°C x10", "or a divisor", "unit_numbers=divisor", "holding 0 uint16 * 0.1"),
    (f"{PLAIN},Unit\na,400001,U16,Wx10", "or a divisor", "unit_numbers=scale", "holding 0 uint16 * 10"),
    (f"{PLAIN},Unit\na,400001,U16,4-20mA", "not understood", "unit_numbers=text", "holding 0 uint16"),
    (f'{PLAIN},Unit\na,400001,U16,"1,000 kWh"', "thousands", "decimal=.", "holding 0 uint16 * 1000"),
    (f"{PLAIN},Format\na,400001,U16,Hex", "map=type:type", "map=type:type", "holding 0 uint16"),
    (f"FC 03/04\n{PLAIN}\na,0x64,U16", "no `table`", "table=input&base=1", "input 99 uint16"),
    (f"{PLAIN},FC\na,100,U16,3", "from 0 or from 1", "base=1", "holding 99 uint16"),
    (f"{PLAIN},FC\na,33000,U16,4", "or Modicon numbers", "base=0", "input 33000 uint16"),
    (f"{PLAIN}\na,400001,U16\nb,1,Bool", "mixes Modicon", "base=modicon", "holding 0 uint16; coil 0"),
    (
        f"{PLAIN},FC\na,0000,,1\nb,0010,,1",
        "hexadecimal or decimal",
        "map=register:hex_address",
        "coil 0x0000; coil 0x0010",
    ),
    (f"{PLAIN}\na,0,U16", "no `table`", "table=input", "input 0 uint16"),
    (f"{PLAIN},Table\na,0,U16,3", "Modicon prefixes", "map=table:function", "holding 0 uint16"),
    (f"{PLAIN}\na,400001.1,Bool", "bits could count", "first_bit=1", "holding 0 bit0"),
    (f"{PLAIN}\na,400001,INT", "`int` is ambiguous", "types=INT:int16*0.5", "holding 0 int16 * 0.5"),
    (f"{PLAIN}\na,400001,STRING20", "is ambiguous", "types=string20:string10", "holding 0 string10"),
    (f"{PLAIN},Gain\na,400001,U16,10", "map=gain:divisor", "map=Gain:divisor", "holding 0 uint16 * 0.1"),
    (f"{PLAIN},Scale\na,400001,U16,-2", "powers of ten", "map=scale:exponent", "holding 0 uint16 * 0.01"),
    (f"{PLAIN},Decimals\na,400001,U16,1", "only format", "map=decimals:decimals", "holding 0 uint16 * 0.1"),
    (f'{PLAIN},Multiplier\na,400001,U16,"1,500"', "thousands", "decimal=,", "holding 0 uint16 * 1.5"),
    (
        f"{PLAIN},Offset,Ratio\na,400101,U16,100,5",
        "hold addresses",
        "map=offset:other&map=ratio:scale",
        "holding 100 uint16 * 5",
    ),
    (f"{PLAIN},Endian\na,400001,U32,little", "definite byte order", "map=endian:other", "holding 0 uint32"),
    (f"{PLAIN},Address\na,400001,U16,7", "could both", "map=address:unit_id", "holding 0 uint16 unit=7"),
    (f"{PLAIN}\na,400001,U32\na,400002,U32", "overlaps", "skip=3", "holding 0 uint32"),
]


@pytest.mark.parametrize(("content", "expected"), CLEAR)
def test_unambiguous_notations_need_no_options(tmp_path: Path, content: str, expected: str) -> None:
    assert registers(tmp_path, content) == expected
    assert registers(tmp_path, workbook(Map=sheet_xml(content))) == expected


@pytest.mark.parametrize(("content", "message", "options", "expected"), AMBIGUOUS)
def test_ambiguous_lists_need_an_option(
    tmp_path: Path, content: str, message: str, options: str, expected: str
) -> None:
    assert message in errors(tmp_path, content)
    assert registers(tmp_path, content, options) == expected


@pytest.mark.parametrize(
    ("content", "options", "message"),
    [
        (f"{PLAIN},FC\na,400001,U16,4", "", "does not match"),
        (f"{PLAIN},Hex\na,400001,U16,0005", "", "hexadecimal address differ"),
        (f"{PLAIN},Words\na,400001,U16,2", "", "does not match the size"),
        (f"{PLAIN}\na,400001.1,\nb,400001.1,", "first_bit=0", "listed twice"),
        (f"{PLAIN}\nInput registers\na,0,U16", "table=holding", "another table"),
        (f"{PLAIN},Scale\na,400001,U16,0,1", "", "header's 4 cells"),
        (KEPWARE + "a,40001,Word,1,Cubic,0,1,0,2,0", "", "not a valid number"),
        (f"Input registers (FC04),,\n{PLAIN}\na,0,U16", "table=holding", "another table"),
        (f"{PLAIN}\na,0,U16\nFunction code 04,,\nb,1,U16", "table=holding", "another table"),
        (f"{PLAIN},FC\n# FC 0x04\na,0,U16,", "table=holding", "another table"),
        (f"{PLAIN}\na,0x64,U16\nb,101,U16", "table=holding&base=1", "only to the decimal"),
        (f"{PLAIN},Unit\na,400001,U16,LSB = 0.1 V", "", "not understood"),
        (f"{PLAIN},Unit,Scale\na,400001,U16,V/10,0.01", "", "different scales"),
        (f"{PLAIN}\na,101-100,U32", "table=holding&base=0", "descending"),
        ("Name,Reg (hex),Type\na,10,U16", "table=input&base=0&map=reg_hex:address", "map=reg_hex:hex_address"),
        (f"{PLAIN},Table\na,0,Bool,Input\nb,2,U16,Input register", "", "could be a discrete input"),
        (f'{PLAIN},Unit\na,0,U16,0.1V\nb,1,U16,〃\nc,2,U16,""""', "table=input", "ditto mark (lines 3-4"),
        (PLAIN, "map=name:nome", "not a valid mapping"),
        (PLAIN, "base=2", "must be one of"),
    ],
)
def test_contradictions_are_rejected(tmp_path: Path, content: str, options: str, message: str) -> None:
    assert message in errors(tmp_path, content, options)


def test_factors_in_units_become_scales(tmp_path: Path) -> None:
    tenths = ("x0.1 V", "V*0.1", "V/10", "1/10 V", "10^-1 V", "10⁻¹V", "1E-1 V", ".1V", "V (0.1)", "0,1\nV")
    units = ("m3/h", "1/min", "ppm CO2", "mmH2O", "W/m^2", "µg/m³", "min-1", "l/100km", "PM2.5", "1")
    expected = {
        **dict.fromkeys(tenths, ("* 0.1", "V")),
        **{unit: ("", unit) for unit in units},
        "0,01": ("* 0.01", None),
        "100mV": ("* 100", "mV"),
        "m3/10": ("* 0.1", "m3"),
        "lux 0.5": ("* 0.5", "lux"),
        "0=Off,1=Add 0.1 V": ("", None),
    }
    content = f"{PLAIN},Unit" + "".join(f'\nv{n},{n},U16,"{cell}"' for n, cell in enumerate(expected))
    rows, warnings = load(tmp_path, content, "table=input")
    assert [(row["register"].partition("uint16")[2].strip(), row["unit"]) for row in rows] == list(expected.values())
    assert not warnings


@pytest.mark.parametrize(
    ("cells", "number_format", "expected"),
    [
        ('<c s="2"><v>1024.1</v></c>,Bool', "", "holding 1024 bit10"),
        ('<c s="2"><v>2</v></c>,Bool', "", "holding 2 bit0"),
        ('<c s="3"><v>2000</v></c>,U16', "#,##0.00_);[Red](0)", "holding 2000 uint16"),
        ('<c s="3"><v>10</v></c>,U16', '0000"H"', "holding 16 uint16"),
        ('<c s="3"><v>1</v></c>,U16', '"4"0000', "holding 40001 uint16"),
        ('1,U16,<c s="3"><v>0.001</v></c>', "0.0%", "holding 1 uint16 * 0.1"),
        ('1,U16,<c s="3"><v>0.001</v></c>', '0.0" kWh"', "holding 1 uint16 * 0.001"),
    ],
)
def test_numeric_cells_keep_displayed_digits(tmp_path: Path, cells: str, number_format: str, expected: str) -> None:
    content = workbook(number_format, A=sheet_xml(f"{PLAIN},Unit\na,{cells}"))
    assert registers(tmp_path, content, "table=holding&base=0&first_bit=0") == expected


def test_empty_cells_can_repeat_the_value_above(tmp_path: Path) -> None:
    content = f"{PLAIN},Table,Slave ID\nReserved,1,,Input,2\nb,0,U16,,"
    rows, warnings = load(tmp_path, content, "table=holding")
    assert warnings.count("blanks=above") == 2
    assert load(tmp_path, content, "table=holding&blanks=default&skip=2") == (rows, "")
    assert registers(tmp_path, content, "blanks=above&skip=2") == "input 0 uint16 unit=2"
    hosts = "Name,IP,Slave ID\na,one,2\nb,two,"
    assert "blanks=above" in load(tmp_path, hosts, stage=HOSTS)[1]
    assert load(tmp_path, hosts, "blanks=above", HOSTS)[0][1]["unit_id"] == "2"


def test_a_port_in_the_host_cell_is_not_a_blank(tmp_path: Path) -> None:
    content = "Name,IP,Port\na,one,503\nb,two:504,"
    assert load(tmp_path, content, stage=HOSTS) == (load(tmp_path, content, "blanks=above", HOSTS)[0], "")


@pytest.mark.parametrize(("cell", "expected"), [("10", "16"), ("0A", "10"), ("0x10", "16")])
def test_unit_ids_under_a_hexadecimal_title(tmp_path: Path, cell: str, expected: str) -> None:
    content = f"Name,IP,Slave ID (hex)\na,one,{cell}"
    assert "map=slave_id_hex:unit_id" in errors(tmp_path, content, stage=HOSTS)
    assert load(tmp_path, content, "map=slave_id_hex:unit_id", HOSTS)[0][0]["unit_id"] == expected


def test_host_columns_about_decoding_get_a_warning(tmp_path: Path) -> None:
    content = "Name,IP,Word order,Multiplier\na,one,CDAB,40"
    assert load(tmp_path, content, stage=HOSTS)[1].count("is not applied") == 2
    assert load(tmp_path, content, "map=word_order:other,multiplier:other", HOSTS)[1] == ""


def test_the_sheet_name_must_match_the_table(tmp_path: Path) -> None:
    content = workbook(**{"Input registers": sheet_xml(f"{PLAIN}\na,0,U16")})
    assert "`Input registers` names another table" in errors(tmp_path, content, "table=holding")
    assert registers(tmp_path, content, "table=input") == "input 0 uint16"


@pytest.mark.parametrize("cells", ["Voltage (0.1 V),,", "Temp x10,,", "a,tenths of °C,", "a,V,Voltage in 0.1 V"])
def test_scales_in_free_text_get_a_warning(tmp_path: Path, cells: str) -> None:
    content = f"Register,Type,Name,Unit,Description\n400001,U16,{cells}\n400002,U16,Aux 10,l/100km,0x10 since 2.0.1"
    rows, warnings = load(tmp_path, content)
    assert "is not scaled (line 2 " in warnings
    assert len(warnings.splitlines()) == 1
    assert load(tmp_path, content, "unit_numbers=text") == (rows, "")
    assert not load(tmp_path, content, "types=u16:uint16*0.1")[1]


def test_a_type_factor_and_a_scale_both_apply_with_a_warning(tmp_path: Path) -> None:
    (row,), warnings = load(tmp_path, f"{PLAIN},Scale\na,400001,Temp,0.5", "types=temp:int16*0.1")
    assert row["register"] == "holding 0 int16 * 0.05"
    assert "`temp` has a factor" in warnings


def test_one_cell_settles_the_decimal_separator(tmp_path: Path) -> None:
    content = "Name;Register;Type;Multiplier;Offset\na;400001;U16;1,125;-0,5"
    assert registers(tmp_path, content) == "holding 0 uint16 * 1.125 -0.5"
    assert "* 1.125" in registers(tmp_path, workbook(A=with_scale("<c><v>1.125</v></c>")), "decimal=,")


def test_labels_become_field_names(tmp_path: Path) -> None:
    labels = ["Voltage L1-N", "kWh", "Kühler", "Time", "3rd", "Flow +", "Flow -", "电压"]
    rows, _ = load(tmp_path, PLAIN + "".join(f"\n{label},{n},U16" for n, label in enumerate(labels)), "table=input")
    assert (
        " ".join(row["name"] for row in rows) == "voltage_l1_n kWh kuehler value_time value_3rd flow_5 flow_6 value_7"
    )


def test_other_protocols_share_the_titles(tmp_path: Path) -> None:
    rows, _ = load(tmp_path, "Tag Name,Address,Hall\nTank level,ns=2;s=L,7", stage='from: "opc.tcp://plc", tags')
    assert rows == [{"name": "tank_level", "node": "ns=2;s=L", "hall": 7}]
    content = b"Signal,Addr,Divisor,Units\nTank level,DB1.4,10,m"
    (row,) = read_list(content, Address("csv", "list", "", {}), generic.TAGS, Findings("list")).values()
    assert generic.TAGS.translate(row) == {"name": "tank_level", "address": "DB1.4 * 0.1", "unit": "m"}


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (NATIVE + "offset\nv,input,0x64,int16,100", "could hold addresses"),
        (NATIVE + "scale\nv,input,1,int16,-1", "powers of ten"),
        (NATIVE + "scale\nv,input,1,int16,0", "a scale of 0"),
        (NATIVE + "scale (÷)\nv,input,1,int16,10", "map=scale:divisor"),
        (NATIVE + "gain\nv,input,1,int16,10", "map=gain:divisor"),
    ],
)
def test_doubtful_scales_and_offsets_are_refused(tmp_path: Path, content: str, message: str) -> None:
    assert message in errors(tmp_path, content)


@pytest.mark.parametrize(("title", "setting"), [("modbus_id", "unit_id"), ("drop", "unit_id"), ("tcp_port", "port")])
def test_host_columns_that_resemble_settings_need_a_mapping(tmp_path: Path, title: str, setting: str) -> None:
    content = f"name,host,{title}\nm1,gateway,7"
    mapping = f"map={title}:{setting}"
    assert mapping in errors(tmp_path, content, stage=HOSTS)
    assert load(tmp_path, content, f"map={title}:other", HOSTS) == ([{"name": "m1", "host": "gateway", title: 7}], "")
    assert load(tmp_path, content, mapping, HOSTS) == ([{"name": "m1", "host": "gateway", setting: "7"}], "")


@pytest.mark.parametrize("value", ["#N/A", "#REF!", "#DIV/0!", "#NAME?", "#NV", "Err:502"])
def test_error_values_are_rejected(tmp_path: Path, value: str) -> None:
    assert f"error {value} (line 2" in errors(tmp_path, f"{NATIVE}scale\nv,input,1,int16,{value}")


def test_all_errors_are_reported_grouped_and_bounded(tmp_path: Path) -> None:
    text = errors(tmp_path, f"{PLAIN},Scale\na,400001,X,\nb,400002,X,\nc,?,U16,\nd,400004,U16,#N/A\ne,499999,U16,")
    for part in ("`x` (lines 2-3 ", "address (line 4 ", "#N/A (line 5 ", "65535 (line 6 "):
        assert part in text
    text = errors(tmp_path, PLAIN + "".join(f"\nv{n},{400001 + n},t{n % 30}" for n in range(900)))
    assert len(text.splitlines()) == GROUPS_MAX + 1
    assert "10 more problems" in text


def with_scale(cell: str, merged: str = "") -> str:
    return sheet_xml(f"{PLAIN},Multiplier\na,<c><v>400001</v></c>,U16,{cell}\nb,400002,U16", merged)


def test_workbooks_have_formulas_merged_cells_and_sheets(tmp_path: Path) -> None:
    first = with_scale("<c><f>1/10</f><v>0.10000000000000001</v></c>", "D2:D3")
    assert registers(tmp_path, workbook(Cover=sheet_xml("Meter"), A=first)).count("* 0.1") == 2
    both = workbook(A=first, B=with_scale('<c t="s"><v>0</v></c>'))
    assert "sheet=A" in errors(tmp_path, both)
    assert registers(tmp_path, both, "sheet=B") == "holding 0 uint16 * 100; holding 1 uint16"


@pytest.mark.parametrize(
    ("xml", "message"),
    [
        (with_scale('<c t="e"><v>#REF!</v></c>'), "#REF! (row 2"),
        (with_scale("<c><f>1/10</f><v/></c>"), "#CALC!"),
        (with_scale('<c s="1"><v>46032</v></c>'), "is a date"),
        (with_scale('<c s="4"><v>12</v></c>'), "struck-through text (row 2"),
        (with_scale('<c t="inlineStr"><is><r><rPr><strike/></rPr><t>1</t></r><r><t>4</t></r></is></c>'), "struck"),
        (with_scale("1", "A1:A9999999"), "more than 2,000,000 cells"),
        ('<!DOCTYPE a [<!ENTITY b "c">]>' + with_scale("1"), "not a valid XLSX"),
    ],
    ids=["error", "uncalculated", "date", "struck cell", "struck part", "huge", "entity"],
)
def test_invalid_workbooks_are_rejected(tmp_path: Path, xml: str, message: str) -> None:
    assert message in errors(tmp_path, workbook(A=xml))


def test_mutated_files_yield_rows_or_errors() -> None:
    rng = random.Random(1)
    samples = [case[0] for case in (*CLEAR, *AMBIGUOUS)]
    pieces = [b"", b"e999", b"9" * 30, b"0x", "²".encode(), *(bytes([byte]) for byte in b'\0\xff\n",.-/0 #<')]

    def mutated(content: bytes) -> bytes:
        for _ in range(rng.randint(1, 3)):
            start = rng.randrange(len(content))
            piece = rng.choice(pieces)
            content = content[:start] + piece + content[start + rng.choice((0, 3, len(piece))) :]
        return content

    for _ in range(300):
        sample = rng.choice(samples)
        xml = mutated(with_scale('<c r="D2" s="1"><v>5</v></c>', "D2:D3").encode()).decode("latin-1")
        files = [
            ("csv", mutated(sample.encode())),
            ("xlsx", workbook(A=xml)),
            ("xlsx", mutated(workbook(A=sheet_xml(sample)))),
        ]
        for kind, content in files:
            findings = Findings("list")
            with suppress(Undecodable):
                rows = read_list(content, Address(kind, "list", "", {}), TAGS, findings)
                assert list(map(TAGS.translate, rows.values())) or findings.has_errors, content


@pytest.mark.parametrize("row", [",,3,Frequency,0.01Hz", ",,3,,"])
def test_a_register_without_name_and_type_is_refused_until_it_has_a_type(tmp_path: Path, row: str) -> None:
    content = f"name,type,register,description,unit\nvolts,uint16,1,Voltage,V\n{row}\n"
    problem = errors(tmp_path, content, "base=0&table=holding")
    assert "line 3" in problem and "`types=:uint16`" in problem
    assert "; holding 3 uint16" in registers(tmp_path, content, "base=0&table=holding&types=:uint16")


def test_a_registered_release_keeps_its_registers_and_reports_the_unnamed_ones() -> None:
    findings = Findings("list", is_registered=True)
    rows = read_list(
        f"{PLAIN},Unit\na,400001,U16,V\n,400002,,A\n".encode(), Address("csv", "l", "", {}), TAGS, findings
    )
    assert list(rows) == [2]
    assert [(item.is_warning, "line 3" in item.message) for item in findings.grouped()] == [(True, True)]


@pytest.mark.parametrize(
    ("content", "line"),
    [
        (f"{PLAIN}\na,400001,U16\nSpare 1,400002,U16", 3),
        (f"{PLAIN},Access\na,400001,U16,R\nb,400002,U16,WO", 3),
        (f"Wert,Nummer,Art\nb,400002,U16\n{PLAIN}\na,400001,U16", 2),
    ],
)
def test_every_omitted_row_with_an_address_is_reported(tmp_path: Path, content: str, line: int) -> None:
    rows, warnings = load(tmp_path, content)
    assert len(rows) == 1 and f"(line {line} of" in warnings and "`skip`" in warnings
    assert load(tmp_path, content, f"skip={line}") == (rows, "")


def test_a_long_list_is_refused_with_its_real_limit(tmp_path: Path) -> None:
    assert "more than 40,000 rows" in errors(tmp_path, f"{PLAIN}\n" + "a,400001,U16\n" * 40_001)
    assert len(load(tmp_path, f"{PLAIN}\n" + "a,400001,U16\n" * 40_000, "skip=3-40001")[0]) == 1
