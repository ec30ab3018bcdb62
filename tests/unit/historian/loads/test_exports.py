"""`hw topic load` reads each layout and format to the right keys, instants and values, or refuses the file."""

import io
import random
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from zoneinfo import ZoneInfo

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from headworks.errors import Refused
from headworks.historian.loads import cells
from headworks.historian.loads.readings import Exports
from headworks.historian.loads.shapes import ExportOptions
from headworks.operations.topics.csv_import import CsvTable
from headworks.tabular.columns import Column
from headworks.tabular.layout import CsvOptions
from support.history import rows_of

BERLIN, T, T_MS = ZoneInfo("Europe/Berlin"), "2026-03-02 01:00", 1_772_409_600_000


def read(content, **options):
    """The key, time, field and value of each cell."""
    file = io.BytesIO(content.encode() if isinstance(content, str) else content)
    file.name = "export"
    csv = CsvOptions(**{name: options.pop(name) for name in CsvOptions._fields if name in options})
    files = Exports([file], ExportOptions(csv, **options), BERLIN, lambda _: None).read(pa.schema([]))
    rows = [row for tables in files for table in tables for row in rows_of(table)]
    items = [(row["key"], row["time"], *item) for row in rows for item in list(row.items())[2:]]
    return [cell for cell in items if cell[2] != "headers" and cell[3] is not None]


def values(texts, **options):
    return [cell[3] for cell in read("time;v\n" + "".join(f"{T};{text}\n" for text in texts), key="a", **options)]


def parquet(*, int96=False, **columns):
    pq.write_table(pa.table(columns), file := io.BytesIO(), use_deprecated_int96_timestamps=int96)
    return file.getvalue()


@pytest.mark.parametrize(
    ("content", "options"),
    [
        (f"time,meter,kwh\n{T},a,1.5\n,,\n{T},b,2\n{T},c,\n", {"key_column": "meter"}),
        (f"Timestamp;a;b;c;\r\n{T};1,5;2;NaN;\r\n", {"signals": "{key}", "fields": ("kwh=value",)}),
        (f'time, "a.kwh", "b.kwh", remark\n{T}, "1.5", 2, "x\ny"\n', {"signals": "{key}.{field}"}),
        (
            f"time,tag,value,q\n{T},p/a.kwh,1.5,Good\n{T},p/b.kwh,2,Good\n{T},p/c.kwh,I/O Timeout,Bad\n",
            {"signal_column": "tag", "signals": "*/{key}.{field}", "only": ("q=Good",)},
        ),
        (
            f"time,m,s,x\n{T},a,kwh,1.5\n{T},b,kwh,2\nTotal,,,3\n",
            {"key_column": "m", "signal_column": "s", "last_line": 3},
        ),
        (
            "Logger\n\nDate\tTime\tm\tWh\n2.3.26\t01:00\ta\t1500\n2.3.26\t01:00\tb\t2000".encode("utf-16"),
            {"encoding": "utf-16", "fields": ("key=m", 'time=format="%d.%m.%y %H:%M"', "kwh=Wh * 0.001")},
        ),
        (
            parquet(
                key=pa.array(["a", "b", "c"]).dictionary_encode(),
                time=pa.array([(T_MS + 3_600_000) * 10**6 + 7] * 3, pa.timestamp("ns")),
                kwh=[1.5, 2, float("nan")],
            ),
            {},
        ),
        (parquet(time=[T_MS], a=[1.5], b=[2], c=[-99]), {"signals": "{key}", "fields": ("kwh=value null=-99",)}),
    ],
    ids=range(8),
)
def test_all_layouts_give_the_same_readings(content, options):
    assert read(content, **options) == [("a", T_MS, "kwh", 1.5), ("b", T_MS, "kwh", 2)]


