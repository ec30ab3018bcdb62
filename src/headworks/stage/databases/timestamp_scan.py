"""Follows a table by a timestamp column: inserted and updated rows become records.

Rows are paged by timestamp and key, so any number of them may share a timestamp. Timestamps have no gaps that could be
revisited, so only rows up to the horizon are read. The horizon waits for every transaction of the database: `now()` is
the start of a transaction, which may be long before its first write.

A row that is updated continually is always beyond the horizon. The scan therefore fetches the unread rows when it
proposes a horizon, and later delivers those that have been superseded in the meantime.

The offset of a position counts records. Its note is `t:` and the sort key and tally, as MessagePack in URL-safe base64.

Read next: `row_horizon.py`.
"""

import base64
import re
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from datetime import datetime
from itertools import chain
from typing import NamedTuple

import msgspec

from headworks.errors import Conflict, Refused
from headworks.model.stage.positions import Position
from headworks.records.typed_records import field_text
from headworks.stage.databases.row_audit import REPLAY_HINT, Tally, recount, skipped_message
from headworks.stage.databases.row_gaps import NOTE_CHARS_MAX
from headworks.stage.databases.row_horizon import Horizon
from headworks.stage.databases.table_reader import BY_HINT, Condition, OrderedTable, Row, SortKey
from headworks.stage.databases.table_scan import batches
from headworks.stage.interface import Batch
from headworks.streams.log.record_batch import Record

NOTE_PREFIX = "t:"
RECENT_ROWS_MAX = 2000  # are audited individually, because updates hide skipped rows from the tally
FUTURE_MARGIN_S = 60  # timestamps further ahead cause a warning
_TIMESTAMP = re.compile(r"\d{4}-\d\d-\d\d[ T]\d\d:\d\d")


class TimestampCursor(NamedTuple):
    """A parsed position. `last` holds the values of `columns` in the last row that was read."""

    offset: int
    columns: tuple[str, ...]
    last: SortKey = ()
    tally: Tally = Tally(0)

    def position(self) -> Position:
        """The stored form."""
        note = NOTE_PREFIX + base64.urlsafe_b64encode(msgspec.msgpack.encode(self[1:])).decode()
        if len(note) > NOTE_CHARS_MAX:
            message = f"cannot store the position: the values of {', '.join(self.columns)} are too long"
            raise Conflict(message, hint="choose shorter columns with `&key=`")
        return Position(self.offset, note)

    def after(self, rows: Sequence[Row]) -> TimestampCursor:
        """The cursor after the next rows."""
        return TimestampCursor(self.offset + len(rows), self.columns, rows[-1].sort_key, self.tally.plus(len(rows)))

    def after_superseded(self, rows: Sequence[Row]) -> TimestampCursor:
        """The cursor after row versions that are no longer in the table."""
        return self._replace(offset=self.offset + len(rows))


