"""The key of a file is stated by the pattern or proved by the rows, and only files of one key are merged."""

import os
import shutil
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from headworks.connector_api.claims import digest
from headworks.connector_api.registry import SOURCES, parse_address
from headworks.connectors.lines.runtime import listing
from headworks.connectors.lines.runtime.samples import preview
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
        ("hall-2027-01-05-pump.csv", "hall--pump"),
        ("05.01.2027.csv", "logs"),
        ("hall/2027-01/sensor.2.csv", "hall/sensor.2"),
        ("2027/01/05/pump.csv", "pump"),
        ("meter-201105.csv", "meter-201105"),
        ("20510312.csv", "20510312"),
        ("meter-201105-20270105.csv", "meter-201105"),
        ("meter-2027-01-09.csv", "meter-2027-01-09"),
        ("20270105_1001.csv", "1001"),
        ("meter-2027-01-05-02.csv", "meter--02"),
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


def test_equal_files_whose_numbers_both_agree_with_the_rows_raise_an_incident(follow: Follow) -> None:
    stage = follow("*.csv", fields=TIME)
    for name in ("meter-270105.csv", "meter-270106.csv"):
        stage.append(name, IDLE_DAY)
    assert keys(stage) == ["meter"] * 12
    assert ["taken for a copy" in text and "{key}" in text for text in stage.incidents] == [True]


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