@pytest.mark.parametrize(
    ("text", "definition"),
    [
        ("2026-03-02T00:00:00.250Z", ""),
        ("2026-03-02 03:00:00.25+03:00", ""),
        ("2026-03-02 00:00:00.25 UTC", ""),
        ("2026-03-02 02:00:00.250999", "zone=+02:00"),
        ("1772409600250000", ""),
        ("1772409600.25", ""),
        ("3/2/2026 1:00:00.25 AM", 'format="%m/%d/%Y %I:%M:%S.%f %p"'),
        ("02-Mar-26 05:00:00.25 +0500", 'format="%d-%b-%y %H:%M:%S.%f %z"'),
    ],
)
def test_time_formats(text, definition):
    assert read(f"t;v\n{text};1\n", key="a", fields=(f"time=t {definition}",)) == [("a", T_MS + 250, "v", 1)]


@pytest.mark.parametrize(
    ("text", "pattern"),
    [
        ("2026030201", "%Y%m%d%H"),
        ("202603020100", "%Y%m%d%H%M"),
        ("20260302010000", "%Y%m%d%H%M%S"),
        ("2603020100", "%y%m%d%H%M"),
        ("260302010000", "%y%m%d%H%M%S"),
        ("02032026010000", "%d%m%Y%H%M%S"),
    ],
)
def test_the_digits_of_a_date_are_not_read_as_a_unix_time(text, pattern):
    for content in (f"time;v\n{text};1\n", parquet(time=[int(text)], v=[1])):
        with pytest.raises(Refused, match="a date or a Unix time") as refusal:
            read(content, key="a")
        assert f"format={pattern}'" in refusal.value.hint
        assert read(content, key="a", fields=(f"time=time format={pattern}",)) == [("a", T_MS, "v", 1)]


@pytest.mark.parametrize("number", [999_999_999, 639_028_224_000_000_000, 260_302_010_000.5])
def test_an_early_unix_time_needs_its_unit(number):
    with pytest.raises(Refused, match="Unix time"):
        read(parquet(time=[number], v=[1]), key="a")
    assert read("time;v\n999999999;1\n", key="a", fields=("time=time format=s",)) == [("a", 999_999_999_000, "v", 1)]


def test_int96_times_need_a_zone():
    content = parquet(int96=True, time=pa.array([T_MS], pa.timestamp("ms", "UTC")), v=[1])
    with pytest.raises(Refused, match="INT96") as refusal:
        read(content, key="a")
    assert "'time=time zone=UTC'" in refusal.value.hint
    assert read(content, key="a", fields=("time=time zone=UTC",)) == [("a", T_MS, "v", 1)]


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        ("(3.75)", "leading minus"),
        ("1,003.75-", "leading minus"),
        ("3.75 m3", "remove units"),
        ("<0.5", "remove units"),
        ("-$3.75", "remove units"),
        ("E01", "--null"),
        ("-1.#IND", "--null"),
    ],
)
def test_null_is_not_suggested_for_a_real_value(text, advice):
    column = Column("v", None, (), is_string=False)
    column.observe(2, "1.5")
    column.observe(3, text)
    for attempt in (column.choose_type, lambda: values(["1.5", text])):
        with pytest.raises(Refused) as refusal:
            attempt()
        assert advice in refusal.value.hint
        assert ("--null" in refusal.value.hint) == (advice == "--null")


@pytest.mark.parametrize("options", [{"only": ("q=good",), "signals": "{key}.{field}"}, {"signals": "{key}/{field}"}])
def test_a_filter_that_matches_nothing_is_refused(options):
    header = "time,tag,value,q\n"
    content = f"{header}{T},a.v,1,Good\n"
    with pytest.raises(Refused, match="no reading matches"):
        read(content, signal_column="tag", **options)
    assert read(header, signal_column="tag", **options) == []
    assert read(content, signal_column="tag", signals="{key}.{field}", period=range(T_MS)) == []


@pytest.mark.parametrize(
    ("texts", "options", "expected"),
    [
        (["1.234", "1.234,5", "unavailable"], {}, [1234, 1234.5]),
        (["9007199254740993", "NA", "+5"], {}, [2**53 + 1, 5]),
        (["10115", "01067"], {}, ["10115", "01067"]),
        (["TRUE", "false", "n/a"], {}, [True, False]),
        (["-9999.0", "Bad", "1e3"], {"nulls": ("-9999", "bad")}, [1000]),
        (["3", "08"], {"fields": ("v=* 0.1",)}, [0.3, 0.8]),
        (["on", "0"], {"fields": ("v=bool",)}, [True, False]),
        (["0,10"], {"fields": ("v=decimal(5,2)",)}, [Decimal("0.10")]),
    ],
)
def test_values(texts, options, expected):
    assert values(texts, **options) == expected


