"""Decides from the order of a file's rows which instant a local time means when the clocks go back. Pure."""

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Sequence
from datetime import datetime
from itertools import pairwise
from typing import NamedTuple

from headworks.errors import Refused
from headworks.tabular.times import TimeReader

NEAR_MS = 30 * 60_000
HOURS_MS = 4 * 3_600_000  # rows that are further apart belong to different clock changes


class RepeatedTime(NamedTuple):
    """The two instants of a row's local time. `series` identifies its device and signal."""

    series: Hashable
    first_ms: int
    second_ms: int
    line: int


class RowOrder(NamedTuple):
    """How often the local time rises and falls from one row of the file to the next."""

    rises: int = 0
    falls: int = 0


def resolve_repeated(rows: Sequence[RepeatedTime], order: RowOrder, times: TimeReader) -> list[int]:
    """The instant of each row. Raises Refused unless its series, or the whole file, passes the hour exactly twice."""
    forward, backward = max(order), min(order)
    changes = _by_clock_change(rows)
    resolved = dict[int, int]()
    for indices in changes:
        indices.sort(reverse=order.falls > order.rises)
        by_series = defaultdict[Hashable, list[int]](list)
        for index in indices:
            by_series[rows[index].series].append(index)
        passes = [(own, _first_pass([rows[index] for index in own], times)) for own in by_series.values()]
        if any(marks is None for _, marks in passes) and backward <= len(changes):  # the file is sorted by time
            passes = [(indices, _until_only_fall([rows[index].first_ms for index in indices]))]
        for own, marks in passes:
            if marks is None or (any(marks) and backward > len(changes) and forward < 2 * backward):
                raise _inconclusive(rows[own[0]], times)
            for index, is_first in zip(own, marks, strict=True):
                resolved[index] = rows[index].first_ms if is_first else rows[index].second_ms
    return [resolved[index] for index in range(len(rows))]


def resolve_in_sequence(rows: Iterable[RepeatedTime], times: TimeReader) -> dict[int, int]:
    """Takes all rows of a file, and returns the instants of the repeated ones by line.

    A logger's file may end within the hour. So if each row is close to the previous one, that decides, unless the
    times then jump by an hour although the file has one row for each series and time.
    """
    repeated, nearest = list[RepeatedTime](), dict[int, int]()
    rises = falls = previous_ms = 0
    previous = None
    is_dense, has_jump, has_twins = True, False, False
    for row in rows:
        nearest_ms = row.first_ms if previous and 2 * previous_ms < row.first_ms + row.second_ms else row.second_ms
        is_near = previous is not None and -NEAR_MS < nearest_ms - previous_ms <= NEAR_MS
        if row.first_ms < row.second_ms:
            repeated.append(row)
            nearest[row.line] = nearest_ms
            is_dense &= is_near
        elif previous:
            has_jump |= previous.line in nearest and not is_near
            has_twins |= row[:2] == previous[:2]
        if previous:
            rises += row.first_ms > previous.first_ms
            falls += row.first_ms < previous.first_ms
        previous, previous_ms = row, nearest_ms
    if is_dense and (has_twins or not has_jump):
        return nearest
    try:
        return dict(zip(nearest, resolve_repeated(repeated, RowOrder(rises, falls), times), strict=True))
    except Refused:
        if is_dense:
            return nearest
        raise


def _inconclusive(row: RepeatedTime, times: TimeReader) -> Refused:
    local = datetime.fromtimestamp(row.second_ms / 1000, times.zone)
    return Refused(
        f"line {row.line}: {local:%Y-%m-%d %H:%M} occurs twice in {times.zone}, "
        "and the order of the rows is inconclusive",
        hint=f"{times.fixed_offset_hint(row.first_ms)}; otherwise add `--repeated-hour first`, second or skip",
    )


def _by_clock_change(rows: Sequence[RepeatedTime]) -> list[list[int]]:
    changes = list[list[int]]()
    for index in sorted(range(len(rows)), key=lambda index: rows[index].first_ms):
        if not changes or rows[index].first_ms - rows[changes[-1][0]].first_ms > HOURS_MS:
            changes.append([])
        changes[-1].append(index)
    return changes


def _first_pass(rows: Sequence[RepeatedTime], times: TimeReader) -> list[bool] | None:
    """Whether each row of one series is from the first pass of the hour.

    A file that is sorted by local time has each time twice in a row: 02:00, 02:00, 02:15, 02:15. With the ends of
    intervals, the rows include the end of the hour, and either its start or its end occurs only once.
    """
    times_ms = [row.first_ms for row in rows]
    if times_ms != sorted(times_ms):
        return _until_only_fall(times_ms)
    counts = Counter(times_ms)
    marks = [index == 0 or times_ms[index - 1] != time_ms for index, time_ms in enumerate(times_ms)]
    has_end = times.is_end_of_repetition(rows[-1].second_ms)
    if has_end and counts[times_ms[-1]] == 1:
        marks[-1] = False
        del counts[times_ms[-1]]
    elif has_end and counts[times_ms[0]] == 1:
        del counts[times_ms[0]]
    return marks if set(counts.values()) <= {2} else None


def _until_only_fall(times_ms: list[int]) -> list[bool] | None:
    falls = [index for index, (before, after) in enumerate(pairwise(times_ms), 1) if after < before]
    return [index < falls[0] for index in range(len(times_ms))] if len(falls) == 1 else None
