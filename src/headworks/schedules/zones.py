"""Conversion between wall times and instants, including across clock changes.

Instants are seconds since 1970 in UTC. A *wall time* is the reading of a zone's clock, as seconds since 1970-01-01
00:00 on that clock. When clocks go forward, wall times are skipped (a *gap*); when they go back, wall times repeat (a
*fold*). `spans` divides time into pieces with a simple mapping, with the schedule's policy for gaps and folds already
applied, so callers need only integer arithmetic. Aware datetimes are never compared, because two in the same zone
compare by wall time and ignore the fold.

Read next: schedules/cron_times.py, which finds the matches within spans.
"""

from collections.abc import Iterator
from datetime import datetime
from functools import lru_cache
from itertools import pairwise
from typing import NamedTuple
from zoneinfo import ZoneInfo, available_timezones
lazy from difflib import get_close_matches

DAY_S = 86_400
BLOCK_BITS = 25  # spans are computed and cached in blocks of 2**25 s (388 days)
TRANSITION_HORIZON_S = 400 * DAY_S  # the horizon of `no_transition_until`
_MARGIN_S = 3 * DAY_S  # no clock change exceeds a day


class Span(NamedTuple):
    """The wall times in [low, high), and their mapping to instants.

    With an `offset`, each maps to `wall - offset`. Without one, all map to the single instant `at`.
    """

    at: int  # the first instant
    low: int
    high: int
    offset: int | None


def zone_info(name: str) -> ZoneInfo:
    """Look up an IANA time zone. Raises ValueError with a suggestion if it is unknown."""
    try:
        return ZoneInfo(name)
    except KeyError, ValueError, OSError:
        suggestions = get_close_matches(name, available_timezones(), 1, 0.5)
        hint = (
            f"did you mean '{suggestions[0]}'?" if suggestions else "use an IANA name such as 'Europe/London' or 'UTC'"
        )
        raise ValueError(f"cannot find the time zone '{name}': {hint}") from None


def offset_at(zone: str, at: float) -> int:
    """A zone's UTC offset at an instant, in seconds."""
    return _offset(zone_info(zone), int(at // 1))


def _offset(info: ZoneInfo, at: int) -> int:
    ahead = datetime.fromtimestamp(at, info).utcoffset()
    assert ahead is not None
    return ahead.days * DAY_S + ahead.seconds


def instant(zone: str, wall: int) -> int:
    """The instant of a wall time: in a gap the first valid instant, in a fold the earlier of the two."""
    for block in range((wall - DAY_S) >> BLOCK_BITS, ((wall + DAY_S) >> BLOCK_BITS) + 1):
        for span in spans(zone, block, "run_after", "first"):
            if span.low <= wall < span.high:
                return span.at if span.offset is None else wall - span.offset
    raise AssertionError(f"no instant for the wall time {wall} in {zone}")


def offset_changes(zone: str, start: int, end: int) -> list[tuple[int, int]]:
    """`(instant, offset from then on)` for each change within (start, end], headed by the offset at `start`."""
    info = zone_info(zone)
    changes = [(start, _offset(info, start))]
    for day in range(start, end, DAY_S):
        last = min(day + DAY_S, end)
        while _offset(info, last) != changes[-1][1]:
            low, high = max(day, changes[-1][0]), last
            while high - low > 1:
                middle = (low + high) // 2
                if _offset(info, middle) == changes[-1][1]:
                    low = middle
                else:
                    high = middle
            changes.append((high, _offset(info, high)))
    return changes


class Transition(NamedTuple):
    """A clock change, with the UTC offsets before and after."""

    at: int
    before: int
    after: int


def transitions(zone: str, after: float, until: float) -> list[Transition]:
    """The clock changes within (after, until], in order."""
    blocks = range(int(after) >> BLOCK_BITS, (int(until) >> BLOCK_BITS) + 1)
    return [
        transition for block in blocks for transition in _transitions_in(zone, block) if after < transition.at <= until
    ]


@lru_cache(maxsize=4096)
def _transitions_in(zone: str, block: int) -> tuple[Transition, ...]:
    changes = offset_changes(zone, (block << BLOCK_BITS) - 1, ((block + 1) << BLOCK_BITS) - 1)
    return tuple(Transition(at, old, new) for (_, old), (at, new) in pairwise(changes))


@lru_cache(maxsize=65_536)
def no_transition_until(zone: str, day: int) -> int:
    """The instant up to which no clock change has an effect, from the start of `day` (in days since 1970)."""
    start = (day - 1) * DAY_S
    return next(
        (transition.at - DAY_S for transition in transitions(zone, start, start + TRANSITION_HORIZON_S)),
        start + TRANSITION_HORIZON_S - DAY_S,
    )


@lru_cache(maxsize=8192)
def spans(zone: str, block: int, gap: str, fold: str) -> tuple[Span, ...]:
    """The spans whose instants lie in block number `block`, in order; no instant is in two of them."""
    start, end = block << BLOCK_BITS, (block + 1) << BLOCK_BITS
    changes = offset_changes(zone, start - _MARGIN_S, end + _MARGIN_S)
    result = []
    for n, (at, offset) in enumerate(changes):
        before = changes[n - 1][1] if n else offset
        until, after = changes[n + 1] if n + 1 < len(changes) else (end + _MARGIN_S, offset)
        result += [
            clipped
            for piece in _period(at, until, (before, offset, after), gap, fold)
            if (clipped := _clip(piece, start, end))
        ]
    return tuple(result)


def _period(start: int, end: int, offsets: tuple[int, int, int], gap: str, fold: str) -> Iterator[Span]:
    """The spans between two changes, at `start` and `end`, given the offsets before, within and after."""
    before, offset, after = offsets
    low, high = start + offset, end + offset
    if before < offset and gap == "run_after":
        yield Span(start, start + before, low + 1, None)
        low += 1
    if before > offset and fold == "first":
        low = start + before
    if after < offset and fold == "second":
        high = end + after
    if after > offset and gap == "run_before":
        high -= 1
    yield Span(low - offset, low, high, offset)
    if after > offset and gap == "run_before":
        yield Span(end - 1, high, end + after, None)


def _clip(piece: Span, start: int, end: int) -> Span | None:
    """The part of a span whose instants lie in [start, end); None if that is empty."""
    if piece.offset is None:
        return piece if start <= piece.at < end else None
    low, high = max(piece.low, start + piece.offset), min(piece.high, end + piece.offset)
    return Span(low - piece.offset, low, high, piece.offset) if low < high else None
