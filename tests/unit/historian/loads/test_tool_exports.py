"""Exports load as their tools write them, and each refusal has a line and remedies that work as printed."""

import io
import random
import re
import shlex
from contextlib import closing, suppress
from datetime import UTC, datetime, time, timedelta
from zoneinfo import ZoneInfo

import pyarrow as pa
import pytest
import xlsxwriter

from headworks.cli.topics.history_commands import load
from headworks.errors import Refused
from headworks.historian.loads import cells
from headworks.historian.loads.names import read_names
from headworks.historian.loads.readings import Exports
from headworks.historian.loads.shapes import ExportOptions
from headworks.history.changes.edits import Rename, RowSelection
from headworks.history.changes.load import Load
from headworks.operations.topics.csv_import import CsvTable
from headworks.tabular.layout import CsvOptions
from support.history import at, row, rows_of

BERLIN, T = ZoneInfo("Europe/Berlin"), "2026-03-02 01:00"
SPRING, AUTUMN = "2026-03-29", "2025-10-26"


def named(content):
    file = io.BytesIO(content.encode() if isinstance(content, str) else content)
    file.name = "export"
    return file


def parsed(command, names=None):
    """The options as the command's own parser reads them."""
    choice = load.make_context("load", ["readings", __file__, *shlex.split(command)])
    with choice:
        given = choice.params | {"csv": CsvOptions(**{name: choice.params[name] for name in CsvOptions._fields})}
    given["names"] = names and read_names(named(names))
    offset_ms = {"15m": 900_000, "1h": 3_600_000}[given["interval"]] if given["stamped"] == "end" else 0
    return ExportOptions(
        **{name: given[name] for name in ExportOptions._fields if name in given}, stamp_offset_ms=offset_ms
    )


def exports_of(content, command, names=None):
    return Exports([named(content)], parsed(command, names), BERLIN, lambda _: None)


def read(content, command="--key a", names=None):
    """The key, the time in UTC, the field and the value of each cell, and the warnings."""
    exports = exports_of(content, command, names)
    rows = [row for tables in exports.read(pa.schema([])) for table in tables for row in rows_of(table)]
    items = ((row["key"], utc(row["time"]), *item) for row in rows for item in list(row.items())[2:])
    return sorted(item for item in items if item[2] != "headers" and item[3] is not None), " ".join(exports.warnings)


def utc(time_ms):
    return f"{datetime.fromtimestamp(time_ms / 1000, UTC):%m-%d %H:%M}"


def times_by_value(content, command="--key a"):
    return [
        cell[1] for cell in sorted((c for c in read(content, command)[0] if c[2] in ("v", "value")), key=lambda c: c[3])
    ]


def produced_times(content, command):
    with closing(CsvTable(named(content), parsed(command).csv, (), BERLIN)) as table:
        return [utc(record.timestamp_ms) for _, record in table]


def counted(header, times):
    return f"{header};v\n" + "".join(f"{text};{number}\n" for number, text in enumerate(times))


def every(minutes, start, count):
    return [f"{datetime.fromisoformat(start) + timedelta(minutes=minutes * n):%m-%d %H:%M}" for n in range(count)]


def on(day, clocks):
    return [f"{day} {clock}" for clock in clocks.split()]


def workbook(**sheets):
    with xlsxwriter.Workbook(file := io.BytesIO(), {"in_memory": True}) as book:
        codes = {datetime: "dd.mm.yyyy hh:mm", time: "hh:mm", float: '0.0 "kWh"'}
        for name, rows in sheets.items():
            sheet = book.add_worksheet(name)
            for line, values in enumerate(rows):
                for column, value in enumerate(values):
                    sheet.write(line, column, value, book.add_format({"num_format": codes.get(type(value), "")}))
    return file.getvalue()


