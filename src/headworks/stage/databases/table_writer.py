"""The interface between a table target and a database dialect, and the SQL that the dialects share."""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple, Protocol

from headworks.model.records.field_types import FieldType
from headworks.stage.databases.column_values import Binding, Conversion, TableColumn
from headworks.stage.databases.columns import Naming
from headworks.stage.databases.database import Database, table_name


class Table(NamedTuple):
    """The definition of a target table. A missing table has no columns."""

    name: str
    columns: dict[str, TableColumn]
    allows_copy: bool = False  # a bulk load has the same effect as INSERT


class Run(NamedTuple):
    """Consecutive rows with the same columns."""

    columns: tuple[str, ...]
    rows: list[list[Any]]
    is_delete: bool = False
    unless: tuple[str, ...] = ()  # see `delete_statement`; their values end each row


class ColumnTypes(Protocol):
    """The type system of a database."""

    time_type: str  # of the column for record timestamps

    def column_type(self, declared: FieldType | None, value: Any) -> str:
        """The type of a new column, given its first value."""

    def wider_type(self, binding: Binding) -> str | None:
        """The type to which a column can be altered when a value does not fit."""

    def conversion(self, binding: Binding, kind: type) -> Conversion | None:
        """The conversion for non-null values of one Python type; None if they need none."""

    def time_conversion(self, column: TableColumn) -> Conversion:
        """The conversion for record timestamps in milliseconds."""


class TableWriter(Database, Protocol):
    """The operations that a table target needs in addition."""

    types: ColumnTypes
    naming: Naming
    overriding: str  # lets an insert fill an identity column
    has_block_index: bool  # BRIN

    def indexed_table(self, table: str) -> str:
        """The quoted name of a table for CREATE INDEX."""

    def rows_in(self, clauses: str) -> str:
        """The condition for the rows that `select … CLAUSES` returns, skipping those that others have locked."""

    def describe(self, table: str) -> Table:
        """Read the definition of a table."""

    def redefine(self, table: Table, types: Mapping[str, str | None], key: Sequence[str]) -> None:
        """Give columns of an empty table these types, dropping those with None, and set the primary key, if given."""

    def append(self, table: Table, runs: Sequence[Run]) -> None:
        """Insert rows in order, by the fastest method."""

    def execute_many(self, statement: str, rows: Sequence[Sequence[Any]]) -> None:
        """Run a statement for each row."""

    def rollback(self) -> None:
        """Abort the transaction and keep the connection."""


def insert_statement(database: TableWriter, table: str, columns: Sequence[str], key: Sequence[str] = ()) -> str:
    """An INSERT of one row; with `key`, an upsert."""
    names, marks = ", ".join(map(database.name, columns)), ", ".join([database.mark] * len(columns))
    statement = f"insert into {table_name(database, table)} ({names}) {database.overriding} values ({marks})"
    if not key:
        return statement
    updated = [database.name(column) for column in columns if column not in key]
    action = "update set " + ", ".join(f"{name} = excluded.{name}" for name in updated) if updated else "nothing"
    return f"{statement} on conflict ({', '.join(map(database.name, key))}) do {action}"


def delete_statement(database: Database, table: str, key: Sequence[str], unless: Sequence[str] = ()) -> str:
    """A DELETE by key, which spares a row that also has given values in the columns `unless`."""

    def equal(columns: Sequence[str]) -> str:
        return " and ".join(f"{database.name(column)} = {database.mark}" for column in columns)

    exception = f" and not ({equal(unless)})" if unless else ""
    return f"delete from {table_name(database, table)} where {equal(key)}{exception}"
