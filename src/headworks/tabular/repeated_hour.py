"""Decides from the order of a file's rows which instant a local time means when the clocks go back. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Sequence
from datetime import datetime, tzinfo
from itertools import pairwise
from typing import NamedTuple

from headworks.errors import Refused

HOURS_MS = 4 * 3_600_000  # rows that are further apart belong to different clock changes


class RepeatedTime(NamedTuple):
    """The two instants of a row's local time. `series` identifies its device and signal."""

    series: Hashable
    first_ms: int
    second_ms: int


class RowOrder(NamedTuple):
    """How often the local time rises and falls from one row of the file to the next."""

    rises: int = 0
    falls: int = 0


def resolve_repeated(rows: Sequence[RepeatedTime], order: RowOrder, zone: tzinfo) -> list[int]:
    """The instant of each row. Raises Refused unless its series, or the whole file, passes the hour exactly twice."""
    forward, backward = max(order), min(order)
    changes = _by_clock_change(rows)
    resolved = dict[int, int]()
    for indices in changes:
        indices.sort(reverse=order.falls > order.rises)
        by_series = defaultdict[Hashable, list[int]](list)
        for index in indices:
            by_series[rows[index].series].append(index)
        passes = [(own, _turn([rows[index].first_ms for index in own])) for own in by_series.values()]
        if not all(turn for _, turn in passes) and backward <= len(changes):  # the file is sorted by time
            passes = [(indices, _only_fall([rows[index].first_ms for index in indices]))]
        for own, turn in passes:
            if not turn or (backward > len(changes) and forward < 2 * backward):
                local = datetime.fromtimestamp(rows[own[0]].first_ms / 1000, zone)
                raise Refused(
                    f"{local:%Y-%m-%d %H:%M} occurs twice in {zone}, and the order of the rows is inconclusive",
                    hint="if the device ignores daylight saving time, use a fixed offset such as `zone=+01:00`",
                )
            resolved |= {index: rows[index].first_ms for index in own[:turn]}
            resolved |= {index: rows[index].second_ms for index in own[turn:]}
    return [resolved[index] for index in range(len(rows))]


def _by_clock_change(rows: Sequence[RepeatedTime]) -> list[list[int]]:
    changes = list[list[int]]()
    for index in sorted(range(len(rows)), key=lambda index: rows[index].first_ms):
        if not changes or rows[index].first_ms - rows[changes[-1][0]].first_ms > HOURS_MS:
            changes.append([])
        changes[-1].append(index)
    return changes


def _turn(times_ms: list[int]) -> int:
    """The index at which one series starts its second pass, or 0. An hourly series has the same time twice."""
    return 1 if times_ms == times_ms[:1] * 2 else _only_fall(times_ms)


def _only_fall(times_ms: list[int]) -> int:
    falls = [index for index, (before, after) in enumerate(pairwise(times_ms), 1) if after < before]
    return falls[0] if len(falls) == 1 else 0