@pytest.mark.parametrize(
    ("title", "texts", "definition", "expected"),
    [
        ("t", ["2026-03-01 24:00"], "", ["03-01 23:00"]),
        ("t", ["01.03.2026 24:00"], "", ["03-01 23:00"]),
        ("t", ["24.02.2026 24:00"], 'format="%d.%m.%Y %H:%M"', ["02-24 23:00"]),
        ("t", ["202603012400"], "format=%Y%m%d%H%M", ["03-01 23:00"]),
        ("t", ["3/13/2026 12:05 AM", "3/2/2026 1:05 PM"], "", ["03-12 23:05", "03-02 12:05"]),
        ("t", on("03/02/26", "22:00 23:00") + on("04/02/26", "00:00 01:00"), "", every(60, "2026-02-03 21:00", 4)),
        ("t", ["02-Mar-26 01:00:00", "3-Mar-26 01:00:00"], "", ["03-02 00:00", "03-03 00:00"]),
        ("t", [f"{AUTUMN} 02:30 CET", f"{AUTUMN} 02:30 MESZ"], "", ["10-26 01:30", "10-26 00:30"]),
        ("t", ["Wed Jul 01 08:00:00 EDT 2026"], 'format="%a %b %d %H:%M:%S %Z %Y"', ["07-01 12:00"]),
        ("t", ["2026-07-01T08:00:00Z"], "format=%Y-%m-%dT%H:%M:%SZ", ["07-01 08:00"]),
        ("t", ["2026-07-01T08:00:00Z"], "format=%Y-%m-%dT%H:%M:%SZ zone=+02:00", ["07-01 06:00"]),
        ("Date Time, GMT-05:00", ["2026-07-01 08:00"], "", ["07-01 13:00"]),
        ("Time (Etc/GMT+5)", ["2026-07-01 08:00"], "", ["07-01 13:00"]),
        ("Time (00:00-12:00)", ["2026-07-01 08:00"], "", ["07-01 06:00"]),
        ("t", ["01/01/2026 08:00"], "", ["01-01 07:00"]),
        ("Date/time UTC", ["2026-07-01 08:00"], "", ["07-01 08:00"]),
        *((title, ["2026-07-01 08:00"], "", ["07-01 08:00"]) for title in ("DateUTC", "dateutc", "UTCTime")),
        ("time_pst", ["2026-01-01 08:00"], "", ["01-01 16:00"]),
        *((title, ["2026-07-01 08:00"], "", ["07-01 12:00"]) for title in ("Time (Eastern)", "beginning_ept")),
        (
            "t",
            [
                f"07/13/2026 {span}"
                for span in ("2:00 - 3:00 PM", "11:00 - 12:00 PM", "12:00 - 1:00 AM", "11:00 - 12:00 AM")
            ],
            "",
            ["07-13 12:00", "07-13 09:00", "07-12 22:00", "07-13 21:00"],
        ),
        ("MTU", ["01.07.2026 08:00 - 01.07.2026 09:00 (EET/EEST)"], "", ["07-01 05:00"]),
        ("t", ["2026-07-01T08:00:00.0/2026-07-01T08:01:00.0"], "", ["07-01 06:00"]),
        ("t", ["2026-07-01 Kl. 08-09"], "", ["07-01 06:00"]),
        ("t", on("2026-07-01", "08:00-09:00 09:00-10:00"), "", ["07-01 06:00", "07-01 07:00"]),
        ("t", on("2026-07-01", "04:00-05:00 05:00-05:00"), "", ["07-01 09:00", "07-01 10:00"]),
        ("time", on("26.10.2025", "2B:00 2A:00"), "", ["10-26 01:00", "10-26 00:00"]),
        ("Time (CET)", ["2026-01-01 08:00"], "", ["01-01 07:00"]),
        ("MTU (EET/EEST)", ["2026-07-01 08:00"], "", ["07-01 05:00"]),
        (
            "t",
            on(AUTUMN, "01:30 02:00 02:00 02:30 02:30 03:00"),
            "",
            [every(30, "2025-10-25 23:30", 6)[n] for n in (0, 1, 3, 2, 4, 5)],
        ),
    ],
)
def test_both_commands_read_a_time_alike(title, texts, definition, expected):
    content, field = counted(title, texts), shlex.quote(f'time="{title}" {definition}')
    assert times_by_value(content, f"--key a --field {field}") == expected
    assert produced_times(content, f"--field {field}") == expected
    assert definition or times_by_value(content) == expected


