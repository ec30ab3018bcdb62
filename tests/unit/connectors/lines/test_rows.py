"""The formats of lines, the options that select them, and the files that `every` reads."""

import json
import os
from datetime import datetime
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import pytest

from headworks.connector_api.registry import SOURCES, parse_address
from headworks.connectors.lines.patterns import LinePattern
from headworks.connectors.lines.runtime.instrument import LineBuffer
from headworks.connectors.lines.runtime.rows import ROW_BYTES_MAX, RowReader
from headworks.model.signals.validity import INVALID_HEADER
from headworks.model.stage.specs import StageSpec
from headworks.stage.assemble import transform_of
from support.followed_files import Following
from support.routes import source_at

ROWS = [{"at": "08:00", "°C": 1.5}, {"at": "08:01", "°C": -2.25}]
PLAIN = "at,°C\n08:00,1.5\n08:01,-2.25\n"
GERMAN = "at;°C\r\n08:00;1,5\r\n08:01;-2,25\r\n"


@pytest.mark.parametrize(
    ("content", "options"),
    [
        (PLAIN.encode(), ""),
        (PLAIN.encode("utf-8-sig"), ""),
        (PLAIN.replace("\n", "\r").encode(), ""),
        (PLAIN.replace(",", "\t").encode("utf-16"), "?encoding=utf-16"),
        (PLAIN.encode("utf-16-be"), "?encoding=utf-16-be"),
        (PLAIN.encode("cp850"), "?encoding=cp850"),
        (PLAIN.replace(",", "   ").encode(), "?delimiter=%20"),
        (GERMAN.encode("cp1252"), "?encoding=windows-1252"),
        (f"Boiler house\nLogger;A7\n\n{GERMAN}".encode(), "?header_line=4"),
        (f"Boiler house\n\n{GERMAN}".encode(), ""),
        (PLAIN.replace("\n08:01", "\n\nat,°C\n,\n08:01").encode(), ""),
        (PLAIN.replace("\n08:00", "\nh,deg\n08:00").encode(), "?data_line=3"),
        (GERMAN.partition("\n")[2].encode(), "?columns=at,°C"),
        (PLAIN.encode(), "?columns=at,°C"),
        ("start\nat 08:00: 1.5 °C\nat 08:01: -2,25 °C\n".encode(), r"?pattern=at (?P<at>\S+): (?P<C>\S+)"),
    ],
)
def test_a_file_gives_the_same_rows_however_it_grows(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, content: bytes, options: str
) -> None:
    stage = Following(monkeypatch, tmp_path, f"a.csv{options}")
    for index in range(len(content)):
        stage.append("a.csv", content[index : index + 1])
        stage.run(1)
    assert [list(row.values()) for row in stage.run()] == [list(row.values()) for row in ROWS]
    assert "pattern" in options or stage.run() == ROWS
    assert not (stage.dead_letters or stage.incidents or stage.source.warning)


@pytest.mark.parametrize(
    ("content", "rows", "dead", "warning"),
    [
        ("a;b\n1.234;0,5\n", [{"a": 1234, "b": 0.5}], 0, ""),
        ("a,b\n1.234,01067\n", [{"a": 1.234, "b": "01067"}], 0, ""),
        ("a;b\n1;\n1,234;5\n", [{"a": 1, "b": None}], 0, "set `decimal=.` or `decimal=,`"),
        ("a,b\n1,2\n3,45,6\n7\n8,9\n", [{"a": 1, "b": 2}, {"a": 8, "b": 9}], 2, ""),
        ('a,b\n1,"x"\n2,"cut\n3,"y"\n', [{"a": 1, "b": "x"}, {"a": 3, "b": "y"}], 1, ""),
        ("t,a\n1,2\nTotal,2\n", [{"t": 1, "a": 2}], 1, ""),
        ("t,a,b\n1,2,3\nt,b,a\n4,5,6\n", [{"t": 1, "a": 2, "b": 3}], 0, "its header changes"),
        ("Date,Time\n5.1.27,8:00\n", [{"date_time": "5.1.27 8:00", "Date": "5.1.27", "Time": "8:00"}], 0, ""),
        ('"TOA5","x"\n"TS","v"\n"TS","V"\n"","Avg"\n"08:00",1\n', [{"TS": "08:00", "v": 1}], 0, ""),
    ],
)
def test_a_doubtful_row_is_never_guessed(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, content: str, rows: list[Any], dead: int, warning: str
) -> None:
    stage = Following(monkeypatch, tmp_path, "a.csv")
    stage.append("a.csv", content)
    assert stage.run() == rows and len(stage.dead_letters) == dead
    assert warning in stage.source.warning and bool(warning) == bool(stage.source.warning)


