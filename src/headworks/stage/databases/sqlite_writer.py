"""The SQLite dialect of table targets. Read next: `sqlite_values.py`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from headworks.stage.databases.column_values import TableColumn
from headworks.stage.databases.columns import Naming
from headworks.stage.databases.database import quoted
from headworks.stage.databases.sqlite import SqliteDatabase
from headworks.stage.databases.sqlite_values import SqliteValues
from headworks.stage.databases.table_writer import ColumnTypes, Run, Table, insert_statement
from headworks.stage.databases.tables import TableTarget
from headworks.stage.route import Route


class SqliteWriter(SqliteDatabase):
    """`TableWriter` for SQLite."""

    types: ColumnTypes = SqliteValues()
    naming = Naming(1000)
    overriding = ""

    def describe(self, table: str) -> Table:
        """See `TableWriter`. In a STRICT table, `any` is the column type without affinity."""
        is_strict = any(row[5] for row in self.select(f"pragma table_list({quoted(table.rpartition('.')[2])})"))
        types = self.columns(table).items()
        return Table(
            table, {name: TableColumn(name, "" if is_strict and type == "any" else type) for name, type in types}
        )

    def append(self, table: Table, runs: Sequence[Run]) -> None:
        statements = {names: insert_statement(self, table.name, names) for names in {run.columns for run in runs}}
        for run in runs:
            self.execute_many(statements[run.columns], run.rows)

    def execute_many(self, statement: str, rows: Sequence[Sequence[Any]]) -> None:
        with self._translated_errors():
            self._open.executemany(statement, rows)

    def rollback(self) -> None:
        with self._translated_errors():
            self._open.rollback()


def create_target(route: Route) -> TableTarget:
    """The constructor of SQLite targets."""
    return TableTarget(SqliteWriter(route.target.place), route)