@pytest.mark.parametrize(
    ("content", "expected"),
    [
        ("Time zone: UTC\n\ntime;v\n2026-07-01 08:00;1\n", ["07-01 08:00"]),
        ("time;TZ;v\n2026-07-01 08:00;America/New_York;1\n2026-07-01 08:00;+01:00;2\n", ["07-01 12:00", "07-01 07:00"]),
        ("Time zone: Eastern Time (US & Canada)\n\ntime;v\n2026-07-01 08:00;1\n", ["07-01 12:00"]),
        ("All times Eastern\n\ntime;v\n2026-07-01 08:00;1\n", ["07-01 12:00"]),
        ("Date (UTC);Time (UTC);v\n2026-07-01;08:00;1\n", ["07-01 08:00"]),
        ("UTC Offset: -0500\n\ntime;v\n2026-07-01 08:00;1\n", ["07-01 13:00"]),
        ("Time zone;-5\n\ntime;v;w\n2026-07-01 08:00;1;1\n", ["07-01 13:00"]),
        ("# Time reference: Universal time (UT)\n\ntime;v\n2026-07-01 08:00;1\n", ["07-01 08:00"]),
        ("time;v\n2026-07-01 08:00;1\nAll times are in UTC\n", ["07-01 08:00"]),
        ('"MTU (CET/CEST)","v","BZN|PL"\n"01.07.2026 08:00 - 01.07.2026 09:00","1"\n', ["07-01 06:00"]),
        ("From;At;Until;v\n01.07.2026;08:00;02.07.2026;1\n", ["07-01 06:00"]),
        ("time;v\n2026-07-01 08:00;1\n\n;1\n", ["07-01 06:00"]),
        ("time;v\nunit;kWh\n2026-07-01 08:00;1\n\nTotal;1\nEnd of report\n", ["07-01 06:00"]),
        (
            counted("time", [*on(SPRING, "01:00"), *on(SPRING, "03:00")]) + f"{SPRING} 02:00;-\n",
            ["03-29 00:00", "03-29 01:00"],
        ),
        (f"time;DST;v\n{AUTUMN} 01:00;1;0\n{AUTUMN} 02:00;0;2\n{AUTUMN} 02:00;1;1\n", every(60, "2025-10-25 23:00", 3)),
        (
            f"time;DSTFlag;v\n{AUTUMN} 01:00;N;0\n{AUTUMN} 02:00;Y;2\n{AUTUMN} 02:00;N;1\n",
            every(60, "2025-10-25 23:00", 3),
        ),
    ],
)
def test_a_load_finds_the_times(content, expected):
    assert times_by_value(content) == expected


@pytest.mark.parametrize(
    ("interval", "header", "times", "start"),
    [
        ("1h", "time", on(SPRING, "01:00 02:00 04:00"), "2026-03-28 23:00"),
        ("1h", "time", on(SPRING, "01:00 03:00 04:00"), "2026-03-28 23:00"),
        ("1h", "time", on(AUTUMN, "01:00 02:00 02:00 03:00 04:00"), "2025-10-25 22:00"),
        ("1h", "time", on(AUTUMN, "01:00 02:00 03:00 03:00 04:00"), "2025-10-25 22:00"),
        ("1h", "time", on(AUTUMN, "03:00 04:00"), "2025-10-26 01:00"),
        ("15m", "time", on(AUTUMN, "02:00 02:15 02:30 02:45 03:00 02:15 02:30 02:45 03:00"), "2025-10-25 23:45"),
        ("15m", "time", on(AUTUMN, "02:00 02:15 02:30 02:45 02:00 02:15 02:30 02:45 03:00"), "2025-10-25 23:45"),
        ("1h", "Date;Hour", [f"{AUTUMN};{hour}" for hour in range(1, 26)], "2025-10-25 22:00"),
        ("1h", "Date;Hour", [f"{SPRING};{hour}" for hour in range(1, 24)], "2026-03-28 23:00"),
        ("1h", "Date;Hour", [f"{SPRING};{hour}" for hour in (1, 2, *range(4, 25))], "2026-03-28 23:00"),
        (
            "1h",
            "Hour Ending",
            [f"26.10.2025 {clock}" for clock in ("02:00", "03:00", "03:00 DST", "04:00")],
            "2025-10-25 23:00",
        ),
        ("1h", "Date;Hour Ending", [f"{AUTUMN};{hour}" for hour in (1, 2, 3, *range(3, 25))], "2025-10-25 22:00"),
    ],
)
def test_the_ends_of_intervals_may_have_either_offset_at_a_clock_change(interval, header, times, start):
    actual = times_by_value(counted(header, times), f"--key a --interval {interval} --stamped end")
    assert actual == every(60 if interval == "1h" else 15, start, len(times))


@pytest.mark.parametrize(
    ("header", "cells", "path", "expected"),
    [
        ("datetime;tz_cd", "2026-07-01 08:00;EDT", "datetime", "07-01 12:00"),
        ("datetime;utc_offset", "2026-07-01 08:00;-3.5", "datetime", "07-01 11:30"),
        ("Date;Time;AM/PM", "07/13/2026;01:00;PM", "Date+Time", "07-13 11:00"),
        ("Date;Hour;Minute", "2026-07-01;8;5", "Date+Hour", "07-01 06:05"),
        ("Date;Hour;Minute;Second;AM/PM;TZ", "2026-07-01;8;5;7;pm;UTC", "Date+Hour+Minute+Second+AM/PM", "07-01 20:05"),
        ("Date;HHMM", "2026-07-01;2345", "Date+HHMM", "07-01 21:45"),
        ("Date;Time (hhmm)", "2026-07-01;15", '"Date+Time (hhmm)"', "06-30 22:15"),
        ("Date;Hour;Min;Max", "2026-07-01;8;5;7", "Date+Hour", "07-01 06:00"),
        ("Date;Time, GMT+03:00", "2026-07-01;08:00", '"Date+Time, GMT+03:00"', "07-01 05:00"),
    ],
)
def test_all_columns_of_a_time_are_joined(header, cells, path, expected):
    content, field = counted(header, [cells]), f"--field {shlex.quote(f'time={path}')}"
    assert times_by_value(content) == times_by_value(content, f"--key a {field}") == [expected]
    assert produced_times(content, field) == [expected]


