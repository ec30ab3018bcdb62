"""Parquet files hold every record with its exact values, and a directory of them can be read as one table."""

import subprocess
from collections.abc import Sequence
from datetime import UTC, date, datetime, time
from decimal import Decimal
from pathlib import Path
from typing import Any

import duckdb
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from headworks.connectors.parquet.runtime.target import BUSY_FILES, ParquetTarget
from headworks.errors import Error
from headworks.history.files import arrow_calls
from headworks.model.signals.validity import INVALID_HEADER
from headworks.model.stage.positions import Position
from headworks.stage.delivery import Delivery, halves
from headworks.stage.interface import Ends
from headworks.stage.transforms.transform import Program, Transform, Unchanged
from headworks.streams.log.record_batch import Record
from support.listed_source import TIME_MS, ListedSource, deliver
from support.routes import target_at
from support.typed_records import typed


def files(folder: Path, values: Sequence[Any], at_once: int = 1000) -> dict[int, str]:
    """Write a file for each batch, and return the dead letters."""
    return deliver(ListedSource(values, at_once), ParquetTarget(str(folder), "s", 0.0))


def column(folder: Path, name: str) -> list[Any]:
    """Read a column, combining the files by column name."""
    tables = [pq.read_table(file) for file in sorted(folder.glob("*.parquet"))]
    return list(pa.concat_tables(tables, promote_options="default")[name].to_pylist())


def until_the_stage_stops(folder: Path, values: Sequence[Any], transform: Transform | None = None) -> dict[int, str]:
    source = ListedSource(values, 1)
    return deliver(source, ParquetTarget(str(folder), "s", 3600.0, source.over), transform)


def test_fields_may_be_added_removed_or_null(tmp_path: Path) -> None:
    files(tmp_path, [{"a": 0.0, "b": None}, {"a": 0.5, "b": 2, "c": True}, {"a": None}], 1)
    assert [column(tmp_path, name) for name in "abc"] == [[0, 0.5, None], [None, 2, None], [None, True, None]]
    assert pq.read_schema(max(tmp_path.glob("*.parquet"))).names == ["key", "time", "a", "b", "c", "headers"]
    assert column(tmp_path, "headers") == [None, None, '{"hw-invalid":"[\\"a\\"]"}']


def test_a_field_that_was_text_stays_text_also_after_a_restart(tmp_path: Path) -> None:
    values = [{"v": "on"}, {"v": "off"}, {"v": 2}]
    files(tmp_path, values[:2])
    files(tmp_path, values)
    assert column(tmp_path, "v") == ["on", "off", "2"]


def test_large_integers_are_exact(tmp_path: Path) -> None:
    files(tmp_path, [{"id": 2882429806056571124, "u": 2**64 - 1, "x": 10**400}, {"id": 7, "u": 1, "x": 1}], 1)
    assert column(tmp_path, "id") == [2882429806056571124, 7] and column(tmp_path, "u") == [2**64 - 1, 1]
    assert column(tmp_path, "x") == [str(10**400), "1"]


def test_fields_called_time_and_key_have_columns_of_their_own(tmp_path: Path) -> None:
    files(tmp_path, [{"time": "12:00", "key": 5}])
    assert [column(tmp_path, name) for name in ("value_time", "value_key", "key")] == [["12:00"], [5], ["k"]]
    assert column(tmp_path, "time")[0].timestamp() == TIME_MS / 1000


def test_a_decimal_that_is_not_finite_is_null_and_keeps_its_meaning(tmp_path: Path) -> None:
    files(tmp_path, [typed(f'{{"v":{text}}}', v="decimal") for text in ("1.5", '"Infinity"', '"NaN"')])
    assert column(tmp_path, "v") == [Decimal("1.5"), None, None]
    assert column(tmp_path, "v_text") == [None, "Infinity", None]
    assert INVALID_HEADER in column(tmp_path, "headers")[2]


def test_undecodable_bytes_are_preserved(tmp_path: Path) -> None:
    assert files(tmp_path, [Record(b"\xff", b"\0\0\0\0\1\xfe", (), TIME_MS), b"8.5"]) == {}
    assert column(tmp_path, "key") == ['{"base64":"/w=="}', "k"]
    assert column(tmp_path, "value") == [None, 8.5]
    assert column(tmp_path, "value_text") == ['{"base64":"AAAAAAH+"}', None]


def test_a_stopping_stage_flushes_its_buffer(tmp_path: Path) -> None:
    until_the_stage_stops(tmp_path, [{"n": 1}, {"n": 2}])
    assert column(tmp_path, "n") == [1, 2]


