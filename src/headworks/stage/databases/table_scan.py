"""The interface of the two ways to follow a table, `id_scan.py` and `timestamp_scan.py`, and their batching."""

from collections.abc import Callable, Iterator, Sequence
from itertools import batched
from typing import Protocol, overload

from headworks.model.stage.positions import Position
from headworks.stage.databases.table_reader import Condition, OrderedTable, Row
from headworks.stage.interface import Batch
from headworks.streams.log.record_batch import Record

BATCH_ROWS_MAX = 1000


class Scan(Protocol):
    """Finds the unread rows of a table. The caller commits after each call."""

    table: OrderedTable
    stalled: str  # the cause of a long wait; usually empty

    def end(self) -> Position:
        """The position after all current rows."""

    def position_at(self, value: str) -> Position:
        """The position before the rows whose `by` is at least a value. Raises Refused for a malformed value."""

    def unread(self, position: Position) -> Condition:
        """The rows after a position."""

    def poll(self, position: Position) -> Iterator[Batch]:
        """Fetch the next page. Iterating over its batches does not use the database."""

    def audit(self, position: Position) -> Position:
        """Report rows that appeared behind a position, and return one that accounts for them."""

    def warnings(self) -> list[str]:
        """Current reasons why rows may be missed."""

    def records(self, rows: Sequence[Row], offset: int) -> list[Record]:
        """The records for the rows that follow a position with this offset."""


class Cursor(Protocol):
    """A parsed position."""

    def position(self) -> Position:
        """The stored form."""


class LazyPositions(Sequence[Position]):
    """Computes the position after a row on demand; most batches need only their last one."""

    def __init__(self, after: Callable[[int], Position], counts: range) -> None:
        self._after, self._counts = after, counts

    def __len__(self) -> int:
        return len(self._counts)

    @overload
    def __getitem__(self, index: int) -> Position: ...
    @overload
    def __getitem__(self, index: slice) -> Sequence[Position]: ...
    def __getitem__(self, index: int | slice) -> Position | Sequence[Position]:
        if isinstance(index, slice):
            return LazyPositions(self._after, self._counts[index])
        return self._after(self._counts[index])


def batches[C: Cursor](
    scan: Scan, cursor: C, rows: Sequence[Row], advance: Callable[[C, Sequence[Row]], C]
) -> Iterator[Batch]:
    """Split a page into batches. An empty page yields an empty batch, which carries the cursor."""

    def positions(start: C, chunk: Sequence[Row]) -> LazyPositions:
        return LazyPositions(lambda count: advance(start, chunk[:count]).position(), range(1, len(chunk) + 1))

    position = cursor.position()
    if not rows:
        yield Batch(0, [], [], position)
    for chunk in batched(rows, BATCH_ROWS_MAX):
        records, after_each = scan.records(chunk, position.offset), positions(cursor, chunk)
        cursor = advance(cursor, chunk)
        position = cursor.position()
        yield Batch(0, records, after_each, position)
