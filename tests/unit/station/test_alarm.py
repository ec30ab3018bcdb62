"""Alarms are raised and cleared once, with hysteresis."""

from __future__ import annotations

from pathlib import Path

import pytest

from alarm import AGE, AT, Rule, judge, latest, look
from database import open_database

RULE = Rule("level", raise_above=3.0, clear_below=2.6, text="full")


@pytest.mark.parametrize(
    ("level", "standing", "raised", "cleared"),
    [
        (2.9, False, False, False),
        (3.1, False, True, False),
        (3.1, True, False, False),
        (2.8, True, False, False),  # below the limit, and still too near
        (2.5, True, False, True),
    ],
)
def test_the_table(level: float, standing: bool, raised: bool, cleared: bool) -> None:
    found = judge((RULE,), {"level": level}, {"level"} if standing else set())
    assert found == ([RULE] if raised else [], [RULE] if cleared else [])


def test_without_a_value_nothing_changes() -> None:
    assert judge((RULE,), {}, {"level"}) == ([], [])


def test_silence_of_the_plc_is_an_alarm_until_it_speaks(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    database = open_database(tmp_path)
    look(database, {}, 1000.0)  # nothing measured yet
    database.execute("INSERT INTO reading VALUES ('plc', 0, 'level', 1000.0, 1.0)")
    newest = latest(database)
    for now in (1010.0, 1020.0, 1021.0):
        look(database, newest, now)
    assert capsys.readouterr().err == "ALARM the PLC has been silent for 20 s\n"
    for now in (1023.0, 1024.0):
        look(database, {AT: 1022.0, "level": 1.0}, now)
    assert database.execute("SELECT name, raised_at, cleared_at FROM alarm").fetchall() == [(AGE, 1020.0, 1023.0)]
