"""The PostgreSQL dialect of table targets. Read next: `postgresql_values.py`."""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import groupby
from typing import Any

from headworks.stage.databases.column_values import TableColumn
from headworks.stage.databases.columns import Naming
from headworks.stage.databases.database import quoted
from headworks.stage.databases.postgresql import PostgresqlDatabase, qualified
from headworks.stage.databases.postgresql_values import PostgresqlValues
from headworks.stage.databases.table_writer import ColumnTypes, Run, Table, insert_statement
from headworks.stage.databases.tables import TableTarget
from headworks.stage.route import Route

# COPY ignores rules, and rejects row-level security and most views.
_ALLOWS_COPY = """
select 1 from pg_class where oid = to_regclass(%s) and relkind in ('r', 'p') and not relhasrules and not relrowsecurity
"""
_MODIFIER = re.compile(r"(?<=[(,])-?\d+(?=[,)])")


class PostgresqlWriter(PostgresqlDatabase):
    """`TableWriter` for PostgreSQL."""

    types: ColumnTypes = PostgresqlValues()
    naming = Naming(63, frozenset({"tableoid", "xmin", "cmin", "xmax", "cmax", "ctid"}))
    overriding = "overriding system value"

    def describe(self, table: str) -> Table:
        columns = {
            name: TableColumn(name, type, tuple(map(int, _MODIFIER.findall(full_type))), has_default)
            for name, type, full_type, has_default in self._column_definitions(table)
        }
        return Table(table, columns, bool(self.select(_ALLOWS_COPY, (qualified(table),))))

    def append(self, table: Table, runs: Sequence[Run]) -> None:
        """See `TableWriter`. Runs share a COPY unless they differ in a column that has a default."""
        if not table.allows_copy:
            for run in runs:
                self.execute_many(insert_statement(self, table.name, run.columns), run.rows)
            return
        with_default = {column.name for column in table.columns.values() if column.has_default}
        for _, group in groupby(runs, lambda run: with_default.intersection(run.columns)):
            self._copy(table.name, list(group))

    def _copy(self, table: str, runs: Sequence[Run]) -> None:
        columns = tuple({column: None for run in runs for column in run.columns})
        statement = f"copy {qualified(table)} ({', '.join(map(quoted, columns))}) from stdin"
        with self._translated_errors(), self._open.cursor() as cursor, cursor.copy(statement.encode()) as copy:
            for run in runs:
                is_full = run.columns == columns
                for row in run.rows:
                    copy.write_row(row if is_full else [*map(dict(zip(run.columns, row, strict=True)).get, columns)])

    def execute_many(self, statement: str, rows: Sequence[Sequence[Any]]) -> None:
        with self._translated_errors(), self._open.cursor() as cursor:
            cursor.executemany(statement.encode(), rows)

    def rollback(self) -> None:
        with self._translated_errors():
            self._open.rollback()


def create_target(route: Route) -> TableTarget:
    """The constructor of PostgreSQL targets."""
    return TableTarget(PostgresqlWriter(route.target.place), route)
