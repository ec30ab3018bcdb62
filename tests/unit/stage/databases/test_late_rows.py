"""Rows that were committed late are all read, even after a long outage of the stage or its target."""

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from headworks.model.stage.positions import Position
from support.routes import source_at


@pytest.mark.parametrize("written", [1000, 700])
def test_an_old_gap_is_read_to_its_end(written: int, tmp_path: Path) -> None:
    """`written` is the number of records per batch that reach the target."""
    with closing(sqlite3.connect(tmp_path / "erp.db")) as file, file:
        file.execute("create table t (id integer primary key)")
        file.executemany("insert into t values (?)", [(number,) for number in range(10, 3002)])
    address = f"sqlite:{tmp_path}/erp.db?table=t&by=id"
    at, offsets = Position(3001, "0-1999@1000,2001-2999@1000"), list[int]()
    with closing(source_at(address)) as source:
        source.open()
        while batches := source.read({0: at}, 0.0):
            offsets += [record.offset for record in batches[0].records[:written]]
            at = batches[0].positions[:written][-1]
    assert at.offset == 3002
    assert offsets == [number for number in range(10, 3002) if number not in (2000, 3000)]
