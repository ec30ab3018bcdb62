"""Deletes the expired rows of a target table, in short transactions between the stage's writes.

Rows do not show who wrote them, so the table must have been created by a stage, and have no other writer.
"""

import time

from headworks.errors import Conflict, Error, Unavailable
from headworks.foundation.durations import duration
from headworks.stage.databases.database import table_name
from headworks.stage.databases.table_positions import TablePositions
from headworks.stage.databases.table_schema import TableSchema
from headworks.stage.databases.table_writer import TableWriter
from headworks.stage.positions.table_slots import TableSlots
from headworks.stage.route import Route
from headworks.stage.trusted_time import trusted_now

INTERVAL_S = 60.0
BATCH_ROWS = 10_000  # of one transaction
SLICE_S = 0.25  # a backlog is deleted for this long, and then left alone for as long


class TableRetention:
    """`warning` explains why the last attempt failed."""

    def __init__(self, database: TableWriter, route: Route) -> None:
        self._database, self._route = database, route
        self._positions = TablePositions(database, route)
        self._schema = TableSchema(database, route.target.name, self._positions)
        self._keep_s = duration(route.target.options["retention"])
        self._due_at = 0.0
        self._is_indexed = False
        self.warning = ""

    def tick(self) -> None:
        """Call this outside a transaction. Only an outage is raised: other failures must not stop the delivery."""
        if time.monotonic() < self._due_at:
            return
        self._due_at = time.monotonic() + INTERVAL_S
        try:
            self._schema.refresh()
            if self._schema.table.columns:
                self._check_table()
                self._delete()
            self._database.commit()
            self.warning = ""
        except Error as error:
            self.warning = f"cannot delete expired rows of {self._route.target.name}: {error.message}"
            if isinstance(error, Unavailable):
                raise
            self._database.rollback()

    def _check_table(self) -> None:
        if not self._schema.is_managed:
            raise Conflict("the stage did not create the table")
        if TableSlots(self._database, self._route).has_other_writers() or self._positions.is_shared():
            raise Conflict("another stage or node has also written to it")
        if not self._schema.has_record_time:
            raise Conflict("it has no column `time` that holds timestamps")

    def _delete(self) -> None:
        database, table = self._database, table_name(self._database, self._route.target.name)
        cutoff_s = trusted_now().cutoff(self._keep_s)
        cutoff = database.types.time_conversion(self._schema.table.columns["time"])(int(cutoff_s * 1000))
        if not self._is_indexed:
            self._schema.index(["time"])
            database.commit()
            self._is_indexed = True
        expired = f'"time" < {database.mark}'
        oldest = database.rows_in(f'from {table} where {expired} order by "time" limit {BATCH_ROWS}')
        deadline = time.monotonic() + SLICE_S
        while database.execute(f"delete from {table} where {oldest} and {expired}", (cutoff, cutoff)) >= BATCH_ROWS:
            database.commit()
            if time.monotonic() >= deadline:
                self._due_at = time.monotonic() + SLICE_S
                return