@pytest.mark.parametrize(
    ("header", "cells", "joined"),
    [
        ("time;Min", "2026-07-01 08:00;12", "07-01 06:12"),
        ("Max Wind;Date;Hour;Min", "3;2026-07-01;8;12", "07-01 06:12"),
        ("time;Second", "2026-07-01 08:00:00;12", "07-01 06:00"),
        ("time;Zone", "2026-07-01 08:00;WEST", "07-01 07:00"),
        ("time;Offset", "2026-07-01 08:00;+00:05", "07-01 07:55"),
        ("Date;Time;Shift", "2026-07-01;08:00;PM", "07-01 18:00"),
    ],
)
def test_a_doubtful_column_stays_a_field_until_the_printed_option_joins_it(header, cells, joined):
    content = counted(header, [cells])
    readings, warnings = read(content)
    assert ("a", "07-01 06:00", header.rpartition(";")[2]) in [reading[:3] for reading in readings]
    (option,) = re.findall(r"`(--field[^`]+)`", warnings)
    assert times_by_value(content, f"--key a {option}") == produced_times(content, option) == [joined]


@pytest.mark.parametrize("clocks", ["0000 0015 0100 2345 2400", "0 15 100 2345 2400"])
def test_a_column_titled_hhmm_has_hours_and_minutes(clocks):
    content = counted("Date;HHMM", [f"2026-07-01;{clock}" for clock in clocks.split()])
    assert times_by_value(content) == [*on("06-30", "22:00 22:15 23:00"), *on("07-01", "21:45 22:00")]
    with pytest.raises(Refused, match="line 7"):
        read(f"{content}2026-07-01;1275;5\n")


def test_a_joined_column_is_reported_and_one_that_an_option_names_is_not_joined():
    content = counted("Date;Hour;Minute;tz", ["2026-07-01;8;5;UTC"])
    assert "the time includes the columns 'Hour' and 'Minute' and 'tz'" in read(content)[1]
    assert read(content, "--key-column tz --field m=Minute")[0] == [("UTC", "07-01 06:00", "m", 5)]
    assert produced_times(content, "--field time=Date+Hour --key-column tz --string Minute") == ["07-01 06:00"]


@pytest.mark.parametrize(
    ("stated", "offered"),
    [
        ("GMT Standard Time", ["UTC", "Europe/London"]),
        ("(UTC) Dublin Edinburgh Lisbon London", ["UTC", "Europe/London"]),
        ("(UTC-03:00) Somewhere", ["-03:00"]),
        ("UTC+5.5", ["+05:30"]),
        ("-300", []),
    ],
)
def test_a_remedy_offers_only_zones_that_fit_the_file(stated, offered):
    with pytest.raises(Refused) as refusal:
        read(f"Time zone: {stated}\n\ntime;v\n2026-07-01 08:00;1\n")
    assert re.findall(r"zone=([^'`]+)'", refusal.value.hint) == offered


def test_a_number_beside_a_complete_time_is_no_offset():
    with pytest.raises(Refused, match="not a valid time"):
        read(counted("Day;Hour", [f"{T};8"]), "--key a --field time=Day+Hour")


def test_a_last_line_that_lacks_cells_cannot_be_confirmed():
    assert read(f"time,v,w\n{T},1.25,3\n{T}:01,1.2")[1].endswith("looks unfinished")


def test_a_reader_may_be_dropped_after_its_file_is_closed():
    with named(counted("time", [T])) as file:
        tables = next(Exports([file], parsed("--key a"), BERLIN, lambda _: None).read(pa.schema([])))
        next(tables)
    tables.close()


def test_an_undo_warns_of_numbers_that_stay_text(history):
    history.archive(row("a", 1, n=1))
    history.load(row("a", 2, c="n/e"))
    history.archive(row("a", 3, c="9.5"))
    assert "`--retype c=float`" in " ".join(history.undo(1).warnings)


@pytest.mark.parametrize(
    ("content", "warning"),
    [
        (f"Exported at noon UTC\n\ntime;v\n{T};1\n", "mentions 'Exported at noon UTC'"),
        (f"time;v\nUTC;kWh\n{T};1\n", "mentions 'UTC kWh'"),
        (f"time;site;v\n{T};America/Denver;1\n", "mentions 'site: America/Denver'"),
        (counted("Date;Hour", [f"2026-03-02;{hour}" for hour in range(1, 25)]), "--stamped end"),
    ],
)
def test_a_doubt_about_the_times_is_reported(content, warning):
    assert warning in read(content)[1]


