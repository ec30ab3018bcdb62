"""Follows a table by an increasing integer column: each inserted row becomes one record.

Rows are delivered as soon as they are visible, and every poll revisits the gaps between them. A gap is dropped only
after the horizon has passed it. If the position has no room for another gap, reading pauses until then.

Read next: `row_gaps.py`, `row_horizon.py`.
"""

import re
import time
import zlib
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from headworks.errors import Conflict, Refused
from headworks.model.stage.positions import Position
from headworks.stage.databases.row_audit import REPLAY_HINT, Tally, recount, skipped_message
from headworks.stage.databases.row_gaps import GAPS_MAX, Anchor, Gap, IdCursor
from headworks.stage.databases.row_horizon import Horizon
from headworks.stage.databases.table_reader import BY_HINT, PAGE_ROWS_MAX, Condition, OrderedTable, Row
from headworks.stage.databases.table_scan import batches
from headworks.stage.interface import Batch
from headworks.streams.log.record_batch import Record

REPEAT_S = 3600.0  # between reports of the same incident
IDLE_CHECK_S = 5.0  # between checks for reused ids while no rows arrive


class IdScan:
    """`Scan` by id."""

    def __init__(self, table: OrderedTable, report: Callable[[str], None]) -> None:
        self.table, self._report, self.stalled = table, report, ""
        self._traits = table.traits()
        self._horizon = Horizon(table.database, writing_to=table.name)
        self._is_full = False  # the last poll ran out of room for gaps
        self._check_at, self._repeat_at, self._last_incident = 0.0, 0.0, ""

    def end(self) -> Position:
        highest = self.table.highest(self.table.not_null)
        return Position(0 if highest is None else max(0, self._integer(highest) + 1))

    def position_at(self, value: str) -> Position:
        if not (re.fullmatch(r"[0-9]{1,19}", value) and int(value) < 2**63):
            raise Refused(f"cannot read {self.table.name} from {value!r}: it is not a non-negative 64-bit integer")
        return Position(int(value))

    def unread(self, position: Position) -> Condition:
        return self.table.compare(">=", (position.offset,))

    def poll(self, position: Position) -> Iterator[Batch]:
        """See `Scan`. The horizon comes first, so that the queries see every row below it."""
        cursor, now = IdCursor.parse(position), time.time()
        expired = cursor.expired(now) if self._traits.sequence_cache == 1 else []
        if (self._is_full or expired) and self._horizon.proposed is None:
            self._horizon.propose(max(cursor.next_id, self.end().offset) - 1)
        is_waiting = not self._horizon.advance() and self._is_full
        horizon = -1 if self._horizon.value is None else self._horizon.value

        filled = self._filled(cursor.gaps)
        ranges = [*(Condition(self._within(gap)) for gap in filled), self.unread(position)]
        rows = self._with_integers(self.table.page(ranges, GAPS_MAX if is_waiting else PAGE_ROWS_MAX)[0])
        if rows or time.monotonic() >= self._check_at:
            cursor = self._check_anchor(cursor)
        closed = {gap for gap in expired if gap.last <= horizon}.difference(filled)
        cursor = cursor._replace(gaps=tuple(gap for gap in cursor.gaps if gap not in closed))

        count = cursor.admissible([row.sort_key[0] for row in rows], horizon)
        self._is_full = count < len(rows)
        self.stalled = self._horizon.warning(self.table.name) if self._is_full else ""
        return batches(self, cursor, rows[:count], partial(IdCursor.after, horizon=horizon, now=now))

    def _within(self, *gaps: Gap) -> str:
        return " or ".join(f"{self.table.by} between {gap.first} and {gap.last}" for gap in gaps)

    def _filled(self, gaps: Sequence[Gap]) -> list[Gap]:
        """The gaps that contain rows now. This costs an index probe for each gap, or at most one scan for all."""
        if not gaps:
            return []
        by, source = self.table.by, self.table.source
        if self._traits.is_indexed:
            bounds = ", ".join(f"({gap.first}, {gap.last})" for gap in gaps)
            probe = f"select min({by}) from {source} where {by} between gap.column1 and gap.column2"
            statement = f"select gap.column1 from (values {bounds}) as gap where ({probe}) is not null"
        else:
            cases = " ".join(f"when {by} <= {gap.last} then {gap.first}" for gap in gaps)
            statement = f"select distinct case {cases} end from {source} where {self._within(*gaps)}"
        firsts = {first for (first,) in self.table.database.select(statement)}
        return [gap for gap in gaps if gap.first in firsts]

    def _behind(self, cursor: IdCursor) -> Condition:
        """The rows that no poll will return."""
        by, gaps = self.table.by, cursor.gaps
        below = Condition(f"{by} >= 0 and {by} < {cursor.next_id}")
        if not gaps:
            return below
        # `case` keeps the planner from analyzing every range.
        return below & Condition(f"case when {by} < {gaps[0].first} then true else not ({self._within(*gaps)}) end")

    def _check_anchor(self, cursor: IdCursor) -> IdCursor:
        """Report signs of reused ids. This runs after the page was fetched, so no reload can slip in between."""
        rows = self._with_integers(self.table.last_rows(self._behind(cursor), 1))
        anchor = Anchor.of(rows[0]) if rows else Anchor()
        self._traits, self._check_at = self.table.traits(), time.monotonic() + IDLE_CHECK_S
        current = cursor._replace(anchor=anchor, generation=zlib.crc32(self._traits.generation.encode()))
        if rows and cursor.generation is not None and not cursor.anchor.matches(rows[0]):
            incident = self._reuse_incident(cursor, current)
            if incident and (incident != self._last_incident or time.monotonic() >= self._repeat_at):
                self._report(incident)
                self._last_incident, self._repeat_at = incident, time.monotonic() + REPEAT_S
        return current

    def _reuse_incident(self, before: IdCursor, current: IdCursor) -> str:
        """Explain a changed anchor; empty for an ordinary update or deletion."""
        name, by = self.table.name, self.table.by_name
        consequence = f"new rows with {by} below {before.next_id} are skipped; {REPLAY_HINT}"
        if current.anchor.id > before.anchor.id:
            return f"{name} reuses values of {by}, and {consequence}"
        if current.generation != before.generation:
            return f"{name} may have been reloaded or restored, in which case {consequence}"
        if current.anchor.id == before.anchor.id and not (self._traits.has_sequence or self._traits.is_view):
            return (
                f"the last row of {name} was updated or replaced after it was read, and its new values were skipped; "
                f"make {by} an identity or AUTOINCREMENT column to rule out reuse, or read by a timestamp"
            )
        return ""

    def audit(self, position: Position) -> Position:
        cursor = IdCursor.parse(position)
        (rows, floor), skipped = recount(self.table, self._behind(cursor), cursor.tally)
        if skipped:
            self._report(skipped_message(self.table, skipped))
        return cursor._replace(tally=Tally(rows, None if floor is None else self._integer(floor))).position()

    def warnings(self) -> list[str]:
        name, by, warnings = self.table.name, self.table.by_name, []
        if self.table.count(self.table.compare("<", (0,)), 1):
            warnings.append(f"rows of {name} whose {by} is below 0 are not read")
        if (cache := self._traits.sequence_cache) > 1:
            warnings.append(
                f"rows of {name} may be skipped because the sequence of {by} has CACHE {cache}; set CACHE 1"
            )
        return warnings

    def records(self, rows: Sequence[Row], offset: int) -> list[Record]:
        """See `Scan`. The id is both key and offset."""
        now_ms = int(time.time() * 1000)
        return [
            Record(b"%d" % key[0], value, headers, now_ms, key[0])
            for key, value, headers, _ in self._with_integers(rows)
        ]

    def _with_integers(self, rows: Sequence[Row]) -> list[Row]:
        return [
            row if type(row.sort_key[0]) is int else row._replace(sort_key=(self._integer(row.sort_key[0]),))
            for row in rows
        ]

    def _integer(self, value: Any) -> int:
        """Accept integral values of `numeric` and floating-point columns too."""
        with suppress(TypeError, ValueError, OverflowError):
            if (integer := int(value)) == value:
                return integer
        message = f"cannot read {self.table.name}: {self.table.by_name} has {value!r}, which is not an integer"
        raise Conflict(message, hint=BY_HINT)
