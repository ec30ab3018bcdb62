"""Row gaps: numbers that are missing in a table and may still come. Pure.

Databases give out numbers in another order than they commit rows: row 7 can appear after row 8 was read. So a stage
asks again for the numbers that it has skipped, for ten minutes. Rows that were deleted leave gaps, too, which end the
same way. A position has room for `GAPS_MAX`; `table_source.py` makes sure that no row can come in those that it drops.

    gaps = Gaps.parse("17-18@1700000000")
    gaps.after([21, 23], 20, now)              # numbers that were read, and the first one that was expected
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple, Self

OPEN_S = 600
GAPS_MAX = 100  # each has up to 50 characters, and Kafka keeps 4,096 for a position


class Gap(NamedTuple):
    """Numbers from `first` to `last` were missing at the time `since`."""

    first: int
    last: int
    since: int


class Gaps(tuple[Gap, ...]):
    """In the order of their numbers."""

    __slots__ = ()

    def __str__(self) -> str:
        return ",".join(f"{one.first}-{one.last}@{one.since}" for one in self)

    @classmethod
    def parse(cls, text: str) -> Self:
        """What `str` has made."""
        parts = (part.replace("@", "-").split("-") for part in text.split(",") if part)
        return cls(Gap(*map(int, part)) for part in parts)

    def after(self, numbers: Sequence[int], following: int, now: float) -> Self:
        """The gaps that remain after these numbers were read, in ascending order. `following`: the number after the
        highest one of before. An old gap ends only once reading has passed it: its rows may fill many batches.
        """
        left = [one for one in self if one.since > now - OPEN_S or (numbers and one.last > numbers[-1])]
        for number in numbers:
            if number >= following:
                if number > following:
                    left.append(Gap(following, number - 1, int(now)))
                following = number + 1
                continue
            left = [part for one in left for part in _without(one, number)]
        return type(self)(sorted(left))

    def newest(self) -> Self:
        """As many as a position has room for."""
        return type(self)(self[-GAPS_MAX:])


def _without(gap: Gap, number: int) -> list[Gap]:
    """What is left of a gap when a number of it has come."""
    if not gap.first <= number <= gap.last:
        return [gap]
    parts = [gap._replace(last=number - 1), gap._replace(first=number + 1)]
    return [part for part in parts if part.first <= part.last]