def test_a_last_reading_without_a_time_is_no_footer():
    with pytest.raises(Refused, match="line 3: the time is missing"):
        read(f"m;time;v\npress;{T};1\nscrew;;2\n", "--key-column m")


def test_a_workbook_has_no_drift_and_no_errors_as_text():
    drifted = datetime.fromisoformat("2026-03-02 00:59:59.998")
    readings, _ = read(workbook(data=[["time", "v", "w"], [drifted, 1.5, "#DIV/0!"]]))
    assert readings == [("a", "03-02 00:00", "v", 1.5)]


def test_an_undo_restores_the_columns(history):
    history.archive(row("a", 1, n=1))
    history.load(row("a", 2, n=1.5, c="n/e"))
    history.load(row("a", 3, c="n/e"))
    history.undo(1)
    history.check(row("a", 1, n=1), row("a", 3, c="n/e"))
    history.undo(2)
    history.archive(row("a", 4, n=2))
    schemas = []
    history.change(Load(lambda schema: schemas.append(schema) or []), is_confirmed=False)
    assert schemas[0].field("n").type == pa.int64() and "c" not in schemas[0].names
    history.undo(4)
    history.undo(3)
    history.check(row("a", 1, n=1), row("a", 2, n=1.5, c="n/e"), row("a", 3, c="n/e"), row("a", 4, n=2))


def test_an_undo_keeps_a_column_that_only_its_restored_rows_use(history):
    history.archive(row("a", 1, n=1))
    history.load(row("a", 2, c="loaded"))
    history.archive(row("a", 3, c="live"))
    history.load(row("a", 3, c="replaced"), replace=True)
    history.undo(1)
    history.undo(2)
    history.check(row("a", 1, n=1), row("a", 3, c="live"))


STARTS = [f"{hour:02}:00" for hour in range(24)]
NUMBERS = [str(number) for number in range(25)]


@pytest.mark.parametrize(
    ("titles", "day", "values"),
    [
        (STARTS, "2026-03-02", NUMBERS[:24]),
        ([*STARTS[1:], "24:00"], "2026-03-02", NUMBERS[:24]),
        ([f"[{clock}]" for clock in (*STARTS[1:], "00:00")], "2026-03-02", NUMBERS[:24]),
        ([f"{clock}-{clock[:2]}:59" for clock in STARTS], SPRING, NUMBERS[:23]),
        (STARTS, SPRING, [*NUMBERS[:23], ""]),
        (STARTS, SPRING, ["0", "1", "", *NUMBERS[2:23]]),
        (STARTS, AUTUMN, NUMBERS),
        ([*STARTS[:3], *STARTS[2:]], AUTUMN, NUMBERS),
        ([*STARTS[:3], *STARTS[2:]], "2026-03-02", ["0", "1", "2", "", *NUMBERS[3:24]]),
        ([*STARTS, "02:00"], AUTUMN, ["0", "1", "2", *NUMBERS[4:], "3"]),
        ([f"H{number}" for number in range(1, 26)], AUTUMN, NUMBERS),
        ([f"H{number}" for number in range(1, 26)], SPRING, [*NUMBERS[:23], "", ""]),
        ([f"H{number}" for number in range(1, 26)], "2026-03-02", [*NUMBERS[:24], ""]),
    ],
)
def test_a_row_may_have_the_intervals_of_a_day(titles, day, values):
    content = f"Meter;Day;Total;{';'.join(titles)}\nm;{day};99;{';'.join(values)}\n"
    midnight = datetime.fromisoformat(day).replace(tzinfo=BERLIN).astimezone(UTC)
    expected = every(60, midnight.isoformat(), len(list(filter(None, values))))
    assert read(content, "--key-column Meter")[0] == [("m", text, "value", n) for n, text in enumerate(expected)]


INFLUX = (
    "#group,false,false,true,false,false,true,true\r\n#datatype,string,long,dateTime,dateTime,double,string,string\r\n"
    "#default,_result,,,,,,a\r\n,result,table,_start,_time,_value,_field,meter\r\n"
    ",,0,2026-01-01T00:00:00Z,2026-03-02T00:00:00Z,1.5,kwh,\r\n\r\n"
    "#datatype,string,long,string,string,dateTime,string,string\r\n,result,table,meter,site,_time,_field,_value\r\n"
    ',,1,b,north,2026-03-02T00:00:00Z,mode,"x,\ny"\r\n\r\n'
)
WINCC = (
    '"VarName";"TimeString";"VarValue";"Validity";"Time_ms"\n"a";"02.03.2026 01:00:00";1,5;1;46083041666,6\n'
    '"b";"02.03.2026 01:00:00";0;0;46083041666,6\n"$RT_OFF$";"02.03.2026 01:00:01";0;2;46083041667,6\n'
    '"$RT_COUNT$";4;;;\n'
)
SHEET = [["Plant"], [], ["Date", "Time", "kwh", "mode"], [datetime.fromisoformat("2026-03-02"), time(1), 1.234, "2,5"]]
KWH, MODE = ("a", "03-02 00:00", "kwh", 1.5), ("b", "03-02 00:00", "mode", "x,\ny")