def test_declared_columns_never_swap_those_of_a_header(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    stage = Following(monkeypatch, tmp_path, "*.csv?columns=t,id,v")
    for name, content in {"a": "1,2,3\n", "b": "t,v,id\n4,6,5\n", "c": "at,v,n\n7,9,8\n"}.items():
        stage.append(f"{name}.csv", content)
    assert stage.run() == [{"t": 1, "id": 2, "v": 3}, {"t": 4, "id": 5, "v": 6}] and not stage.dead_letters
    assert "c.csv: its header contradicts `columns`" in stage.source.warning


def test_no_part_of_an_overlong_line_is_stored(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    stage = Following(monkeypatch, tmp_path, "a.jsonl")
    stage.append("a.jsonl", "1\n" + "7" * (9 * ROW_BYTES_MAX + 3) + "\n2\n")
    stage.step(crash_after=2)
    assert stage.run() == ["1", "2"] and len(stage.dead_letters) == 10


def test_an_old_row_keeps_its_time(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    stage = Following(monkeypatch, tmp_path, "a.csv", fields=(("time", "at"),))
    stage.append("a.csv", "at,v\n2020-01-01T00:00:00Z,1\n")
    stage.run()
    (record,) = transform_of(stage.spec, "").apply("out", 0, stage.records).records
    assert record.timestamp_ms == 1_577_836_800_000


CHANGE_S = 1_792_890_000  # 2026-10-25 01:00 UTC, when the clocks in Berlin go back
LOCAL_TIME = (("time", "at zone=Europe/Berlin"),)


def local_row(time_s: int, device: int = 0) -> str:
    return f"{datetime.fromtimestamp(time_s, ZoneInfo('Europe/Berlin')):%F %T},{device}\n"


def stored_times(stage: Following) -> list[int]:
    return [item.timestamp_ms // 1000 for item in transform_of(stage.spec, "").apply("out", 0, stage.records).records]


@pytest.mark.parametrize("minutes", [10, 30, 45, 60])
@pytest.mark.parametrize("devices", [1, 2])
@pytest.mark.parametrize("course", ["backlog", "crashes", "rotations"])
def test_the_order_of_the_rows_resolves_the_repeated_hour(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, minutes: int, devices: int, course: str
) -> None:
    stage = Following(monkeypatch, tmp_path, "a.csv?columns=at,device", fields=LOCAL_TIME)
    times = range(CHANGE_S - 7200, CHANGE_S + 7200, minutes * 60)
    for time_s in times:
        path = stage.append("a.csv", "".join(local_row(time_s, device) for device in range(devices)))
        stage.now_s += minutes * 60
        if course == "rotations" and time_s % 1200 == 0:
            path.rename(f"{path}.{time_s}")
    for _ in range(len(times) * devices * (course == "crashes")):
        stage.step(crash_after=1)
    stage.run(15)
    assert sorted(stored_times(stage)) == [time_s for time_s in times for _ in range(devices)]
    assert course == "rotations" or not stage.incidents  # the files of both passes are alike, which is reported


def test_a_rotated_file_precedes_its_successor_of_the_same_age(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    stage = Following(monkeypatch, tmp_path, "a.csv?columns=at,device", fields=LOCAL_TIME)
    times = list(range(CHANGE_S - 5400, CHANGE_S + 7200, 1800))
    for name, part in (("a.csv.1", times[:3]), ("a.csv", times[3:])):
        os.utime(stage.append(name, "".join(map(local_row, part))), (stage.time() // 60 * 60,) * 2)
    stage.run(15)
    assert stored_times(stage) == times and not stage.incidents


@pytest.mark.parametrize("is_live", [False, True])
def test_a_gap_over_the_clock_change_is_resolved_by_the_time_of_writing_or_reported(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, is_live: bool
) -> None:
    stage = Following(monkeypatch, tmp_path, "a.csv?columns=at,device", fields=LOCAL_TIME)
    times = [CHANGE_S + minutes * 60 for minutes in (-70, -50, 20, 30, 70)]
    for time_s in times:
        path = stage.append("a.csv", local_row(time_s))
        if is_live:
            os.utime(path, (time_s, time_s))
        stage.run(1)
    assert (stored_times(stage) == times) == is_live
    assert ["an hour off" in text for text in stage.incidents] == [True] * (not is_live)


@pytest.mark.parametrize(
    ("address", "message"),
    [
        (r"file:a?pattern=(?P<a>(\w+\s?)+):", "exponential"),
        ("file:a?pattern=(?P<a>(ab|a)*)c", "exponential"),
        (r"file:a?pattern=(?P<a>.)\1", "linear time"),
        (r"file:a?pattern=\d+", "no named group"),
        ("file:a?pattern=(", "not a regular expression"),
        ("file:a?encoding=rot13", "unsupported encoding"),
        ("file:a?encoding=utf-32", "unsupported encoding"),
        ("file:a?columns=a,a", "different names"),
        ("file:a.csv?every=1s", "one value"),
        ("file:**/a.log", "not supported"),
        ("file:a.log?decimal=,", "only to CSV"),
        ("tcp://scale", "host and port"),
        ("tcp://scale:99999", "host and port"),
        ("serial:/dev/ttyS0?baud=1", "integer"),
    ],
)
def test_an_invalid_address_is_refused(address: str, message: str) -> None:
    parsed = parse_address(address)
    problem = SOURCES[parsed.kind].problem(parsed)
    assert problem and message in problem.message


@pytest.mark.parametrize("source", ["file:scale.log", "serial:/dev/ttyS0", "tcp://scale:4001"])
def test_the_key_of_the_records_is_no_tls_option(source: str) -> None:
    parsed = parse_address(f"{source}?key=scale")
    assert SOURCES[parsed.kind].problem(parsed) is None


def test_a_line_that_does_not_match_causes_no_backtracking() -> None:
    assert LinePattern("(?P<a>.*a.*a.*a.*a.*a)b").search("a" * 60_000) is None


@pytest.mark.parametrize(
    ("arrivals", "stored"),
    [
        ([(0, b"5.5\r\n12"), (1, b".5\r"), (1, b"\n13")], [b"12.5"]),
        ([(3, b""), (4, b"15.5\r\n")], [b"15.5"]),
        ([(1, b"5"), (5, b""), (5, b".5\n1\n")], [b"1"]),
        ([(0, b"\n12"), (30, b""), (31, b"13.5\n14\n")], [b"14"]),
    ],
    ids=["joined midway", "after a silence", "slow first line", "reset midway"],
)
def test_an_instrument_never_stores_a_torn_line(arrivals: list[tuple[int, bytes]], stored: list[bytes]) -> None:
    lines = LineBuffer(RowReader(parse_address("tcp://scale:1")), 0, trusts_start=False)
    assert [row.value for at_s, data in arrivals for row in lines.add(data, at_s) if not row.fault] == stored


def test_an_undecodable_line_of_an_instrument_is_a_dead_letter() -> None:
    lines = LineBuffer(RowReader(parse_address("tcp://scale:1")), 0, trusts_start=True)
    bad, good = lines.add(b"21 \xb0C\n22\n", 1)
    assert bad.value == b"21 \xb0C" and "encoding=windows-1252" in bad.fault
    assert good.value == b"22" and not good.fault


def test_a_failed_read_of_a_sensor_is_a_bad_reading(tmp_path: Path) -> None:
    content = "72 01 : crc=57 {}\n72 01 t=23125\n"
    for name, text in {"good": content.format("YES"), "crc": content.format("NO"), "gone": "", "pipe": ""}.items():
        (tmp_path / f"28-{name}").mkdir()
        (tmp_path / f"28-{name}/w1_slave").write_text(text)
    (tmp_path / "28-pipe/w1_slave").unlink()
    os.mkfifo(tmp_path / "28-pipe/w1_slave")
    address = rf"file:{tmp_path}/28-*/w1_slave?every=1h&pattern=YES\n.*t=(?P<t>-?\d+)"
    spec = StageSpec(address, ("out",), fields=(("celsius", "t * 0.001"),))
    source = source_at(address, spec=spec)
    records = source.receive(0)
    (tmp_path / "28-gone/w1_slave").unlink()
    records += [record for _ in range(9) for record in source.receive(0)]
    results = transform_of(spec, "").apply("out", 0, records).records
    assert [json.loads(record.value or b"")["celsius"] for record in results] == [None, None, 23.125, None]
    assert [INVALID_HEADER in dict(record.headers) for record in results] == [True, True, False, True]
    assert {key: fault.reason for key, fault in source.status().faults.items()} == {
        "28-crc/w1_slave": "`pattern` does not match",
        "28-gone/w1_slave": "No such file or directory",
        "28-pipe/w1_slave": "it is not a regular file",
    }


def test_files_that_grow_together_share_their_rows_in_the_repeated_hour(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    stage = Following(monkeypatch, tmp_path, "*.csv?key=tank&columns=at,device", fields=LOCAL_TIME)
    times, names = list(range(CHANGE_S - 9000, CHANGE_S + 7200, 900)), ["month.csv", "day.csv"]
    stage.append(names[0], local_row(times[0]))
    for time_s in times[1:]:
        names.reverse()
        for name in names:
            stage.append(name, local_row(time_s))
            stage.run(2)
    stage.run(15)
    assert stored_times(stage) == times and not stage.incidents


def test_shared_rows_may_have_several_lines(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    stage = Following(monkeypatch, tmp_path, "*.csv?key=tank", fields=LOCAL_TIME)
    times = list(range(CHANGE_S - 90_000, CHANGE_S - 80_000, 1000))
    rows = [local_row(time_s).rstrip() + ',"checked\nby Ann"\n' for time_s in times]
    for name, part in (("month.csv", rows[:8]), ("day.csv", rows[4:])):
        stage.append(name, "at,device,note\n" + "".join(part))
        stage.run(15)
    assert stored_times(stage) == times and not stage.incidents
