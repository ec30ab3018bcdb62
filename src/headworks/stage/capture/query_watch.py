"""Records that captured rows have passed through different queries since their last snapshot.

Only the stage can detect this, because a `${file:…}` is read when a run starts.
Read next: `system/health/sources/mixed_replicas.py`.
"""

import time
from collections.abc import Sequence

from headworks.connector_api.claims import digest
from headworks.errors import Error
from headworks.model.stage.specs import MIXED_QUERIES, QUERY_FACT
from headworks.records.captured_changes import change_of
from headworks.stage import memory
from headworks.streams.log.record_batch import Record

RETRY_S = 300.0  # each failed attempt delays the stage


class QueryWatch:
    """Serves one delivery. Whitespace in the query is ignored."""

    def __init__(self, sql: str) -> None:
        self._digest = digest(*sql.split())
        self._fact = ""  # empty until it has been compared
        self._retry_at = 0.0

    def observe(self, records: Sequence[Record]) -> None:
        """Note a batch with captured changes."""
        if self._fact == self._digest:
            return
        if any(change and change.op in ("begin", "snapshot") for change in map(change_of, records)):
            self._store(self._digest)
        elif not self._fact and time.monotonic() >= self._retry_at:
            try:
                previous = memory.recall(QUERY_FACT)
            except Error:  # records keep flowing while the system process is down
                self._retry_at = time.monotonic() + RETRY_S
            else:
                self._store(self._digest if previous in ("", self._digest) else MIXED_QUERIES)

    def _store(self, fact: str) -> None:
        self._fact = fact
        memory.remember(QUERY_FACT, fact)