@pytest.mark.parametrize(
    ("content", "command", "expected"),
    [
        (INFLUX, "--key-column meter", [KWH, MODE]),
        (WINCC, "--field kwh=value", [KWH]),
        (workbook(notes=[["Hello"]], data=SHEET), "--key a", [(*KWH[:3], 1.234), (*KWH[:2], "mode", 2.5)]),
        (f"time,a,b\n{T},1.5,Auto\n", "--signals {key} --field kwh=value", [KWH, (*MODE[:2], "kwh_text", "Auto")]),
        (
            f"time,tag,value\n{T},b,Auto\n{T},a,1.5\n{T},c,unavailable\n",
            "--signal-column tag --signals {key}",
            [(*KWH[:2], "value", 1.5), (*MODE[:2], "value_text", "Auto")],
        ),
    ],
    ids=range(5),
)
def test_the_layouts_of_tools(content, command, expected):
    assert read(content, command)[0] == expected


@pytest.mark.parametrize(
    ("values", "verdict"),
    [
        ("1.100000E-2 1.25", "unfinished"),
        ("1.10 2.25 2.50 3.5", "unfinished"),
        ("1.5 2.25 3.", "unfinished"),
        (" ".join(map(str, range(29100, 29112))) + " 291", "no line end"),
        ('1 2 "3', "unfinished"),
        ("1.25 2.75 3.5", "no line end"),
        (" ".join(map(str, range(29100, 29112))) + " 0", "no line end"),
        ("1.10 2.25 3.50", ""),
        ('1.10 2.25 "3"', ""),
        ("100 0 100 0", ""),
    ],
)
def test_only_a_last_line_that_looks_cut_is_omitted(values, verdict):
    content = "time,v" + "".join(f"\n2026-03-02 01:{n:02},{text}" for n, text in enumerate(values.split()))
    readings, warnings = read(content)
    assert len(readings) == len(values.split()) - (verdict == "unfinished")
    assert verdict in warnings
    assert verdict or not warnings
    if verdict == "unfinished":
        with pytest.raises(Refused, match="looks unfinished"):
            produced_times(content, "")
    else:
        assert len(produced_times(content, "")) == len(readings)


