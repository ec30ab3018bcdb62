"""CSV files as spreadsheets and data loggers save them."""

import csv
import io
import json
import random
from contextlib import suppress

import pytest

from headworks.errors import Refused
from headworks.operations.topics.csv_import import CsvTable
from headworks.tabular.layout import CsvOptions


def parse(content, **options):
    data = content if isinstance(content, bytes) else content.encode()
    return [json.loads(record.value) for _, record in CsvTable(io.BytesIO(data), CsvOptions(**options))]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "cp1252"])
@pytest.mark.parametrize(("delimiter", "decimal"), [",.", ",,", ";,", ";.", "\t,", "|."])
@pytest.mark.parametrize("titles", [[], [["Export, March", "", "", ""]], [["Logger"], ["Serial", "17"], []]])
def test_every_dialect_gives_the_same_records(encoding, delimiter, decimal, titles):
    text = io.StringIO()
    rows = [["01067", 'Größe; "a",\nb', f"-4{decimal}5", "TRUE"], [], ["", "", "", ""], ["10115", "NA", "NA", ""]]
    csv.writer(text, delimiter=delimiter).writerows([*titles, ["zip", "note", "°C", "ok"], *rows])
    option = None if encoding.startswith("utf-8") else encoding
    assert parse(text.getvalue().encode(encoding), encoding=option) == [
        {"zip": "01067", "note": 'Größe; "a",\nb', "°C": -4.5, "ok": True},
        {"zip": "10115", "note": "NA", "°C": None, "ok": None},
    ]


@pytest.mark.parametrize(
    ("content", "record"),
    [
        ("a;b\n1.234;2,5", {"a": 1234, "b": 2.5}),
        ("a,b\n1.234,9007199254740993", {"a": 1.234, "b": 9007199254740993}),
        ("sep=;\na,x;b\n1,5;2", {"a,x": 1.5, "b": 2}),
        (";a;b;\n;192.168.100.200;+4930123456;\n\x1a", {"a": "192.168.100.200", "b": "+4930123456"}),
        (',a\r0,="007"\r', {"column_1": 0, "a": "007"}),
        ("a\n1", {"a": 1}),
    ],
)
def test_csv_values_are_parsed(content, record):
    assert parse(content) == [record]


@pytest.mark.parametrize(
    ("content", "option", "options", "last"),
    [
        ("a;b\nx;1,234", "--decimal", {"decimal": ","}, {"a": "x", "b": 1.234}),
        ("a;b\n1.10;1,5", "--decimal", {"decimal": ","}, {"a": "1.10", "b": 1.5}),
        ("a;b,c\nx;y,z", "--delimiter", {"delimiter": ";"}, {"a": "x", "b,c": "y,z"}),
        ("1;2\n3;4", "--columns", {"columns": "a,b"}, {"a": 3, "b": 4}),
        ("a,2026\nx,4", "--header-line", {"header_line": 1}, {"a": "x", "2026": 4}),
        ("a,a\n1,2", "--columns", {"columns": "a,b", "header_line": 1}, {"a": 1, "b": 2}),
        ("a,b\nx,y\n1,2", "--data-line", {"header_line": 1, "data_line": 3}, {"a": 1, "b": 2}),
        ("a,b\nx,2\nTotal,2", "--last-line", {"last_line": 2}, {"a": "x", "b": 2}),
        ("a,b\n1,2\n3,OVER", "--null", {"nulls": ("OVER",)}, {"a": 3, "b": None}),
        ("a,b\n1,2a\n3,4", "--string", {"strings": ("b",)}, {"a": 3, "b": "4"}),
        ("name\nx, y\nv, w", "--delimiter", {"delimiter": ";"}, {"name": "v, w"}),
        ("a,b\nнасос,1".encode("cp1251"), "--encoding", {"encoding": "cp1251"}, {"a": "насос", "b": 1}),
        ("a,b\n°C,1".encode("cp1252"), "--encoding windows-1252", {"encoding": "windows-1252"}, {"a": "°C", "b": 1}),
        ("a,b\nx,1".encode("utf-16"), "--encoding utf-16", {"encoding": "utf-16"}, {"a": "x", "b": 1}),
        ("a,b\nx,1".encode("utf-16-le"), "--encoding utf-16-le", {"encoding": "utf-16-le"}, {"a": "x", "b": 1}),
    ],
)
def test_the_suggested_option_resolves_an_ambiguous_file(content, option, options, last):
    with pytest.raises(Refused) as error:
        parse(content)
    assert option in error.value.hint
    assert parse(content, **options)[-1] == last


@pytest.mark.parametrize("last", ["3", "3,4,5", '3,"4', "3,\0", "3," + "x" * 600_000], ids=len)
def test_a_damaged_last_line_is_rejected(last):
    with pytest.raises(Refused, match="line 5002"):
        parse("a,b\n" + "1,2\n" * 5000 + last)


@pytest.mark.parametrize("end", [b"\n", b"\r", b"\r\n"])
@pytest.mark.parametrize("last", [b"3,\xb0C", "3,°".encode()[:-1]])
def test_an_undecodable_line_is_named_before_any_record_is_read(end, last):
    content = b"\xef\xbb\xbfa,b" + end + (b"1,2" + end) * 300_000 + last
    with pytest.raises(Refused, match="line 300002 is not valid UTF-8"):
        CsvTable(io.BytesIO(content), CsvOptions())


