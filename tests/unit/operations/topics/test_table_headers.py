"""A load, an import and a followed file find the same header, or ask the same question."""

import io
import json
import re
from datetime import UTC

import pyarrow as pa
import pytest

from headworks.connector_api.registry import parse_address
from headworks.connectors.lines.runtime.rows import RowReader
from headworks.errors import Refused
from headworks.historian.loads.readings import Exports
from headworks.historian.loads.shapes import ExportOptions
from headworks.operations.topics.csv_import import CsvTable
from headworks.tabular.layout import CsvOptions
from headworks.tabular.tables import read_table
from support.history import rows_of

DATA = "2026-03-02 08:00:00,1.5,20\n2026-03-02 08:15:00,2.5,21\n"
ROWS = [{"flow": 1.5, "heat": 20}, {"flow": 2.5, "heat": 21}]
INVERTER = "sep=,\nFormat 3|Delimiter comma\n\n,Roof,Roof\n,Model 8,Model 8\n,flow,heat\n,Analog,Analog\n"


def loaded(content, **options):
    file = io.BytesIO(content.encode())
    file.name = "export"
    csv = CsvOptions(**{name: options.pop(name) for name in CsvOptions._fields if name in options})
    options = options or ({} if csv.key_column else {"key": "a"})
    files = Exports([file], ExportOptions(csv, **options), UTC, lambda _: None).read(pa.schema([]))
    return [row for tables in files for table in tables for row in rows_of(table)]


def imported(content, **options):
    table = CsvTable(io.BytesIO(content.encode()), CsvOptions(**options), finds_time=True)
    return [json.loads(record.value) for _, record in table]


def followed(content, **options):
    query = "&".join(f"{name}={value}" for name, value in options.items())
    reader = RowReader(parse_address(f"file:/a.csv?{query}"))
    layout = reader.layout(content.encode())
    rows = reader.rows(content.encode(), layout.data_offset, layout)
    return [row.fault or json.loads(row.value) for row in rows if row.value]


def readings(rows):
    return [{name: value for name, value in row.items() if isinstance(value, int | float)} for row in rows]


def without_time(rows):
    return readings({name: value for name, value in row.items() if name != "time"} for row in rows)


READERS = pytest.mark.parametrize("read", [loaded, imported, followed])


@READERS
@pytest.mark.parametrize(
    "header",
    [
        "time,flow,heat\n,m3/h,°C\n",
        "time,flow,heat\nlocal,Nm3,ppt\n,Avg,Smp\n",
        "time,flow,heat\n,-,-\n",
        "Logger,A7,North\ntime,flow,heat\n",
        "Serial,17,4\nSite,North,Hall\n\nDate Time,flow,heat\n",
        f"{INVERTER}DD.MM.YYYY hh:mm:ss,[Wh],[W]\n",
        "Customer\nName,Doe\nMeter,Main,Hall\nTariff,Day,Night\n" + "Note\n" * 9 + "Start Time,flow,heat\n",
    ],
)
def test_rows_around_the_titles_are_no_readings(read, header):
    assert without_time(read(header + DATA)) == ROWS


@READERS
@pytest.mark.parametrize(
    ("header", "lines"),
    [
        ("Logger,A7,North\nTaken,flow,heat\n", "line 2 or line 1"),
        ("time,Boiler,Boiler\n,flow,heat\n", "line 2 or line 1"),
        ("Site\nMeter,Main,Hall\nRead,2,3\nTaken,flow,heat\n,m3/h,°C\n", "line 4 or line 2"),
    ],
)
def test_an_ambiguous_header_is_a_question_whose_remedy_works(read, header, lines):
    with pytest.raises(Refused, match=f"the header could be on {lines}") as raised:
        read(header + DATA)
    remedy = re.search("`(.*?)`", raised.value.hint)[1].replace("-", "_")
    options = {name: int(line) for name, line in re.findall(r"([a-z]+_line)[ =](\d+)", remedy)}
    assert without_time(read(header + DATA, **options)) == ROWS


@pytest.mark.parametrize("read", [imported, followed])
def test_units_are_skipped_in_a_table_without_times(read):
    assert read("flow,heat\nm3/h,°C\n1.5,20\n2.5,21\n") == ROWS


@pytest.mark.parametrize("read", [imported, followed])
def test_a_column_of_times_without_a_title_is_kept(read):
    assert read(f",flow,heat\n{DATA}")[0]["column_1"] == "2026-03-02 08:00:00"


@pytest.mark.parametrize("first", ["pump,,", "pump,unknown,NA", "A,,"])
def test_a_first_row_without_numbers_stays_in_a_lookup(first):
    table = read_table(f"name,since,limit\n{first}\nfan,2026-03-02,3\n".encode(), {})
    assert [line for line, _ in table.rows] == [2, 3]


def test_a_logger_may_repeat_its_whole_header():
    header = "Logger,A7,North\ntime,flow,heat\n,m3/h,°C\n"
    assert readings(followed(header + DATA + header + DATA)) == ROWS * 2


@pytest.mark.parametrize("cell", ["(2.25)", "2.25-", "(2)"])
def test_an_accounting_negative_does_not_become_text(cell):
    _, row = followed(f"time,flow\n08:00,1.5\n08:01,{cell}\n")
    assert cell in row and "leading minus sign" in row