DAY_TITLES = f"Day;{';'.join(STARTS)}\n2026-03-02{';1' * 24}\n"
# The file, the options, the start of the cause, and whether `hw topic produce` has the same problem.
REFUSALS = [
    (counted("t", [T, f"{SPRING} 02:00"]), "--field time=t", "line 3: '2026-03-29 02:00' does not exist", True),
    (counted("t", on(SPRING, "01:00 02:00 03:00")), "", "line 3: '2026-03-29 02:00' does not exist", False),
    (
        counted("At (h)", on("26.10.2025", "00:00 02:00 04:00")),
        "--field 'time=\"At (h)\"'",
        "line 3: 2025-10-26 02:00 occurs twice",
        True,
    ),
    (counted("t", ["01/02/2026 08:00"]), "--field 'time=t zone=UTC'", "line 2: the order of day and month", True),
    (counted("t", ["2603020800"]), "--field time=t", "line 2: '2603020800' could be a date", False),
    (counted("t", ["999999999"]), "--field time=t", "line 2: '999999999' is not a plausible", False),
    (counted("t", [T]), "--field 'time=t format=%d.%m.%Y'", f"line 2: '{T}' is not a valid time", True),
    (counted("t", [f"{T} CST"]), "--field time=t", "line 2: 'CST' is not an abbreviation", True),
    (counted("t_CET", [T, "2026-07-01 08:00"]), "--field time=t_CET", "line 3: the file states 't_CET'", True),
    (counted("t_UTC", [T]), "--field 'time=t_UTC zone=+01:00'", "line 2: the file states 't_UTC'", True),
    ("Time zone: UTC+1\n\nt;v\n2026-07-01 08:00;1\n", "--field time=t", "line 4: the file states", True),
    (
        "Time zone: Pacific Standard Time\n\nt;v\n2026-07-01 08:00;1\n",
        "--field time=t",
        "line 4: the file states",
        True,
    ),
    (f"Time zone: Kabul\n\nt;v\n{T};1\n", "--field time=t", "line 4: the zone in .* is not understood", True),
    (counted("t_ET", [T]), "--field time=t_ET", "line 2: the zone in 't_ET' is not understood", True),
    (counted("t_est", ["2026-07-01 08:00"]), "--field time=t_est", "line 2: the file states 't_est'", True),
    (counted("Date;HH;MM", ["2026-07-01;8;5", "2026-07-01;9;5"]), "", "line 2 of export and line 3 of export", False),
    (f"t;AM/PM;v\n{T};PM;1\n", """--field 'time=t format="%Y-%m-%d %H:%M"'""", "'AM/PM' is part of the time", True),
    (
        f",result,table,_time,_value,_field,_measurement\n,,0,{T},1,v,celsius\n,,1,{T}:05,60,v,humidity\n",
        "",
        "line 3: 'celsius' and 'humidity' of '_measurement' would merge",
        False,
    ),
    (workbook(data=[["time", "v", "w"], [T, 1.5, "#CALC!"]]), "", "line 2 has a formula without", True),
    (f"Sent;Read;v\n{T};{T};1\n", "", "its time column is unknown", False),
    (f"time;v\n{T};1\n\n{T}:01;OVER\n{T}:02;2\n", "", "line 4.* contains 'OVER'", True),
    (f"time;v\n{T};1\n{T}:01;2 kW\n", "", "line 3.* contains '2 kW'", True),
    (f"time;v\n{T};1\n{T}:01;OVER\n", "--field 'v=v int'", "line 3: field `v`: 'OVER'|line 3.*'OVER'", False),
    (f"time;v\n{T};1\n{T}:01;1,234\n", "", "line 3: 1,234 in the column 'v' could have", True),
    (f"time;v\n{T};1\n{T}:01;2\n{T}:02;3\n{T}:03;4;5\n", "", "fields on line 5", True),
    (f"{T};1\n", "", "line 1 looks like data", True),
    (f"time;m;s;n;x\n{T};a;kwh;n;1\n", "--signal-column s", "its value column is unknown", False),
    (counted("time;m", [f"{AUTUMN} 02:00;{name}" for name in "xyxy"]), "", "lines 2 to 5 have the same key", False),
    (f"time;m;v\n{T};x;1\n{T};y;2\n", "", "line 2 of export and line 3 of export", False),
    (f"time;m;s;v\n{T};m;in;1\n{T};m;out;2\n", "--key-column m", "line 2 of export and line 3 of export", False),
    (f"{DAY_TITLES}{SPRING}{';1' * 24}\n", "", "line 3: 2026-03-29 has 23 intervals", False),
    (f"{DAY_TITLES}{AUTUMN}{';1' * 24}\n", "", "line 3: 2025-10-26 has 25 intervals", False),
    (workbook(notes=[[T]], data=SHEET), "", "it has the sheets notes, data", True),
    (workbook(data=[["time", "v", "w"], [T, "1,234", 1.5]]), "", "line 2: 1,234 could have", True),
]


def remedies(error):
    options = re.findall(r"`(--[^`]+)`", error.hint)
    assert options
    return options


@pytest.mark.parametrize(("content", "options", "cause", "is_shared"), REFUSALS, ids=range(len(REFUSALS)))
def test_each_printed_remedy_works_when_it_is_appended(history, content, options, cause, is_shared):
    def preview(command):
        exports = exports_of(content, command if "--key" in command else f"--key a {command}")
        return history.change(Load(exports.read, explain=exports.explain), is_confirmed=False).correction.added

    for run in [preview, lambda command: produced_times(content, command)][: 1 + is_shared]:
        with pytest.raises(Refused, match=cause) as refusal:
            run(options)
        for remedy in remedies(refusal.value):
            if not remedy.startswith("--header-line 1"):  # this file has no header to confirm
                assert run(f"{options} {remedy}"), remedy


def test_remedies_for_the_options_themselves_work():
    content = f"Hour Start;Meter;v\n{T};press;1\n"
    for wrong, kept in (("--key a --field 'time=Hour Start zone=UTC'", "--key a"), ("", "")):
        with pytest.raises(Refused) as refusal:
            read(content, wrong)
        assert all(read(content, f"{kept} {remedy}")[0] for remedy in remedies(refusal.value))
    with pytest.raises(Refused, match="occurs twice on line 3") as refusal:
        produced_times(content := "Title\n\na;a\n1;2\n", "")
    assert produced_times(content, remedies(refusal.value)[0])