@pytest.mark.parametrize("chunk", [1, 1000])
@pytest.mark.parametrize(
    ("rows", "reason"),
    [
        (f"{T};OVER", "contains 'OVER'"),
        (f"{T};0x10", "contains '0x10'"),
        (f"{T};1,234", "decimal or a thousands"),
        (f"{T};1,5\n{T};1.5", "contains '1.5'"),
        (f"{T};1;2", "fields on line 5"),
        (f'{T};"1\n{T};2', "not valid CSV"),
        ("2026-02-30 01:00;1", "not a valid time"),
        ("2026-03-29 02:30;1", "does not exist"),
        ("2026-10-25 02:30;1", "occurs twice"),
        ("46083.5;1", "not a plausible"),
        (";1", "line 5: the time is missing"),
    ],
)
def test_a_doubtful_row_rejects_the_file(monkeypatch, chunk, rows, reason):
    monkeypatch.setattr(cells, "CHUNK_CHARACTERS", chunk)
    with pytest.raises(Refused, match=reason):
        read("time;v\r\n" + f"{T};1\r\n" * 3 + rows, key="a", header_line=1, delimiter=";")


@pytest.mark.parametrize("minutes", [15, 30, 60])
@pytest.mark.parametrize("by_key", [False, True])
@pytest.mark.parametrize("newest_first", [False, True])
def test_the_repeated_hour_is_read_from_the_order_of_the_rows(minutes, by_key, newest_first):
    starts = (datetime(2024, 10, 26, 21, tzinfo=UTC), datetime(2025, 10, 25, 21, tzinfo=UTC))
    rows = [(start + timedelta(minutes=n), key) for start in starts for n in range(0, 480, minutes) for key in "ab"]
    rows.sort(key=lambda row: row[::-1] if by_key else row, reverse=newest_first)
    lines = (f"{at.astimezone(BERLIN):%F %R},{key},{at.timestamp() * 1000:.0f}\n" for at, key in rows)
    content = "time,key,ms\n" + "".join(lines)
    assert [cell[1] == cell[3] for cell in read(content)] == [True] * len(rows)
    produced = CsvTable(io.BytesIO(content.encode()), CsvOptions(key_column="key", fields=("time=time",)), (), BERLIN)
    assert [record.timestamp_ms for _, record in produced] == [at.timestamp() * 1000 for at, _ in rows]


@pytest.mark.parametrize(("choice", "hours"), [("first", [23, 0, 2]), ("second", [23, 1, 2]), ("skip", [23, 2])])
def test_an_undecidable_hour_needs_a_choice(choice, hours):
    content = "time,v\n" + "".join(f"2025-10-26 0{hour}:00,1\n" for hour in (1, 2, 3))
    assert [cell[1] // 3_600_000 % 24 for cell in read(content, key="a", repeated_hour=choice)] == hours
    with pytest.raises(Refused, match="occurs twice"):
        CsvTable(io.BytesIO(content.encode()), CsvOptions(fields=("time=time",)), (), BERLIN)


def test_damaged_files_are_refused_or_read_alike_by_both_parsers(monkeypatch):
    chance, accepted = random.Random(1), 0
    text = ("time;key;v;s\n" + f'{T};a;1,5;"x;y"\n{T};b;-2;z\n' * 3).encode()
    for content in [text] * 150 + [parquet(key=["a"], time=[T_MS], v=[1.5])] * 50:
        at = chance.randrange(len(content))
        damaged = content[:at] + bytes([chance.choice(b'";,.\r\n\0\xff 09e-')]) + content[at + chance.randrange(2) :]
        with suppress(Refused), monkeypatch.context() as patch:
            fast = read(damaged)
            patch.setattr(cells.CsvCells, "_parsed", lambda *_: None)
            assert read(damaged) == fast
            accepted += 1
    assert accepted > 20
