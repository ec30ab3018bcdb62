"""The position in a table that is read by id, including the gaps in which rows may still appear. Pure.

Databases assign ids in a different order than they commit rows, so row 7 can appear after row 8 was read. The note of
the position lists the missing ranges as `FIRST-LAST@SINCE`. Its other numbers are written as empty, expired ranges,
`{value + 1}-0@{field}`, which versions that know only gaps parse and discard.

Read next: `id_scan.py`.
"""

import zlib
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from headworks.model.stage.positions import Position
from headworks.stage.databases.row_audit import Tally
from headworks.stage.databases.table_reader import Row

OPEN_S = 600
GAPS_MAX = 100
OLD_GAPS_MAX = 10  # stay open beyond `OPEN_S`; every commit stores them
NOTE_CHARS_MAX = 3400  # Kafka stores 4,096 with an offset, and others add to the note


class Gap(NamedTuple):
    """The ids from `first` to `last` have been missing since the time `since`."""

    first: int
    last: int
    since: int

    def without(self, ids: Sequence[int]) -> Iterator[Gap]:
        """The parts that remain after reading these ascending ids."""
        first = self.first
        for row_id in ids[bisect_left(ids, first) : bisect_right(ids, self.last)]:
            if row_id > first:
                yield Gap(first, row_id - 1, self.since)
            first = row_id + 1
        if first <= self.last:
            yield Gap(first, self.last, self.since)


class Anchor(NamedTuple):
    """The highest row behind a position. A different row in its place indicates that ids were reused."""

    id: int = -1
    checksum: int = 0
    size_bytes: int = 0

    @classmethod
    def of(cls, row: Row) -> Anchor:
        """The anchor for a row."""
        return cls(row.sort_key[0], zlib.crc32(row.version.encode() + row.value), len(row.value))

    def matches(self, row: Row) -> bool:
        """Whether this is still the same row, apart from added columns."""
        fields, rest = row.value[: self.size_bytes - 1], row.value[self.size_bytes - 1 :]
        return rest.startswith((b"}", b',"')) and self == Anchor.of(row._replace(value=fields + b"}"))


class IdCursor(NamedTuple):
    """A parsed position. `generation` is a checksum of `Traits.generation`; without it the anchor is unknown."""

    next_id: int
    gaps: tuple[Gap, ...] = ()
    tally: Tally = Tally()
    anchor: Anchor = Anchor()
    generation: int | None = None

    @classmethod
    def parse(cls, position: Position) -> IdCursor:
        """The inverse of `position`."""
        ranges = [Gap(*map(int, part.replace("@", "-").split("-"))) for part in position.note.split(",") if part]
        fields = {field: first - 1 for first, last, field in ranges if first > last}
        gaps = tuple(gap for gap in ranges if gap.first <= gap.last)
        tally, anchor = (
            Tally(fields.get(0), fields.get(1)),
            Anchor(fields.get(2, -1), fields.get(3, 0), fields.get(4, 0)),
        )
        return cls(position.offset, gaps, tally, anchor, fields.get(5))

    def position(self) -> Position:
        """The stored form."""
        values = enumerate((*self.tally, *self.anchor, self.generation))
        fields = [(int(value) + 1, 0, field) for field, value in values if value is not None and value >= 0]
        ranges = (f"{first}-{last}@{since}" for first, last, since in (*fields, *self.gaps))
        return Position(self.next_id, ",".join(ranges))

    def admissible(self, ids: Sequence[int], horizon: int) -> int:
        """How many of these ascending ids can be read before the gaps above the horizon overflow the note."""
        free_slots = _capacity(max([self.next_id, *ids[-1:]])) - sum(gap.last > horizon for gap in self.gaps)
        starts, previous = {self.next_id, *(gap.first for gap in self.gaps)}, -1
        for index, row_id in enumerate(ids):
            if row_id - 1 > horizon and row_id - 1 != previous and row_id not in starts:
                if free_slots <= 0:
                    return index
                free_slots -= 1
            previous = row_id
        return len(ids)

    def after(self, rows: Sequence[Row], horizon: int, now: float) -> IdCursor:
        """The cursor after the next rows. To make room it drops gaps that both the horizon and these rows passed."""
        ids = [row.sort_key[0] for row in rows]
        next_id = max(self.next_id, ids[-1] + 1)
        gaps = [part for gap in (*self.gaps, Gap(self.next_id, ids[-1], int(now))) for part in gap.without(ids)]
        closed = bisect_right(gaps, min(horizon, ids[-1]), key=lambda gap: gap.last)
        del gaps[: min(closed, max(0, len(gaps) - _capacity(next_id)))]
        uncounted = 0 if self.tally.floor is None else bisect_right(ids, self.tally.floor)
        anchor = max(self.anchor, Anchor.of(rows[-1]))
        return self._replace(
            next_id=next_id, gaps=tuple(gaps), tally=self.tally.plus(len(ids) - uncounted), anchor=anchor
        )

    def expired(self, now: float) -> list[Gap]:
        """The gaps to drop once the horizon has passed them."""
        return [gap for gap in self.gaps if gap.since <= now - OPEN_S][:-OLD_GAPS_MAX]


def _capacity(highest_id: int) -> int:
    return min(GAPS_MAX, NOTE_CHARS_MAX // len(f"{highest_id}-{highest_id}@1700000000,"))
