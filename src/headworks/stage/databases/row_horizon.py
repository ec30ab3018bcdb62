"""The horizon of a table source: the value of `by` up to which no open transaction can still commit a row.

The source proposes the highest visible value. That value becomes the horizon once a delay has passed and the
transactions that were open at that point have ended. No clocks are compared, so time zones do not matter.
"""

import time
from typing import Any

from headworks.stage.databases.table_reader import TableReader

WARN_AFTER_S = 60.0


class Horizon:
    """`writing_to`: wait only for the writers of this table."""

    def __init__(self, database: TableReader, writing_to: str | None = None, delay_s: float = 0.0) -> None:
        self._database, self._writing_to, self._delay_s = database, writing_to, delay_s
        self.value: Any = None
        self.proposed: Any = None
        self._due_at = 0.0
        self._blockers: dict[str, int | None] | None = None

    def propose(self, value: Any) -> None:
        """Start waiting for a value that is visible now."""
        self.proposed, self._due_at, self._blockers = value, time.monotonic() + self._delay_s, None

    def advance(self) -> bool:
        """Adopt the proposed value if the wait is over, and return whether that happened."""
        if self.proposed is None or time.monotonic() < self._due_at:
            return False
        running = self._database.open_transactions(self._writing_to)
        self._database.commit()  # the next statement needs a newer snapshot, whatever the isolation level
        awaited = running if self._blockers is None else self._blockers
        self._blockers = {transaction: pid for transaction, pid in running.items() if transaction in awaited}
        if self._blockers:
            return False
        self.value, self.proposed = self.proposed, None
        return True

    def warning(self, table: str) -> str:
        """The cause of a long wait, if there is one."""
        if not self._blockers or time.monotonic() - self._due_at < WARN_AFTER_S:
            return ""
        transaction, pid = min(self._blockers.items())
        blocker = f"the transaction of database process {pid}" if pid else f"transaction {transaction}"
        return f"reading {table} is paused until {blocker} ends, because it may still commit earlier rows"
