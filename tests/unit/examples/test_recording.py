"""Each reading is copied from the topics to the database exactly once, despite interruptions."""

import sqlite3
from collections.abc import Iterator
from pathlib import Path

import pytest

from database import open_database
from headworks.unit.topics import Message
from recorder import take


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
    assert take(database, "here", readings(1, 2, 3)) == 1  # the broker redelivers uncommitted records
    assert take(database, "here", readings(0, topic="host.readings")) == 1
    assert numbers(database) == [0, 1, 2, 3] and numbers(database, "host") == [0]


def test_offsets_are_scoped_to_their_cluster(database: sqlite3.Connection) -> None:
    take(database, "here", readings(0, 1, 2))
    assert take(database, "there", readings(0, 1)) == 2
    assert take(database, "here", readings(2, 3)) == 1
    assert numbers(database) == [0, 1, 2, 3, 4, 5]


def test_an_uncommitted_transaction_is_repeated(database: sqlite3.Connection) -> None:
    def killed() -> Iterator[Message]:
        yield from readings(0, 1)
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        take(database, "here", killed())
    assert numbers(database) == []
    assert take(database, "here", readings(0, 1, 2)) == 3