@pytest.mark.parametrize("pattern", ["%m/%d/%y %I:%M %p", "%d.%m.%Y %H:%M %Z", "%b %d, %Y %H:%M:%S.%f%z"])
def test_a_long_file_is_read_like_a_short_one(pattern):
    start = datetime(2025, 10, 10, tzinfo=UTC)
    texts = [(start + timedelta(hours=n)).astimezone(BERLIN).strftime(pattern) for n in range(600)]
    assert times_by_value(counted("time", texts)) == every(60, start.isoformat(), 600)


def test_a_first_part_of_new_year_does_not_decide_the_order_of_dates(monkeypatch):
    monkeypatch.setattr(cells, "CHUNK_CHARACTERS", 1)
    with pytest.raises(Refused, match="line 3: the order of day and month"):
        read(counted("time", ["01/01/2026 08:00", "01/02/2026 08:00"]))


@pytest.mark.parametrize("chunk", [1, 40, 1 << 20])
def test_a_refusal_has_the_line_in_any_part_of_a_file(monkeypatch, chunk):
    monkeypatch.setattr(cells, "CHUNK_CHARACTERS", chunk)
    with pytest.raises(Refused, match="line 8: the column 'v'"):
        read(f'Title\r\n\r\ntime;v;s\r\n{T};1;x\r\n\r\n{T};1;"x\ny"\r\n{T};E1;x\r\n{T};1;x\r\n')


@pytest.mark.parametrize(
    ("content", "command", "names"),
    [
        (f"time,m,kwh\n{T},M 1,1.5\n", "--key-column m", "Old name;New name;Remark\nM 1;a;x\n"),
        (f"time,tag,value\n{T},FT1.PV,1.5\n{T},FT2.PV,2\n", "--signal-column tag", "tag,key,field\nFT1.PV,a,kwh\n"),
        (f"time,FT1,FT2\n{T},1.5,2\n", "--field kwh=value", workbook(names=[["old", "key"], ["FT1", "a"]])),
        (f"time,E (kWh)\n{T},1.5\n", "--key a", "old,field\nE (kWh),kwh\n"),
    ],
    ids=range(4),
)
def test_a_load_takes_new_names_from_a_list(content, command, names):
    assert read(content, command, names)[0] == [KWH]


@pytest.mark.parametrize(
    ("names", "cause"),
    [
        ("a,b\nc,d\n", "no header"),
        ("old,key\n", "no names"),
        ("old,new,key\na,b,c\n", "its titles are"),
        ("old,key\na,b\na,c\n", "line 3: 'a' already has"),
        ("old,key\na,b\nc,\n", "line 3: '' is not valid"),
        ("old,key\na,#N/A\n", "line 2: '#N/A' is not valid"),
        ("old,key\na,b,c\nd,e\n", "line 2 has more cells"),
    ],
)
def test_a_doubtful_list_is_refused(names, cause):
    with pytest.raises(Refused, match=cause):
        read_names(named(names))


def test_a_correction_renames_all_keys_of_a_list_at_once(history):
    before = [
        row("a", 1, v=1),
        row("b", 1, v=2),
        row("c", 1, v=3),
        row("d", 1, v=4),
        row("a", 3, v=5),
        row(None, 1, v=6),
    ]
    history.archive(*before)
    names = {"a": "b", "b": "a", "c": "it's", "d": "d", "absent": "x"}
    outcome = history.change(Rename(RowSelection(range(at(0), at(2))), names))
    assert outcome.warnings == ["no selected row has 1 name of the list, such as 'absent'"]
    history.check(row("b", 1, v=1), row("a", 1, v=2), row("it's", 1, v=3), *before[3:])
    history.undo(1)
    history.check(*before)
    with pytest.raises(Refused):
        history.change(Rename(RowSelection(), {"c": "d"}))
    history.change(Rename(RowSelection(keys=("c",)), {"c": "d", "a": "z"}, replace=True))
    history.check(*before[:2], row("d", 1, v=3), *before[4:])


def test_damaged_exports_are_read_or_refused():
    chance, accepted = random.Random(1), 0
    dated = counted("Date (CET/CEST)", on("26.10.2025", "01:00 02:00 02:00 24:00")) + "Total;6"
    samples = [INFLUX.encode(), WINCC.encode(), dated.encode(), f"{DAY_TITLES}{AUTUMN}{';1' * 25}\n".encode()]
    for content in [*samples, workbook(data=SHEET)] * 60:
        start = chance.randrange(len(content))
        damaged = content[:start] + bytes([chance.choice(b'";,.:#\r\n 09Z-')]) + content[start + chance.randrange(3) :]
        damaged = damaged[: chance.choice([None, None, start + 1])]
        with suppress(Refused):
            accepted += bool(read(damaged)[0])
        with suppress(Refused):
            produced_times(damaged, "--field time=" + chance.choice(["_time", "TimeString", "Day"]))
    assert accepted > 50
