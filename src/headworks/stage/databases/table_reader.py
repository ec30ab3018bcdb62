"""The queries of a table source, and the interface that each database implements for them.

Read next: `connectors/postgresql/runtime/reader.py`.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise
from typing import Any, NamedTuple, Protocol

from headworks.errors import Conflict
from headworks.model.records.field_types import FieldType
from headworks.stage.databases.database import Database, table_name
from headworks.streams.log.record_batch import Headers

FIRST_PAGE_ROWS, PAGE_ROWS_MAX = 1000, 16_000
PAGE_BYTES_MAX = 8 * 1024 * 1024  # a page ends with the row that reaches this size
BY_HINT = "`by` needs unique, increasing integers, or a timestamp; if values repeat, add unique columns with `&key=`"

SortKey = tuple[Any, ...]  # the value of `by`, followed by those of the key columns


class SourceColumn(NamedTuple):
    """A column of the source table. `type` is None if the database does not declare one."""

    name: str
    type: FieldType | None


class TableDefinition(NamedTuple):
    """The definition of a table or view; it has no columns if it does not exist."""

    name: str
    columns: tuple[SourceColumn, ...]
    primary_key: tuple[SourceColumn, ...]
    has_versions: bool = False  # see `Row.version`


class Traits(NamedTuple):
    """Catalog information on the `by` column."""

    generation: str  # changes whenever the table may have been truncated, recreated or restored
    is_view: bool
    is_indexed: bool
    has_sequence: bool  # the database never assigns a value twice
    sequence_cache: int = 1


class Row(NamedTuple):
    """A row as JSON. `version` distinguishes rows with equal contents, where the database can."""

    sort_key: SortKey
    value: bytes
    headers: Headers
    version: str = ""


class Condition(NamedTuple):
    """An SQL predicate and its parameters."""

    sql: str
    values: tuple[Any, ...] = ()

    def __and__(self, other: Condition) -> Condition:
        return Condition(f"({self.sql}) and ({other.sql})", self.values + other.values)


class TableReader(Database, Protocol):
    """The operations that a table source needs in addition. Statements alias the table as `source`."""

    enforces_types: bool  # values always have the declared type of their column

    def describe(self, name: str) -> TableDefinition:
        """The current definition of a table."""

    def traits(self, table: str, by: str) -> Traits:
        """The current traits of a column."""

    def key_expression(self, column: SourceColumn) -> str:
        """An expression whose value can be stored in a position and compared with the column later."""

    def is_future(self, column: SourceColumn, margin_s: int) -> str:
        """A predicate for timestamps that are ahead of the database's clock by more than a margin."""

    def rows(self, table: OrderedTable, where: Condition, direction: str, limit: int) -> Iterator[Row]:
        """The first matching rows in the direction `asc` or `desc`. The caller must exhaust them."""

    def open_transactions(self, writing_to: str | None) -> dict[str, int | None]:
        """The ids and process ids of the transactions that have written to a table; with None, of all that could."""


class OrderedTable:
    """A table in the order of some of its columns, of which `by` is the first."""

    def __init__(self, database: TableReader, table: TableDefinition, order: Sequence[SourceColumn]) -> None:
        self.database, self.definition, self.order = database, table, order
        self.name, self.by_name = table.name, order[0].name
        self.source = f"{table_name(database, table.name)} as source"
        self._columns = [f"source.{database.name(column.name)}" for column in order]
        self.by, self.sort_key = self._columns[0], ", ".join(map(database.key_expression, order))
        self.not_null = Condition(f"{self.by} is not null")
        self._page_rows = FIRST_PAGE_ROWS

    def traits(self) -> Traits:
        """The current traits of the `by` column."""
        return self.database.traits(self.name, self.by_name)

    def compare(self, operator: str, key: SortKey) -> Condition:
        """Compare the leading sort columns with a key."""
        columns, marks = ", ".join(self._columns[: len(key)]), ", ".join([self.database.mark] * len(key))
        condition = Condition(f"({columns}) {operator} ({marks})", key)
        if len(key) > 1:  # partition pruning ignores row comparisons
            return self.compare(f"{operator[0]}=", key[:1]) & condition
        return condition

    def order_by(self, direction: str) -> str:
        """The `order by` clause."""
        return "order by " + ", ".join(f"{column} {direction}" for column in self._columns)

    def query(self, expressions: str, where: Condition, direction: str, limit: int) -> str:
        """A statement that selects the first matching rows."""
        return f"select {expressions} from {self.source} where {where.sql} {self.order_by(direction)} limit {limit}"

    def page(self, ranges: Iterable[Condition], rows_max: int = PAGE_ROWS_MAX) -> tuple[list[Row], bool]:
        """The first rows of ascending ranges, and whether those are all. Each range gets a statement of its own,
        because with `or` the database would walk the index from its start.
        """
        limit, rows, size_bytes = min(self._page_rows, rows_max), list[Row](), 0
        lookahead: list[Row] = []  # proves that the last sort key of the page is unique
        for where in ranges:
            for row in self.database.rows(self, where, "asc", limit + 1 - len(rows)):
                if size_bytes < PAGE_BYTES_MAX and len(rows) < limit:
                    rows.append(row)
                    size_bytes += len(row.value)
                elif not lookahead:
                    lookahead.append(row)
            if lookahead:
                fitting = int(0.9 * len(rows) * PAGE_BYTES_MAX / size_bytes)
                self._page_rows = max(1, min(4 * self._page_rows, fitting, PAGE_ROWS_MAX))
                break
        self._check_unique([row.sort_key for row in rows + lookahead])
        return rows, not lookahead

    def _check_unique(self, keys: Sequence[SortKey]) -> None:
        for previous, key in pairwise([(), *keys]):
            if key == previous or None in key:
                values = ", ".join("NULL" if value is None else str(value) for value in key)
                names = ", ".join(column.name for column in self.order)
                subject = "several rows have" if key == previous else "a row has"
                raise Conflict(f"cannot read {self.name}: {subject} {values} as {names}", hint=BY_HINT)

    def last_rows(self, where: Condition, count: int) -> list[Row]:
        """The last matching rows, in ascending order."""
        return list(self.database.rows(self, where, "desc", count))[::-1]

    def last_keys(self, where: Condition, count: int) -> list[SortKey]:
        """The last matching sort keys, in descending order."""
        return self.database.select(self.query(self.sort_key, where, "desc", count), where.values)

    def highest(self, where: Condition, skip: int = 0) -> Any:
        """The highest value of `by` in the matching rows, after skipping some; None if there is none."""
        row = f"select {self.by} from {self.source} where {where.sql} order by 1 desc limit 1 offset {skip}"
        value = self.database.key_expression(self.order[0])
        matches = self.database.select(f"select {value} from ({row}) as source", where.values)
        return matches[0][0] if matches else None

    def count(self, where: Condition, limit: int) -> int:
        """The number of matching rows, up to a limit. Sorting makes the planner prefer the index."""
        rows = f"select 1 from {self.source} where {where.sql} order by {self.by} limit {limit}"
        return int(self.database.select(f"select count(*) from ({rows}) as matches", where.values)[0][0])
