"""Periodic checks for rows that a table source cannot read.

A position includes the number of rows behind it. If the table has more, rows were written where the source no longer
looks, possibly while the stage was stopped. Only the latest rows are counted, which bounds the cost.
"""

from typing import Any, NamedTuple

from headworks.stage.databases.table_reader import Condition, OrderedTable

AUDITED_ROWS = 100_000
UNINDEXED_ROWS_MAX = 100_000  # scanning a smaller table is cheap enough
REPLAY_HINT = "`hw stage replay` reads the table again"


class Tally(NamedTuple):
    """The number of rows behind a position whose `by` exceeds `floor`. None means unknown and unbounded."""

    rows: int | None = None
    floor: Any = None

    def plus(self, rows: int) -> Tally:
        """The tally after reading more rows."""
        return self if self.rows is None else Tally(self.rows + rows, self.floor)


def recount(table: OrderedTable, behind: Condition, tally: Tally) -> tuple[Tally, int]:
    """The actual tally of the rows `behind` a position, and the number of rows that the stored one lacks."""
    if tally.floor is not None:
        behind &= table.compare(">", (tally.floor,))
    floor = table.highest(behind, skip=AUDITED_ROWS)
    latest = table.not_null if floor is None else table.compare(">", (floor,))
    if tally.rows is None:
        behind &= latest
    statement = f"select count(*), count(case when {latest.sql} then 1 end) from {table.source} where {behind.sql}"
    ((total, kept),) = table.database.select(statement, latest.values + behind.values)
    skipped = 0 if tally.rows is None else max(0, total - tally.rows)
    return Tally(kept, tally.floor if floor is None else floor), skipped


def skipped_message(table: OrderedTable, count: int) -> str:
    """The incident for rows that appeared behind the position."""
    rows = "1 row" if count == 1 else f"{count:,} rows"
    return f"skipped at least {rows} of {table.name} whose {table.by_name} was behind the position; {REPLAY_HINT}"


def column_warnings(table: OrderedTable) -> list[str]:
    """Problems that any kind of `by` column can have."""
    warnings, traits = [], table.traits()
    if table.count(Condition(f"{table.by} is null"), 1):
        warnings.append(f"rows of {table.name} whose {table.by_name} is NULL are not read")
    is_large = f"select 1 from {table.source} limit 1 offset {UNINDEXED_ROWS_MAX}"
    if not traits.is_indexed and not traits.is_view and table.database.select(is_large):
        columns = ", ".join(column.name for column in table.order)
        warnings.append(f"every poll scans all of {table.name} because it has no index on ({columns})")
    return warnings