def test_a_dead_letter_does_not_discard_buffered_records(tmp_path: Path) -> None:
    program = Program(["grep", "-v", "bad"])
    assert list(until_the_stage_stops(tmp_path, [{"n": 1}, {"n": "bad"}, {"n": 2}], program)) == [1]
    assert column(tmp_path, "n") == [1, 2]


def test_files_may_be_moved_out_of_the_archive(tmp_path: Path) -> None:
    """No file name or record is repeated."""
    values = [{"n": n} for n in range(3)]
    files(tmp_path, values[:2], 1)
    (tmp_path / "s-000000002.parquet").unlink()
    files(tmp_path, values, 1)
    assert column(tmp_path, "n") == [0, 2] and (tmp_path / "s-000000003.parquet").exists()


def test_a_corrupt_newest_file_is_reported(tmp_path: Path) -> None:
    (tmp_path / "s-000000001.parquet").write_text("half of it")
    with pytest.raises(Error, match=r"s-000000001\.parquet"):
        files(tmp_path, [{"n": 1}])


@pytest.mark.parametrize("count", [2, 5, 8])
def test_a_stop_between_the_halves_of_a_split_batch_loses_no_record(tmp_path: Path, count: int) -> None:
    values = [{"n": n} for n in range(count)]
    source, target = ListedSource(values), ParquetTarget(str(tmp_path), "s", 0.0)
    first, _ = halves(source.read(source.resume(target.open(source.name, [0])), 0.0)[0])
    target.write(first.records, {0: first.following})
    target.flush()
    target.close()
    assert column(tmp_path, "n") == list(range(count // 2))
    files(tmp_path, values)
    assert column(tmp_path, "n") == list(range(count))


def merged(folder: Path, name: str) -> list[Any]:
    """A column of all files. Both readers that the manual shows must accept the directory."""
    table = pq.read_table(folder, schema=pq.read_schema(max(folder.glob("*.parquet"))))
    with duckdb.connect() as database:
        rows = database.sql(f"select {name} from read_parquet('{folder}/*.parquet', union_by_name = true)").fetchall()
    assert len(rows) == len(table)
    return [value for (value,) in rows]


LONG = "1234567890.123456789012345678"


@pytest.mark.parametrize(
    ("declared", "text", "arrow_type", "expected"),
    [
        ("int16", "7", pa.int16(), 7),
        ("float64", "900", pa.float64(), 900.0),
        ("float32", '"-Infinity"', pa.float32(), float("-inf")),
        ("boolean", "1", pa.bool_(), True),
        ("decimal(5,2)", "2.90", pa.decimal128(5, 2), Decimal("2.90")),
        ("decimal", LONG, pa.decimal128(38, 18), Decimal(LONG)),
        ("decimal[]", f"[{LONG},null]", pa.list_(pa.decimal128(38, 18)), [Decimal(LONG), None]),
        ("text[]", '["a"]', pa.list_(pa.string()), ["a"]),
        ("bytes", r'"\\x00ff"', pa.binary(), b"\0\xff"),
        ("date", '"1960-02-29"', pa.date32(), date(1960, 2, 29)),
        ("date", "null", pa.date32(), None),
        ("time", '"12:00:00.5"', pa.time64("us"), time(12, 0, 0, 500000)),
        ("timestamptz", '"2024-01-01T02:00:00+02:00"', pa.timestamp("us", "UTC"), datetime(2024, 1, 1, tzinfo=UTC)),
        ("json", '"123"', pa.string(), '"123"'),
        ("json", f"[{LONG}]", pa.string(), f"[{LONG}]"),
        ("json_null", "null", pa.string(), "null"),
        ("int32", "2.5", pa.float64(), 2.5),
        ("int32[]", "[[1],[2]]", pa.string(), "[[1],[2]]"),
        ("decimal", "1e999", pa.string(), "1E+999"),
        ("timestamp", '"infinity"', pa.string(), "infinity"),
        ("timestamp", '"2024-01-01T00:00:00.123456789"', pa.string(), "2024-01-01T00:00:00.123456789"),
    ],
)
def test_a_column_has_its_declared_type_unless_that_would_change_a_value(
    tmp_path: Path, declared: str, text: str, arrow_type: pa.DataType, expected: Any
) -> None:
    records = [typed(f'{{"v":{text}}}', v=declared)] * 2
    files(tmp_path, records[:1])
    files(tmp_path, records)
    table = pq.read_table(tmp_path)
    assert table.schema.names == ["key", "time", "v"]
    assert (table["v"].type, table["v"].to_pylist()) == (arrow_type, [expected] * 2)


@pytest.mark.parametrize("boundary", ["file", "row group"])
@pytest.mark.parametrize(
    "numbers",
    [
        ["5", "1234567890123456789", "1234567890123456790"],
        ["5", "0.5", "7"],
        ["5", "1234567890123456789", "5", "0.5"],
        ["0.5", "1234567890123456789"],
        ["5", "18446744073709551615", "0.5"],
        ["5", LONG, "0.1"],
    ],
)
def test_widening_never_rounds_a_number(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, numbers: list[str], boundary: str
) -> None:
    monkeypatch.setattr("headworks.history.files.original_files.GROUP_RECORDS_MAX", 1)
    records = [typed(f'{{"n":{number}}}') for number in numbers]
    for count in range(1 if boundary == "file" else len(records), len(records) + 1):
        files(tmp_path, records[:count])
    assert [Decimal(str(number)) for number in merged(tmp_path, "n")] == [*map(Decimal, numbers)]


@pytest.mark.parametrize(("number", "kind"), [(-10211980181682034, float), (2**70, float), (2**53 + 1, str)])
def test_a_declared_double_may_be_spelled_as_an_exact_integer(tmp_path: Path, number: int, kind: type) -> None:
    files(tmp_path, [typed('{"n":0.5}', n="float64"), typed(f'{{"n":{number}}}', n="float64")], 1)
    assert merged(tmp_path, "n") == [kind(0.5), kind(number)]


def test_a_double_column_does_not_round_a_declared_decimal(tmp_path: Path) -> None:
    files(tmp_path, [{"n": 0.5}, typed('{"n":0.032933265291584413}', n="decimal")], 1)
    assert merged(tmp_path, "n") == ["0.5", "0.032933265291584413"]


def test_a_change_of_type_is_a_warning_and_not_an_incident(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    incidents = list[str]()
    target = target_at(f"parquet:{tmp_path}", "main.s.to.parquet", report=incidents.append)
    for count in (1, 2, 3):
        deliver(ListedSource([{"n": 1}, {"n": 0.5}, {"n": 2}][:count]), target)
    assert [target.warning] == caplog.messages == ["column `n` changes from int64 to double in s-000000002.parquet"]
    assert not incidents


@pytest.mark.parametrize("types", [{}, {"n": "decimal"}])
def test_unquoted_infinity_is_a_double(tmp_path: Path, types: dict[str, str]) -> None:
    files(tmp_path, [typed('{"n":-Infinity}', **types), typed('{"n":0.5}', **types)])
    assert column(tmp_path, "n") == [float("-inf"), 0.5]


def test_buffering_after_a_failed_write_is_not_a_recovery(tmp_path: Path) -> None:
    source, target = ListedSource([{"n": 1}]), ParquetTarget(str(tmp_path / "out"), "s", 0.0)
    stage = Delivery("out", Ends(source, target, source.dead), Unchanged())
    stage._open()
    (tmp_path / "out").rename(tmp_path / "moved")
    (tmp_path / "out").touch()
    with pytest.raises(Error) as caught:
        stage._step()
    stage._report(caught.value, 1)
    (tmp_path / "out").unlink()
    stage._open()
    for target.delay_s, is_blocked in ((3600.0, True), (1e-9, False)):
        stage._step()
        assert bool(stage.progress.problem) == is_blocked
    stage._close()


def test_a_directory_of_an_earlier_release_keeps_its_column_types(tmp_path: Path) -> None:
    old = {"id": [1.0], "amount": [2.99], "big": [0.0], "at": ["2024-01-01T00:00:00"], "tags": ['["a"]']}
    metadata = {"headworks.positions": '{"0": [1, ""]}', "headworks.number": "1"}
    table = pa.table({"key": ["k"], "time": pa.array([0], pa.timestamp("ms", "UTC")), **old}, metadata=metadata)
    pq.write_table(table, tmp_path / "s-000000001.parquet")
    types = {"id": "int64", "amount": "decimal(5,2)", "big": "boolean", "at": "timestamp", "tags": "text[]"}
    records = [None, typed('{"id":2,"amount":0.10,"big":true,"at":"2024-01-02T00:00:00","tags":["b"]}', **types)]
    files(tmp_path, records)
    assert [column(tmp_path, name)[1] for name in old] == [2.0, 0.1, 1.0, "2024-01-02T00:00:00", '["b"]']
    files(tmp_path, [*records, typed('{"id":1234567890123456789}', **types)])
    assert merged(tmp_path, "id") == ["1.0", "2.0", "1234567890123456789"]


def test_names_match_regardless_of_case(tmp_path: Path) -> None:
    files(tmp_path, [{"Name": 1}, {"name": 2}, {"name": 3, "Name": 4}, {"name": 5}], 1)
    assert (merged(tmp_path, "name"), merged(tmp_path, "name_2")) == ([1, 2, 4, None], [None, None, 3, 5])


@pytest.mark.parametrize("fault", ["", "killed", "updated", "no process"])
def test_a_child_process_writes_the_same_files_and_may_fail(tmp_path, monkeypatch, fault):
    def contents_of(folder: Path) -> tuple[dict[str, bytes], str]:
        target = ParquetTarget(str(folder), "s")
        for offset, value in enumerate([b'{"a":1,"b":"n/a"}', b'{"a":0.5,"b":2}'], 1):
            target.open("raw", [0])
            target.write([Record(b"k", value, (), TIME_MS)], {0: Position(offset)})
            target.flush()
        target.close()
        return {path.name: path.read_bytes() for path in folder.iterdir()}, target.warning.replace(str(folder), "")

    def popen(*arguments: Any, **options: Any) -> subprocess.Popen[bytes]:
        if fault == "no process":
            raise BlockingIOError
        children.append(child := subprocess.Popen(*arguments, **options))
        if fault == "killed":
            child.kill()
        return child

    expected, children = contents_of(tmp_path / "own"), []
    arrow_calls._decode_footer.cache_clear()
    monkeypatch.setattr(arrow_calls, "has_arrow", lambda: False)
    monkeypatch.setattr(arrow_calls, "popen", popen)
    if fault == "updated":
        monkeypatch.setattr(arrow_calls, "__version__", "0.0.0")
    assert contents_of(tmp_path / "child") == expected and "changes from int64 to double" in expected[1]
    assert [child.returncode != 0 for child in children] == [bool(fault)] * (0 if fault == "no process" else 3)


def test_a_busy_archive_keeps_pyarrow(tmp_path, monkeypatch):
    calls = []
    monkeypatch.setattr(arrow_calls, "keep_arrow", lambda: calls.append(True))
    target_at(f"parquet:{tmp_path}/rare")
    files(tmp_path / "few", [{"n": 1}] * (BUSY_FILES - 1), 1)
    assert not calls
    files(tmp_path / "many", [{"n": 1}] * BUSY_FILES, 1)
    target_at(f"parquet:{tmp_path}/frequent?every=1m")
    monkeypatch.setattr("headworks.connectors.parquet.runtime.target.RECORDS_MAX", 1)
    until_the_stage_stops(tmp_path / "full", [{"n": 1}])
    assert len(calls) == 3


def test_headers_have_a_column(tmp_path: Path) -> None:
    files(tmp_path, [Record(None, b'{"headers":1}', (("site", b"north"),)), typed('{"n":1}', n="int32")])
    assert column(tmp_path, "headers") == ['{"site":"north"}', None]
    assert column(tmp_path, "value_headers") == [1, None]


def test_placeholders_are_null_unless_the_column_has_other_strings(tmp_path: Path) -> None:
    target = ParquetTarget(str(tmp_path), "s", 0.0)
    values = [{"celsius": "unknown"}, {"celsius": 9.5, "state": "on"}, {"celsius": "NAN", "state": "unknown"}]
    assert deliver(ListedSource([*values, {"celsius": 100.25, "state": 7}], 1), target) == {}
    assert column(tmp_path, "celsius") == [None, 9.5, None, 100.25]
    assert column(tmp_path, "state") == [None, "on", "unknown", "7"]
    assert "the placeholder 'unknown' is stored as null" in target.warning and "`state`" in target.warning


def test_bare_numbers_are_numbers_except_in_an_existing_string_column(tmp_path: Path) -> None:
    files(tmp_path / "new", [b"9.50", b"1200.00", b"unavailable"])
    assert column(tmp_path / "new", "value") == [9.5, 1200.0, None]
    files(tmp_path / "old", [b"on", b"9.50", b"01067"], at_once=1)
    assert column(tmp_path / "old", "value") == ["on", "9.50", "01067"]


@pytest.mark.parametrize("at_once", [1, 1000])
@pytest.mark.parametrize(
    ("values", "usual", "odd"),
    [
        ([9.5, "OVER", 100, "7.5", "n/a", 1], [9.5, None, 100, 7.5, None, 1], [None, "OVER", None, None, None, None]),
        ([1, {"error": 3}, [0], 2], [1, None, None, 2], [None, '{"error":3}', "[0]", None]),
        ([True, "FAULT", False], [True, None, False], [None, "FAULT", None]),
    ],
)
def test_odd_values_get_their_own_column(tmp_path, at_once, values, usual, odd):
    target = ParquetTarget(str(tmp_path), "s", 0.0)
    states = ["on", 5, "off", "on", "on", "on"][: len(values)]
    deliver(ListedSource([{"v": v, "v_text": state} for v, state in zip(values, states, strict=True)], at_once), target)
    assert [column(tmp_path, name) for name in ("v", "v_text_text")] == [usual, odd]
    assert column(tmp_path, "v_text") == list(map(str, states)) and "are in `v_text_text`" in target.warning