def test_random_input_gives_json_or_an_error():
    pieces = [*(bytes([byte]) for byte in b',,;\t\n\n\r" .-+e0112ab=\xff\xfe\0'), b"true", b"NA", b"000", b"sep="]
    generator, count = random.Random(1), 0
    for _ in range(3000):
        with suppress(Refused):
            start = generator.choice([b"", b"a\n", b"a;b\n1;"])
            count += len(parse(start + b"".join(generator.choices(pieces, k=generator.randrange(12)))))
    assert count > 100


TOA5 = """"TOA5","Mast","CR1000X","4711","CR1000X.Std.05","CPU:mast.CR1X","1234","Table10"
"TIMESTAMP","RECORD","AirT","RH"
"TS","RN","Deg C","%"
"","","Avg","Smp"
"2025-10-26 02:50:00",1,"NAN",-7999
"2025-10-26 02:00:00",2,"NAN",81.5
"""


def test_a_column_of_placeholders_is_null_and_a_logger_file_needs_no_options():
    assert parse(TOA5)[1] == {"TIMESTAMP": "2025-10-26 02:00:00", "RECORD": 2, "AirT": None, "RH": 81.5}


def test_an_error_code_does_not_turn_numbers_into_text_silently():
    with pytest.raises(Refused, match="is numeric, but line 2 contains 'OVER'"):
        parse("a,b\n1,OVER\n2,OVER\n3,OVER\n4,9.5\n5,12.5\n")
    table = CsvTable(io.BytesIO(b"a,b\n1,A\n2,B\n3,7\n"), CsvOptions())
    assert table.warnings == ["the column 'b' has numbers, but is imported as text because of 'A'"]


def test_fields_set_types_and_times():
    fields = ("time=TIMESTAMP zone=Europe/Berlin", "celsius=AirT float", "humidity=RH * 0.01 null=-7999")
    content = TOA5.replace('"2025', '"2025-10-26 01:50:00",0,4,80\n"2025', 1)
    _, first, second = [record for _, record in CsvTable(io.BytesIO(content.encode()), CsvOptions(fields=fields))]
    assert (first.timestamp_ms, second.timestamp_ms) == (1761439800_000, 1761440400_000)  # the clocks went back
    assert [json.loads(record.value)["humidity"] for record in (first, second)] == [None, 0.815]
    assert json.loads(dict(first.headers)["hw-types"])["celsius"] == "float64"
    rows = parse("Datum;T (°C);Nr\n31.01.2026 08:00;1.004,5;007\n", fields=("t='T (°C)' float", "*=."))
    assert rows == [{"t": 1004.5, "Datum": "31.01.2026 08:00", "Nr": "007"}]


@pytest.mark.parametrize(
    ("field", "message"),
    [
        ("t=b float", "line 3: field `t`: 'E17' is not a valid float64"),
        ("time=a", "line 3: field `time`: 1970-01-01T00:00:05"),
        ("t=c float", "it has no column 'c'"),
        ("t=b double", "invalid --field: unexpected `double`"),
    ],
)
def test_a_value_that_a_field_cannot_interpret_rejects_the_file(field, message):
    with pytest.raises(Refused, match=message):
        parse("a,b\n2026-01-01 00:00:00,1\n1970-01-01 00:00:05,E17\n", fields=(field, "s=b text"))


def test_a_numeric_marker_matches_every_spelling_of_the_number():
    assert [row["a"] for row in parse(b"a,b\n-9999.0,D\n2.5,D\n", nulls=("-9999",))] == [None, 2.5]
    assert [row["c"] for row in parse(b"a;b\n-999,90;E\n2,5;E\n", fields=("c=a float null=-999,9",))] == [None, 2.5]


def timestamps(content, **options):
    table = CsvTable(io.BytesIO(content.encode()), CsvOptions(**options), finds_time=True)
    return [(record.timestamp_ms, json.loads(record.value)) for _, record in table]


@pytest.mark.parametrize(
    ("content", "options", "time_ms"),
    [
        ("time;kg\n2026-03-02T08:00:00Z;4,5", {}, 1772438400_000),
        ("Datum;Uhrzeit;kg\n02.03.2026;08:00;4,5", {}, 1772438400_000),
        ("timestamp;kg\n1772438400;4,5", {"fields": ("kg=kg float",)}, 1772438400_000),
        ("hired;kg\n2026-03-02;4,5", {"strings": ("hired",)}, 0),
        ("sensor;kg\na;4,5", {}, 0),
    ],
)
def test_the_time_column_is_detected_and_stays_a_field(content, options, time_ms):
    ((timestamp_ms, fields),) = timestamps(content, **options)
    assert (timestamp_ms, [fields]) == (time_ms, parse(content, **options))


@pytest.mark.parametrize(
    ("content", "problem"),
    [
        ("made,sold\n2026-03-02,2026-03-04", "its time column is unknown"),
        ("time,kg\n2126-03-02 08:00,1", "in the future"),
        ("time,kg\nlate,1", "late"),
    ],
)
def test_a_doubtful_time_column_is_refused(content, problem):
    with pytest.raises(Refused, match=problem) as refusal:
        timestamps(content)
    assert "--string COLUMN" in refusal.value.hint
