"""Rows that are committed out of order are read exactly once, and positions stay small and compatible."""

import random
from collections.abc import Iterable

import pytest

from headworks.model.stage.positions import Position
from headworks.stage.databases.row_audit import Tally
from headworks.stage.databases.row_gaps import GAPS_MAX, OLD_GAPS_MAX, OPEN_S, Anchor, Gap, IdCursor
from headworks.stage.databases.table_reader import Row

NOW = 1_800_000_000


def rows(ids: Iterable[int]) -> list[Row]:
    return [Row((row_id,), b"{}", ()) for row_id in ids]


def test_late_rows_split_and_close_gaps() -> None:
    cursor = IdCursor.parse(Position(8, "4-6@1000"))
    assert cursor.after(rows([5, 9]), -1, 1001).gaps == (Gap(4, 4, 1000), Gap(6, 6, 1000), Gap(8, 8, 1001))
    assert cursor.after(rows([4, 5, 6]), -1, 1001).gaps == ()


def test_the_newest_gaps_never_expire() -> None:
    cursor = IdCursor(0).after(rows(range(1, 2 * OLD_GAPS_MAX + 2, 2)), -1, NOW)
    assert cursor.expired(NOW + OPEN_S - 1) == []
    assert cursor.expired(NOW + OPEN_S) == [Gap(0, 0, NOW)]


def test_earlier_versions_see_the_other_fields_as_empty_gaps() -> None:
    cursor = IdCursor(8, (Gap(0, 0, NOW),), Tally(0, 5), Anchor(7, 99, 20), 42)
    assert cursor.position() == Position(8, f"1-0@0,6-0@1,8-0@2,100-0@3,21-0@4,43-0@5,0-0@{NOW}")
    assert IdCursor.parse(cursor.position()) == cursor


def test_gaps_between_long_ids_fit_into_offset_metadata() -> None:
    cursor = IdCursor(0).after(rows(range(2**62, 2**62 + 1000, 2)), 2**63, NOW)
    assert cursor.gaps[-1].first == 2**62 + 997 and len(cursor.position().note) < 3600


@pytest.mark.parametrize("seed", range(30))
def test_each_row_is_read_once(seed: int) -> None:
    chance = random.Random(seed)
    ids = sorted(chance.sample(range(2000), 800))
    uncommitted, visible, read, cursor = list(ids), set[int](), list[int](), IdCursor(0)
    for step in range(150):
        visible.update(row_id for row_id in uncommitted[:300] if chance.random() < 0.2 or step > 50)
        uncommitted = [row_id for row_id in uncommitted if row_id not in visible]
        horizon = min(uncommitted, default=2000) - 1
        missing = {row_id for gap in cursor.gaps for row_id in range(gap.first, gap.last + 1)}
        page = sorted(row_id for row_id in visible if row_id >= cursor.next_id or row_id in missing)
        if page := page[: min(cursor.admissible(page, horizon), chance.randint(1, 150))]:
            read += page
            cursor = IdCursor.parse(cursor.after(rows(page), horizon, NOW).position())
        assert len(cursor.gaps) <= GAPS_MAX
    assert sorted(read) == ids
