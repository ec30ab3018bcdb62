"""Rows that appear in another order than their numbers are all found, and none is read twice."""

from __future__ import annotations

import random

import pytest

from headworks.stage.row_gaps import GAPS_MAX, OPEN_S, Gaps


def test_gaps_are_remembered_until_their_rows_come_or_ten_minutes_have_passed() -> None:
    gaps = Gaps().after([3, 7], 3, 1000)
    assert str(gaps) == "4-6@1000" and Gaps.parse(str(gaps)) == gaps
    assert str(gaps.after([5], 8, 1001)) == "4-4@1000,6-6@1000"
    assert str(gaps.after([4, 5, 6], 8, 1001)) == ""
    assert str(gaps.after([], 8, 1000 + OPEN_S)) == ""


def test_the_newest_gaps_are_kept() -> None:
    gaps = Gaps().after(range(0, 1000, 2), 0, 1000).newest()
    assert len(gaps) == GAPS_MAX and gaps[-1].first == 997
    assert len(str(gaps)) < 4000


@pytest.mark.parametrize("seed", range(100))
def test_each_row_is_read_once(seed: int) -> None:
    chance = random.Random(seed)
    hidden, there, read = list(range(300)), set[int](), list[int]()
    gaps, following = Gaps(), 0
    for now in range(1000, 1400):
        for number in hidden[:20]:  # rows that are being written at the same time
            if chance.random() < 0.15 or now == 1399:
                there.add(number)
                hidden.remove(number)
        missed = {n for one in gaps for n in range(one.first, one.last + 1)}
        found = sorted(n for n in there if n >= following or n in missed)[:50]
        read += found
        gaps, following = gaps.after(found, following, now), max([following, *(n + 1 for n in found)])
    assert sorted(read) == sorted(set(read)) and there - set(read) <= set(range(300)[-50:])