class TimestampScan:
    """`Scan` by timestamp. Each poll must start where the previous one ended."""

    def __init__(self, table: OrderedTable, key: Sequence[int], delay_s: float, report: Callable[[str], None]) -> None:
        """`key`: the indexes of the key columns within the sort key."""
        self.table, self._key, self._report, self.stalled = table, key, report, ""
        self._start = TimestampCursor(0, tuple(column.name for column in table.order))
        self._horizon = Horizon(table.database, delay_s=delay_s)
        self._not_future = table.not_null & Condition(f"not ({table.database.is_future(table.order[0], 0)})")
        self._is_drained = True  # all rows up to the horizon have been read
        self._held: list[Row] = []
        self._recent: deque[SortKey] = deque(maxlen=RECENT_ROWS_MAX)

    def _parse(self, position: Position) -> TimestampCursor:
        if position.note.startswith(NOTE_PREFIX):
            packed = base64.urlsafe_b64decode(position.note.removeprefix(NOTE_PREFIX))
            columns, last, tally = msgspec.msgpack.decode(packed)
            if tuple(columns) == self._start.columns:
                return TimestampCursor(position.offset, tuple(columns), tuple(last), Tally(*tally))
            if not last:
                return self._start._replace(offset=position.offset)
        elif position.offset == 0:
            return self._start
        message = (
            f"cannot read {self.table.name}: the stored position is not ordered by {', '.join(self._start.columns)}"
        )
        raise Conflict(message, hint=f"restore the previous key; alternatively, {REPLAY_HINT}")

    def end(self) -> Position:
        return self._after_all(self._not_future)

    def position_at(self, value: str) -> Position:
        bound: str | float = value
        if not self.table.database.enforces_types:  # SQLite compares any values, so match the stored notation
            sample = self.table.highest(self.table.not_null)
            try:
                if isinstance(sample, str):
                    if not value.startswith(datetime.fromisoformat(value).date().isoformat()):
                        raise ValueError(value)
                    bound = re.sub("[ T]", "T" if sample[10:11] == "T" else " ", value, count=1)
                elif sample is not None:
                    bound = msgspec.json.decode(value, type=int | float)
            except ValueError, msgspec.DecodeError:
                raise Refused(f"cannot read {self.table.name} from {value!r}: expected a value like {sample}") from None
        return self._after_all(self._not_future & self.table.compare("<", (bound,)))

    def _after_all(self, rows: Condition) -> Position:
        keys = self.table.last_keys(rows, 1)
        return (self._start._replace(last=keys[0], tally=Tally()) if keys else self._start).position()

    def unread(self, position: Position) -> Condition:
        last = self._parse(position).last
        return self._not_future & self.table.compare(">", last) if last else self._not_future

    def poll(self, position: Position) -> Iterator[Batch]:
        cursor, unread, horizon = self._parse(position), self.unread(position), self._horizon
        if self._is_drained:
            if horizon.proposed is None:
                self._propose(unread)
            has_advanced = horizon.advance()
            self.stalled = horizon.warning(self.table.name)
            if not has_advanced:
                return batches(self, cursor, [], TimestampCursor.after)
        rows, self._is_drained = self._page(unread & self.table.compare("<=", (horizon.value,)))
        self._recent.extend(row.sort_key for row in rows[-RECENT_ROWS_MAX:])
        superseded = self._superseded(rows)
        current = batches(self, cursor.after_superseded(superseded), rows, TimestampCursor.after)
        if not superseded:
            return current
        return chain(batches(self, cursor, superseded, TimestampCursor.after_superseded), current)

    def _propose(self, unread: Condition) -> None:
        if self.table.count(unread, 1):
            self._held, is_complete = self._page(unread)
            if self._held:
                last = self._held[-1].sort_key[0]
                highest = None if is_complete else self.table.highest(unread & self.table.compare(">", (last,)))
                self._horizon.propose(last if highest is None else highest)

    def _page(self, where: Condition) -> tuple[list[Row], bool]:
        rows, is_complete = self.table.page([where])
        if not self.table.database.enforces_types:
            for value in (row.sort_key[0] for row in rows):
                if not (_TIMESTAMP.match(value) if isinstance(value, str) else isinstance(value, int | float)):
                    problem = f"{self.table.by_name} has {value!r}, which is not an integer or a timestamp"
                    raise Conflict(f"cannot read {self.table.name}: {problem}", hint=BY_HINT)
        return rows, is_complete

    def _superseded(self, page: Sequence[Row]) -> list[Row]:
        """On the last page before the horizon, the held rows that no page contained."""
        if self._held:
            keys = set(map(self._record_key, page))
            self._held = [row for row in self._held if self._record_key(row) not in keys]
        if not self._is_drained:
            return []
        superseded, self._held = self._held, []
        return superseded

    def audit(self, position: Position) -> Position:
        cursor = self._parse(position)
        if not cursor.last:
            return position
        behind = self.table.compare("<=", cursor.last)
        tally, skipped = recount(self.table, behind, cursor.tally)
        if self._recent:
            keys = self.table.last_keys(behind & self.table.compare(">=", self._recent[0]), 2 * RECENT_ROWS_MAX)
            known = set(map(repr, self._recent))
            skipped = max(skipped, sum(repr(key) not in known for key in keys))
        if skipped:
            self._report(skipped_message(self.table, skipped))
            self._recent.clear()
        return cursor._replace(tally=tally).position()

    def warnings(self) -> list[str]:
        table = self.table
        latest = f"select max({table.by}) as {table.database.name(table.by_name)} from {table.source}"
        is_future = table.database.is_future(table.order[0], FUTURE_MARGIN_S)
        if table.database.select(f"select 1 from ({latest}) as source where {is_future}"):
            return [f"rows of {table.name} whose {table.by_name} is in the future are not read until then"]
        return []

    def records(self, rows: Sequence[Row], offset: int) -> list[Record]:
        """See `Scan`. All versions of a row have the same key, so a topic keeps them in order."""
        now_ms = int(time.time() * 1000)
        return [
            Record(self._record_key(row), row.value, row.headers, now_ms, at) for at, row in enumerate(rows, offset)
        ]

    def _record_key(self, row: Row) -> bytes:
        values = [row.sort_key[index] for index in self._key]
        return field_text(values if len(values) > 1 else values[0]).encode()