def test_full_width_digits_do_not_become_text():
    assert "full-width digits" in followed("time,flow\n08:00,1.5\n08:01,\uff12\uff0e\uff15\n")[1]


def test_a_text_column_may_have_a_number_in_parentheses():
    assert followed("time,note\n08:00,see\n08:01,(2)\n")[1]["note"] == "(2)"


LONG = "AT,METER,TAG,Reading,State\n2026-03-02 08:00,m1,flow,1.5,OK\n2026-03-02 08:00,m2,flow,2,OK\n"


def test_the_options_of_a_load_match_titles_in_any_case():
    options = {"signal_column": "tag", "value_column": "READING", "quality_column": "state", "good": ("OK",)}
    (row,) = loaded(LONG, key_column="meter", only=("Meter=m1",), fields=("time=at",), **options)
    assert (row["key"], row["flow"]) == ("m1", 1.5)
    rows = loaded(LONG, key_column="meter", fields=("flow=reading float",))
    assert [row["flow"] for row in rows] == [1.5, 2]
    assert loaded(LONG, key_column="meter", strings=("reading",))[0]["Reading"] == "1.5"


def test_the_options_of_an_import_match_titles_in_any_case():
    options = CsvOptions(key_column="meter", fields=("time=at", "flow=reading float"))
    _, record = next(iter(CsvTable(io.BytesIO(LONG.encode()), options)))
    assert (record.key, json.loads(record.value)["flow"]) == (b"m1", 1.5)
    assert imported(LONG, strings=("reading",))[0]["Reading"] == "1.5"
    assert next(read_table(LONG.encode(), {"string": "reading"}).rows)[1]["Reading"] == "1.5"


def test_an_exact_title_wins_over_another_case():
    assert imported("p,P\n1,2\n", strings=("P",)) == [{"p": 1, "P": "2"}]
    with pytest.raises(Refused, match="it has no column 'AB'"):
        imported("ab,Ab\n1,2\n", strings=("AB",))


def test_the_options_of_a_followed_file_match_titles_in_any_case():
    assert followed("HEAT,Flow\n20,1.5\n21,2.5\n", columns="flow,heat") == ROWS
    reader = RowReader(parse_address("file:/a.csv"), fields={"litres": "flow float * 1000"})
    assert list(reader.layout(b"HEAT,Flow\n20,1.5\n").names) == ["HEAT", "flow"]


@READERS
def test_spaces_around_a_text_are_dropped(read):
    assert [row["note"] for row in read("time, note\n2026-03-02 08:00, ok\n2026-03-02 08:15, shut \n")] == [
        "ok",
        "shut",
    ]


def test_a_remedy_with_two_options_is_spelled_as_an_address():
    with pytest.raises(Refused) as raised:
        followed(f"Logger\n\n{DATA}")
    assert "`?data_line=3&columns=column_1,column_2,column_3`" in raised.value.hint


def test_the_remedy_for_a_table_without_titles_skips_its_notes():
    content = f"#,Series,0,Flow\n#,Series,1,Heat\n{DATA}"
    with pytest.raises(Refused) as raised:
        imported(content)
    assert "`--data-line 3 --columns column_1,column_2,column_3`" in raised.value.hint


def test_a_long_footer_does_not_hide_the_units():
    footer = "".join(f"{label},1,2\n" for label in ("Min", "Max", "Mean", "Count", "Total"))
    assert without_time(loaded(f"time,flow,heat\nunit,Nm3,ppt\n{DATA}{footer}")) == ROWS


def test_a_remark_about_a_date_is_no_title():
    table = read_table(b"name,since\npump,no date\nfan,2026-03-02\nvalve,2026-03-03\n", {})
    assert (table.names, len(list(table.rows))) == (["name", "since"], 3)


def test_a_day_without_separators_is_no_unix_time():
    content = f"date,{','.join(f'{hour:02}:00' for hour in range(24))}\n20260302{',1.5' * 24}\n"
    with pytest.raises(Refused, match="could be a date") as refusal:
        loaded(content, fields=("kwh=value",))
    assert "'time=date format=%Y%m%d'" in refusal.value.hint
    rows = loaded(content, fields=("kwh=value", "time=date format=%Y%m%d"))
    assert [row["time"] for row in rows] == [(1772409600 + 3600 * hour) * 1000 for hour in range(24)]


def test_rows_that_omit_the_last_columns_get_a_remedy_that_works():
    content = f"time,flow,heat,note,place\n{DATA}"
    with pytest.raises(Refused) as refusal:
        loaded(content)
    assert "--data-line 2 --columns time,flow,heat`" in refusal.value.hint
    assert readings(loaded(content, data_line=2, columns="time,flow,heat"))[1]["heat"] == 21


def test_a_table_without_a_header_is_not_split_at_its_decimal_commas():
    with pytest.raises(Refused, match="looks like data") as refusal:
        loaded("1;2026.03.02 08:00;16,875;204;\n2;2026.03.02 08:15;16,625;204;\n")
    assert "--columns column_1,column_2,column_3,column_4`" in refusal.value.hint
