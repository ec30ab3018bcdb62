"""The key of a file is stated by the pattern or proved by the rows, and only files of one key are merged."""

import os
import shutil
from collections.abc import Callable
from datetime import datetime, timedelta
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from headworks.connector_api.claims import digest
from headworks.connector_api.registry import SOURCES, parse_address
from headworks.connectors.lines.runtime import listing
from headworks.connectors.lines.runtime.samples import preview
from headworks.errors import Unavailable
from headworks.model.stage.positions import Position
from support.followed_files import Following
from support.routes import source_at

Follow = Callable[..., Following]
TIME = (("time", "t"),)
IDLE_DAY = "t,v\n" + "".join(f"2027-01-05T{hour:02}:00:00Z,0\n" for hour in range(12, 24))


@pytest.fixture
def follow(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Follow:
    (logs := tmp_path / "logs").mkdir()
    return partial(Following, monkeypatch, logs)


def edit(stage: Following, pattern: str) -> None:
    stage.spec = replace(stage.spec, source=f"file:{stage.directory}/{pattern}")
    stage.restart()


def rows(start: str, value: int, count: int = 3) -> str:
    """One each minute."""
    first = datetime.fromisoformat(start)
    return "".join(f"{first + timedelta(minutes=minute):%Y-%m-%dT%H:%M:%SZ},{value}\n" for minute in range(count))


def changing_rows(start: str, count: int) -> str:
    """One each minute, which is also its value."""
    times = (datetime.fromisoformat(start) + timedelta(minutes=minute) for minute in range(count))
    return "".join(f"{time:%Y-%m-%dT%H:%M:%SZ},{time.minute}\n" for time in times)


def keys(stage: Following) -> list[str]:
    stage.run(15)
    return [(record.key or b"").decode() for record in stage.records]


@pytest.mark.parametrize("has_time", [False, True])
@pytest.mark.parametrize(
    ("name", "key"),
    [
        ("pump1-2027-01-05.csv", "pump1"),
        ("pump1.csv.3", "pump1"),
        ("pump1.csv-20270105", "pump1"),
        ("pump-27-01-05.csv", "pump"),
        ("pump-270105.csv", "pump"),
        ("pump_05012027.csv", "pump"),
        ("pump-01-05-2027.csv", "pump"),
        ("pump-202701.csv", "pump"),
        ("pump-2027-01-06.csv", "pump"),
        ("pump-2027010512.csv", "pump"),
        ("20270105_120000_SN123456.csv", "SN123456"),
        ("pump-12-27-01-05.csv", "pump-12"),
        ("hall-2027-01-05-pump.csv", "hall-pump"),
        ("wx_05Jan2027.csv", "wx"),
        ("mon2_2027-Jan-05.csv", "mon2"),
        ("pump5_January2027.csv", "pump5"),
        ("doy_2027_005.csv", "doy"),
        ("ux_1799150400.csv", "ux"),
        ("tz_2027-01-05T12-00-00Z.csv", "tz"),
        ("ip-5.1.27.5.csv", "ip-5.1.27.5"),
        ("10.1.27.5_2027-01-05.csv", "10.1.27.5"),
        ("05.01.2027.csv", "logs"),
        ("hall/2027-01/sensor.2.csv", "hall/sensor.2"),
        ("2027/01/05/pump.csv", "pump"),
        ("meter-201105.csv", "meter-201105"),
        ("20510312.csv", "20510312"),
        ("meter-201105-20270105.csv", "meter-201105"),
        ("meter-2027-01-09.csv", "meter-2027-01-09"),
        ("20270105_1001.csv", "1001"),
        ("meter-2027-01-05-02.csv", "meter-02"),
    ],
)
def test_a_part_of_a_name_is_a_date_only_if_the_rows_agree(follow: Follow, name: str, key: str, has_time: bool) -> None:
    stage = follow("*/" * name.count("/") + "*.csv", fields=TIME * has_time)
    stage.append(name, IDLE_DAY)
    assert keys(stage) == [key] * 12 and not stage.incidents
    assert {record.key for record in preview(stage.source, 5).records} == {key.encode()}


def test_a_name_may_have_the_local_time_of_the_first_row_or_the_date_of_the_last(follow: Follow) -> None:
    stage = follow("*.csv", fields=(("time", "t zone=Asia/Tokyo"),))
    stage.append("a-20270105_2100.csv", IDLE_DAY)
    stage.append("b-20270105.csv", "t,v\n" + "2026-12-01T00:00:00Z,0\n" * 6000 + IDLE_DAY.partition("\n")[2])
    assert set(keys(stage)) == {"a", "b"}


def test_rows_without_a_time_have_that_of_their_file(follow: Follow) -> None:
    stage = follow("*.log")
    for name in ("gate-2027-01-15.log", "door-2021-03-04.log"):
        stage.append(name, "open\n")
    assert keys(stage) == ["gate", "door-2021-03-04"]
    assert "door-2021-03-04" in stage.source.advice and "gate" not in stage.source.advice


def test_a_key_outlasts_restarts_rotations_and_later_rows(follow: Follow) -> None:
    stage = follow("*.csv", fields=TIME)
    path = stage.append("meter-270109.csv", "t,v\n")
    stage.run()
    stage.append(path.name, "2027-01-05T00:00:00Z,1\n")
    stage.run()
    stage.append(path.name, "2027-01-09T00:00:00Z,2\n")
    stage.restart()
    stage.run()
    path.rename(f"{path}.1")
    stage.append(path.name, "t,v\n2027-01-09T01:00:00Z,3\n")
    stage.restart()
    assert keys(stage) == ["meter-270109"] * 3


@pytest.mark.parametrize("is_copied", [False, True])
@pytest.mark.parametrize("generation", ["tank.1.csv", "tank-20270301.csv"])
def test_a_rotated_file_keeps_its_key(follow: Follow, generation: str, is_copied: bool) -> None:
    stage = follow("*.csv", fields=TIME)
    path = stage.append("tank.csv", IDLE_DAY)
    stage.run()
    stage.append("tank.csv", "2027-01-06T00:00:00Z,1\n")
    if is_copied:
        stage.touch(Path(shutil.copy(path, path.with_name(generation))))
        os.truncate(path, 0)
    else:
        path.rename(path.with_name(generation))
    assert keys(stage) == ["tank"] * 13 and not stage.incidents


@pytest.mark.parametrize(
    ("pattern", "name", "key"),
    [
        ("{key}/*.csv", "press 1/00017.csv", "press 1"),
        ("meter-{key}.csv", "meter-270105.csv", "270105"),
        ("meter-{key}.csv", "meter-7.csv.2", "7"),
        ("*/{key}.csv", "hall/a.b.csv", "a.b"),
        ("{key}-*.csv", "pump-a-2027-01-05.csv", "pump-a"),
        ("*_{key}.csv", "20270105_120000_pump_a.csv", "pump_a"),
        ("{key}_*.csv", "pump-a_17.csv", "pump-a"),
        ("{key}-[0-9][0-9].csv", "pump-a-17.csv", "pump-a"),
    ],
)
def test_a_pattern_states_the_key(follow: Follow, pattern: str, name: str, key: str) -> None:
    stage = follow(pattern, fields=TIME)
    stage.append(name, IDLE_DAY)
    assert keys(stage) == [key] * 12 and not (stage.source.advice or stage.source.warning)


def test_a_file_waits_if_its_stated_key_is_ambiguous(follow: Follow) -> None:
    stage = follow("{key}-*.csv")
    stage.append("pump-a-17.csv", IDLE_DAY)
    assert not keys(stage) and "pump-a-17.csv: `{key}` can be `pump` or `pump-a`" in stage.source.warning
    stage.spec = replace(stage.spec, source=stage.spec.source.replace("*", "[0-9][0-9]"))
    stage.restart()
    assert keys(stage) == ["pump-a"] * 12 and not (stage.source.warning or stage.incidents)


def test_stating_the_key_keeps_the_position(follow: Follow) -> None:
    stage = follow("*.csv", fields=TIME)
    path = stage.append("meter-7.csv", IDLE_DAY)
    stage.run()
    stage.spec = replace(stage.spec, source=stage.spec.source.replace("*", "meter-{key}"))
    stage.append(path.name, "2027-01-06T00:00:00Z,1\n")
    stage.restart()
    stage.run()
    stage.append(path.name, "2027-01-06T01:00:00Z,1\n").rename(path.with_suffix(".done"))
    assert keys(stage) == ["meter-7"] * 12 + ["7"] * 2 and not stage.incidents


def test_a_polled_file_has_its_stated_key(tmp_path: Path) -> None:
    (tmp_path / "water").mkdir()
    (tmp_path / "water/value").write_text("1\n")
    assert [record.key for record in source_at(f"file:{tmp_path}/{{key}}/value?every=1h").receive(0)] == [b"water"]


@pytest.mark.parametrize("address", ["file:{key}/{key}.csv", "file:{key}.csv?key=a"])
def test_the_key_is_stated_only_once(address: str) -> None:
    problem = SOURCES["file"].problem(parse_address(address))
    assert problem and "{key}" in problem.message


@pytest.mark.parametrize("has_time", [False, True])
@pytest.mark.parametrize("names", [("meter-201105.csv", "meter-201106.csv"), ("pump1", "pump10")])
def test_devices_with_similar_names_and_equal_rows_stay_apart(
    follow: Follow, names: tuple[str, str], has_time: bool
) -> None:
    stage = follow("*?csv=true", fields=TIME * has_time)
    for name in names:
        stage.append(name, IDLE_DAY)
    stage.run(1)
    assert [record.key for record in stage.records[::12]] == [name.removesuffix(".csv").encode() for name in names]
    assert len(keys(stage)) == 24 and not stage.incidents


@pytest.mark.parametrize("has_time", [False, True])
@pytest.mark.parametrize("is_idle", [False, True])
@pytest.mark.parametrize(
    ("pattern", "devices", "start"),
    [
        ("tc-20270109-{key}.csv", ["1001", "1002"], "2027-01-09 10:00"),
        ("ch-20270109-{key}.csv", ["0001", "0002"], "2027-01-09 00:00"),
        ("2027-01_{key}.csv", ["09", "10"], "2027-01-09 00:00"),
        ("meter-{key}.csv", ["270109", "270110"], "2027-01-09 10:00"),
    ],
)
def test_files_that_overlap_in_time_wait_for_a_stated_key(
    follow: Follow, pattern: str, devices: list[str], start: str, *, is_idle: bool, has_time: bool
) -> None:
    stage = follow("*.csv", fields=TIME * has_time)
    for value, device in enumerate(devices):
        stage.append(pattern.format(key=device), "t,v\n" + rows(start, 0 if is_idle else value))
    assert not keys(stage) and "two devices (put `{key}` in the pattern" in stage.source.warning
    edit(stage, pattern)
    assert keys(stage) == [devices[0]] * 3 + [devices[1]] * 3 and not (stage.incidents or stage.source.warning)


def test_a_contested_key_goes_to_no_further_file(follow: Follow) -> None:
    stage = follow("*.csv", fields=TIME)
    for name in ("ch-20270109-0001.csv", "ch-20270109-0002.csv"):
        stage.append(name, "t,v\n" + rows("2027-01-09", 0))
        assert keys(stage) == ["ch"] * 3
    (stage.directory / "ch-20270109-0001.csv").unlink()
    stage.run()
    stage.restart()
    stage.append("ch-20270110-0002.csv", "t,v\n" + rows("2027-01-10", 0))
    assert keys(stage) == ["ch"] * 3
    edit(stage, "ch-*-{key}.csv")
    assert keys(stage) == ["ch"] * 3 + ["0002"] * 6 and not stage.incidents


@pytest.mark.parametrize("has_time", [False, True])
def test_files_that_grow_in_turns_are_reported_and_one_waits(follow: Follow, has_time: bool) -> None:
    stage = follow("*.csv", fields=TIME * has_time)
    for minute in range(5):
        for device in (4, 5):
            time = f"2027-01-15T08:0{minute}:0{device}Z" if has_time else "none"
            stage.append(f"meter-27011{device}.csv", "t,v\n" * (minute == 0) + f"{time},{device}\n")
            stage.run(2)
    stage.restart()
    assert [row["v"] for row in stage.run()].count(5) == (1 if has_time else 2)
    assert ["grow at the same time" in text for text in stage.incidents] == [True]
    edit(stage, "meter-{key}.csv")
    assert sorted(row["v"] for row in stage.run(15)) == [4] * 5 + [5] * 5


@pytest.mark.parametrize("has_time", [False, True])
@pytest.mark.parametrize("is_late", [False, True])
def test_a_longer_file_of_idle_rows_is_no_copy(follow: Follow, has_time: bool, is_late: bool) -> None:
    stage = follow("*.csv", fields=TIME * has_time)
    stage.append("meter-270108.csv", "t,v\n" + rows("2027-01-08 12:00", 0, 20))
    stage.run(5 * is_late)
    stage.append("meter-270109.csv", "t,v\n" + rows("2027-01-08 12:00", 0, 160))
    assert len(keys(stage)) == 20 * is_late and "two devices (put `{key}` in the pattern" in stage.source.warning
    edit(stage, "meter-{key}.csv")
    assert keys(stage)[20:] == ["270109"] * 160 and not (stage.incidents or stage.source.warning)


@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize(
    ("start", "count", "stored"),
    [
        ("2027-01-09 23:59", 3, 122),
        ("2027-01-09 23:56", 9, 125),
        ("2027-01-09 23:58:58", 3, 123),
        ("2027-01-09 23:56:30", 1, 121),
        ("2027-01-09 22:00", 240, 240),
    ],
    ids=["boundary row", "boundary rows", "jitter", "corrected clock", "cumulative export"],
)
def test_successive_files_may_touch_or_repeat_each_other(
    follow: Follow, start: str, count: int, stored: int, is_late: bool
) -> None:
    stage = follow("*.csv", fields=TIME)
    stage.append("pump-2027-01-09.csv", "t,v\n" + changing_rows("2027-01-09 22:00", 120))
    stage.run(5 * is_late)
    stage.append("pump-2027-01-10.csv", "t,v\n" + changing_rows(start, count))
    assert keys(stage) == ["pump"] * stored and not (stage.incidents or stage.source.warning)


@pytest.mark.parametrize("order", ["m89", "8m9", "89m", "9m", "m9"])
@pytest.mark.parametrize("crash_after", [None, 7])
def test_daily_and_monthly_files_store_each_row_once(follow: Follow, order: str, crash_after: int | None) -> None:
    stage = follow("*.csv?key=tank", fields=TIME)
    days = {day: changing_rows(f"2027-01-0{day}", 30) for day in "89"}
    for part in order:
        name = "tank_202701.csv" if part == "m" else f"tank_2027010{part}.csv"
        stage.append(name, "t,v\n" + days.get(part, days["8"] + days["9"]))
    for _ in range(12):
        stage.now_s += 1
        stage.step(crash_after)
    times = [row["t"] for row in stage.run(15)]
    assert len(times) == len(set(times)) == 60 and not (stage.incidents or stage.source.warning)


def test_files_of_one_key_that_grow_together_store_each_row_once(follow: Follow) -> None:
    stage = follow("*.csv?key=tank", fields=TIME)
    names = ["tank_202701.csv", "tank_20270109.csv"]
    stage.append(names[0], "t,v\n" + changing_rows("2027-01-08", 3))
    stage.append(names[1], "t,v\n")
    stage.run()
    for minute in range(6):
        names.reverse()
        for name in names:
            stage.append(name, changing_rows(f"2027-01-09 00:0{minute}", 1))
            stage.run(minute % 3)
    assert [row["v"] for row in stage.run(15)] == [0, 1, 2, *range(6)] and not stage.incidents


def test_numbered_files_of_a_stated_key_store_their_boundary_rows_once(follow: Follow) -> None:
    stage = follow("*.csv?key=tank", fields=TIME)
    for number in range(40):
        stage.append(f"log{number}.csv", "t,v\n" + changing_rows(f"2027-01-09 00:{number:02}", 2))
    assert [row["v"] for row in stage.run(15)] == list(range(41)) and not stage.incidents


def test_equal_lines_under_different_headers_are_different_rows(follow: Follow) -> None:
    stage = follow("{key}/*.csv", fields=TIME)
    for column in ("flow", "level"):
        stage.append(f"tank/{column}.csv", f"t,{column}\n" + rows("2027-01-09", 0))
    assert keys(stage) == ["tank"] * 6 and not stage.incidents


def test_equal_rows_differ_if_a_field_has_the_name_of_their_file(follow: Follow) -> None:
    stage = follow("*.csv?key=tank", fields=(*TIME, ("channel", "$header.file")))
    for channel in ("flow", "level"):
        stage.append(f"{channel}.csv", "t,v\n" + rows("2027-01-09", 0))
    assert keys(stage) == ["tank"] * 6 and not stage.incidents


def test_a_file_that_shares_rows_and_then_differs_is_reported(follow: Follow) -> None:
    stage = follow("*.csv?key=tank", fields=TIME)
    stage.append("tank_202701.csv", "t,v\n" + changing_rows("2027-01-08 23:58", 9))
    stage.append("tank_20270109.csv", "t,v\n" + changing_rows("2027-01-09", 5).replace(",2\n", ",99\n"))
    assert 99 in [row["v"] for row in stage.run(15)]
    assert ["rows may be repeated" in text for text in stage.incidents] == [True]


def test_numbered_files_that_follow_each_other_get_advice(follow: Follow) -> None:
    stage = follow("*.csv", fields=TIME)
    for day in ("08", "09"):
        stage.append(f"md_01{day}.csv", "t,v\n" + rows(f"2027-01-{day}", 1))
        stage.append(f"room-01{day}.csv", "t,v\n" + rows("2027-01-09", 1))
    stage.run()
    assert all(word in stage.source.advice for word in ("md_0108", "md_0109", "{key}"))
    assert "room" not in stage.source.advice
    stage.append("md_0108.csv", rows("2027-01-09", 1))
    stage.run()
    assert not stage.source.advice


@pytest.mark.parametrize("has_time", [False, True])
def test_a_file_pauses_while_the_pattern_does_not_match_it(follow: Follow, has_time: bool) -> None:
    stage = follow("*.csv", fields=TIME * has_time)
    for name in ("pump.csv", "test.csv"):
        stage.append(name, "t,v\n" + rows("2027-01-09 10:00", 1, 1))
    stage.run(15)
    edit(stage, "pump*.csv")
    for name in ("pump.csv", "test.csv"):
        stage.append(name, rows("2027-01-09 11:00", 2, 1))
    stage.run()
    stage.restart()
    assert keys(stage) == ["pump", "test", "pump"]
    edit(stage, "*.csv")
    assert keys(stage) == ["pump", "test", "pump", "test"] and not stage.incidents


@pytest.mark.parametrize("typo", ["{key}_*.csv", "{key}.csv"])
def test_undoing_an_edit_of_the_pattern_restores_the_key(follow: Follow, typo: str) -> None:
    stage = follow("*.csv", fields=TIME)
    path = stage.append("pump-2027-01-09.csv", "t,v\n" + rows("2027-01-09 10:00", 1))
    stage.run()
    edit(stage, typo)
    stage.run()
    assert ("no file matches" in stage.source.warning) == ("_" in typo)
    edit(stage, "*.csv")
    stage.append(path.name, rows("2027-01-09 11:00", 2))
    assert keys(stage) == ["pump"] * 6 and not (stage.incidents or stage.source.advice or stage.source.warning)


@pytest.mark.parametrize("has_time", [False, True])
@pytest.mark.parametrize("pause_s", [0, 100])
@pytest.mark.parametrize("has_births", [False, True])
def test_a_file_does_not_continue_the_removed_file_of_another_device(
    follow: Follow, monkeypatch: pytest.MonkeyPatch, has_time: bool, pause_s: int, has_births: bool
) -> None:
    monkeypatch.setattr(listing, "_inode_of", lambda *_: b"reused")
    monkeypatch.setattr(listing, "birth_ns", lambda path, _: hash(path) if has_births else 0)
    stage = follow("*.csv", fields=TIME * has_time)
    for name in ("pump-a-2027-01-05.csv", "pump-b-2027-01-05.csv"):
        os.utime(path := stage.append(name, IDLE_DAY), (1_799_193_599,) * 2)
        stage.run(15)
        path.unlink()
        stage.run(pause_s)
    assert keys(stage) == ["pump-a"] * 12 + ["pump-b"] * 12


def test_a_numbered_file_continues_no_other_without_a_sign_of_rotation(follow: Follow) -> None:
    stage = follow("*.csv", fields=TIME)
    path = stage.append("pump.csv", IDLE_DAY)
    stage.run()
    stage.append("pump-2.csv", IDLE_DAY)
    path.unlink()
    assert keys(stage) == ["pump"] * 12 + ["pump-2"] * 12


def test_a_position_of_0_6_0_keeps_its_keys_and_offsets(follow: Follow) -> None:
    stage = follow("*.csv", fields=TIME)
    for value, name in enumerate(["meter-201105.csv", "pump-27-01-15.csv", "tank-2027-01-15_1300.csv"]):
        stage.append(name, f"t,v\n2027-01-15T08:00:00Z,{value}\n")
    stage.now_s += 15
    meter = stage.append("meter-201105.csv", "2027-01-15T08:00:10Z,3\n")
    stage.facts[f"files:{digest('out')}:1:0"] = (
        "AQAAAKX8ygYZ5igs8zSQFy0yMDI3LTAxLTE1XzEzMDAuY3N2GwAAAAAAAAC1okWVECIAAAAAAAAAAAAAAAAAAADSSWsBAAAAAAAAAAAQNIMA"
        "AgAAAK8t-FDaHG9lerYSAW1ldGVyLTIwMTEwNS5jc3YAAAAAGwAAAAAAAAAcDkUz4zwAAAAAAAAAAAAAAAAAAADSSWsBAAAAAAAAAAAcYdgA"
        "AwAAANd53n_1It3Ci9amdHB1bXAtMjctMDEtMTUuY3N2AAAAGwAAAAAAAABPolob7FAAAAAAAAAAAAAAAAAAAADSSWsBAAAAAAAAAABs12EA"
    )
    note = (
        "files=1&at=1800000016004&base=1.6cad0f5cdfb2&changed="
        "AgAAAK8t-FDaHG9lerYSAW1ldGVyLTIwMTEwNS5jc3YAAAAAGwAAAAAAAAAcDkUz4zwyAAAAAAAAAEz5g6qNFQ_SSWsAAAAAAAAAAAAcYdgA"
        "AwAAANd53n_1It3Ci9amdHB1bXAtMjctMDEtMTUuY3N2AAAAGwAAAAAAAABPolob7FAbAAAAAAAAAE-iWhvsUADSSWsAAAAAAAAAAABs12EA"
        "AQAAAKX8ygYZ5igs8zSQFy0yMDI3LTAxLTE1XzEzMDAuY3N2GwAAAAAAAAC1okWVECIbAAAAAAAAALWiRZUQIgDSSWsAAAAAAAAAAAAQNIMA"
    )
    stage.stored = {0: Position(4, note)}
    stage.restart(60)
    assert not keys(stage)
    names = [meter.name, "pump-27-01-15.csv", "tank-2027-01-15_1300.csv", "tank-2027-01-15_1400.csv", meter.name]
    for value, name in enumerate([*names, "meter-201107.csv"], 4):
        if value == 8:
            meter.rename(f"{meter}.1")
        stage.append(name, "t,v\n" * (value >= 7) + f"2027-01-15T09:00:00Z,{value}\n")
        stage.restart()
        stage.run(15)
    assert keys(stage) == ["meter", "pump-27-01-15", "tank", "tank", "meter", "meter-201107"]
    assert [row["v"] for row in stage.run()] == [4, 5, 6, 7, 8, 9] and not stage.incidents


def test_a_position_keeps_its_older_format_while_an_update_can_roll_back(follow, monkeypatch):
    stage, older = follow("*.csv", fields=TIME), {0: Position(0, "files=1&at=1800000016004&base=0.&changed=")}
    with monkeypatch.context() as on_trial:
        on_trial.setattr(stage, "is_home_migrated", lambda: False)
        with pytest.raises(Unavailable, match="may still roll back"):
            stage.source.resume(older)
        assert stage.source.resume({}) == {0: Position(0)}
    assert stage.source.resume(older) == older


def test_rows_that_are_read_after_a_stall_precede_those_written_during_it(follow, monkeypatch):
    stage = follow("*.csv")
    stage.append("tank.csv", "n,v\n0,1\n")
    stage.run()
    stage.append("tank.csv", "1,1\n")
    read_chunks = stage.source._read_chunks

    def stall():
        stage.now_s += 10
        stage.append("tank.csv", "2,1\n")
        stage.now_s += 30
        read_chunks()

    with monkeypatch.context() as stalling:
        stalling.setattr(stage.source, "_read_chunks", stall)
        stage.now_s += 1
        stage.step()
    stage.restart(60)
    assert [row["n"] for row in stage.run()] == [0, 1, 2]
    times_ms = [record.timestamp_ms for record in stage.records]
    assert times_ms == sorted(times_ms)
