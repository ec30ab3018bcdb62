"""The PostgreSQL dialect of table targets. Read next: `values.py`."""

import re
from collections.abc import Mapping, Sequence
from itertools import groupby
from typing import Any

from headworks.connectors.postgresql.runtime.database import PostgresqlDatabase, qualified
from headworks.connectors.postgresql.runtime.values import TIMESTAMP, TIMESTAMPTZ, PostgresqlValues
from headworks.stage.databases.column_values import TableColumn
from headworks.stage.databases.columns import Naming
from headworks.stage.databases.database import quoted, table_name
from headworks.stage.databases.table_writer import ColumnTypes, Run, Table, insert_statement
from headworks.stage.databases.tables import TableTarget
from headworks.stage.route import Route

# COPY ignores rules, and rejects row-level security and most views.
_ALLOWS_COPY = """
select 1 from pg_class where oid = to_regclass(%s) and relkind in ('r', 'p') and not relhasrules and not relrowsecurity
"""
_PRIMARY_KEY = """
select conname, attname from pg_constraint join pg_attribute on attrelid = conrelid and attnum = any(conkey)
where conrelid = to_regclass(%s) and contype = 'p'
"""
_SHORT_NAMES = {TIMESTAMP: "timestamp", TIMESTAMPTZ: "timestamptz", "time without time zone": "time"}
_MODIFIER = re.compile(r"(?<=[(,])-?\d+(?=[,)])")


class PostgresqlWriter(PostgresqlDatabase):
    """`TableWriter` for PostgreSQL."""

    types: ColumnTypes = PostgresqlValues()
    naming = Naming(63, frozenset({"tableoid", "xmin", "cmin", "xmax", "cmax", "ctid"}))
    overriding = "overriding system value"
    has_block_index = True

    def indexed_table(self, table: str) -> str:
        return table_name(self, table)

    def rows_in(self, clauses: str) -> str:
        return f"ctid = any(array(select ctid {clauses} for update skip locked))"

    def describe(self, table: str) -> Table:
        columns = {
            name: TableColumn(name, type, tuple(map(int, _MODIFIER.findall(full_type))), has_default)
            for name, type, full_type, has_default in self._column_definitions(table)
        }
        return Table(table, columns, bool(self.select(_ALLOWS_COPY, (qualified(table),))))

    def redefine(self, table: Table, types: Mapping[str, str | None], key: Sequence[str]) -> None:
        """See `TableWriter`. Indexes and privileges remain; a view on a changed column raises Conflict."""
        old_key = self.select(_PRIMARY_KEY, (qualified(table.name),))
        has_new_key = bool(key) and set(key) != {column for _, column in old_key}
        actions = []
        if has_new_key and old_key:
            actions.append(f"drop constraint {self.name(old_key[0][0])}")
            actions += [f"alter {self.name(column)} drop not null" for _, column in old_key]
        for column, type in types.items():
            if type is None:
                actions.append(f"drop column {self.name(column)}")
            elif type != _notation(table.columns[column]):
                actions.append(f"alter {self.name(column)} type {type} using null")
        if has_new_key:
            actions.append(f"add primary key ({', '.join(map(self.name, key))})")
        for action in actions:
            self.execute(f"alter table {table_name(self, table.name)} {action}")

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


def _notation(column: TableColumn) -> str:
    """The type as `column_type` spells it."""
    element = column.type.removesuffix("[]")
    size = f"({','.join(map(str, column.size))})" if column.size else ""
    return _SHORT_NAMES.get(element, element) + size + column.type.removeprefix(element)


def create_target(route: Route) -> TableTarget:
    """The constructor of PostgreSQL targets."""
    return TableTarget(PostgresqlWriter(route.target.place), route)
