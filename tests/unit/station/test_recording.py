"""Each reading is copied from the topics to the database exactly once, despite interruptions."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from pathlib import Path

import pytest

from database import open_database
from headworks.unit.topics import Message
from recorder import take
from report import curve, report
from rollup import roll_up


@pytest.fixture
def database(tmp_path: Path) -> sqlite3.Connection:
    return open_database(tmp_path)


def readings(*offsets: int, topic: str = "plc.readings") -> list[Message]:
    return [Message(topic, 0, offset, None, b'{"level": 1.5, "pump": 1}', 100.0, {}) for offset in offsets]


def numbers(database: sqlite3.Connection, source: str = "plc") -> list[int]:
    rows = database.execute("SELECT n FROM reading WHERE source = ? AND name = 'level' ORDER BY n", (source,))
    return [n for (n,) in rows]


def test_each_reading_is_recorded_once(database: sqlite3.Connection) -> None:
    assert take(database, "here", readings(0, 1, 2)) == 3
    assert take(database, "here", readings(1, 2, 3)) == 1  # the broker sends again what it was not told to be done
    assert take(database, "here", readings(0, topic="host.readings")) == 1
    assert numbers(database) == [0, 1, 2, 3] and numbers(database, "host") == [0]


def test_offsets_of_another_cluster_are_others(database: sqlite3.Connection) -> None:
    take(database, "here", readings(0, 1, 2))
    assert take(database, "there", readings(0, 1)) == 2
    assert take(database, "here", readings(2, 3)) == 1
    assert numbers(database) == [0, 1, 2, 3, 4, 5]


def test_a_transaction_that_did_not_happen_is_repeated(database: sqlite3.Connection) -> None:
    def killed() -> Iterator[Message]:
        yield from readings(0, 1)
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        take(database, "here", killed())
    assert numbers(database) == []
    assert take(database, "here", readings(0, 1, 2)) == 3


def test_minutes_are_summed_up_once_and_made_up_for(database: sqlite3.Connection) -> None:
    rows = [("plc", n, "level", 600.0 + n * 20, float(n)) for n in range(10)]  # minutes 600, 660, 720 and 20 s of 780
    database.executemany("INSERT INTO reading (source, n, name, at, value) VALUES (?, ?, ?, ?, ?)", rows)
    for now in (700.0, 790.0, 791.0):
        roll_up(database, now)
    found = database.execute("SELECT minute, low, mean, high, count FROM minute ORDER BY minute").fetchall()
    assert found == [(600, 0, 1, 2, 3), (660, 3, 4, 5, 3), (720, 6, 7, 8, 3)]


def test_the_report_shows_curves_and_gaps(database: sqlite3.Connection) -> None:
    database.execute("INSERT INTO minute VALUES ('plc', 'level', 3540, 1, 1.5, 2, 60)")
    database.execute("INSERT INTO alarm VALUES ('level', 3550, NULL, 'the tank is nearly full: 3.10 m')")
    text = report(database, 3600.0)
    assert "plc level" in text and "·▁     1.50 m" in text
    assert "ALARM the tank is nearly full: 3.10 m" in text


def test_a_curve_goes_from_lowest_to_highest() -> None:
    assert curve([0.0, None, 7.0, 3.5]) == "▁·█▅"
    assert curve([5.0, 5.0]) == "▁▁"
    assert curve([]) == ""
