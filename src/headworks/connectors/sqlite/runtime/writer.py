"""The SQLite dialect of table targets. Read next: `values.py`."""

from collections.abc import Mapping, Sequence
from typing import Any

from headworks.connectors.sqlite.runtime.database import SqliteDatabase
from headworks.connectors.sqlite.runtime.values import SqliteValues
from headworks.errors import Conflict
from headworks.stage.databases.column_values import TableColumn
from headworks.stage.databases.columns import Naming
from headworks.stage.databases.database import COMPUTED, quoted
from headworks.stage.databases.table_writer import ColumnTypes, Run, Table, insert_statement
from headworks.stage.databases.tables import TableTarget
from headworks.stage.route import Route

_DEPENDENTS = "select sql from sqlite_master where tbl_name = ? collate nocase and type <> 'table' and sql is not null"


class SqliteWriter(SqliteDatabase):
    """`TableWriter` for SQLite."""

    types: ColumnTypes = SqliteValues()
    naming = Naming(1000)
    overriding = ""
    has_block_index = False

    def indexed_table(self, table: str) -> str:
        return quoted(table.rpartition(".")[2])

    def rows_in(self, clauses: str) -> str:
        return f"_rowid_ in (select _rowid_ {clauses})"

    def describe(self, table: str) -> Table:
        """See `TableWriter`. In a STRICT table, `any` is the column type without affinity."""
        is_strict = any(row[5] for row in self.select(f"pragma table_list({quoted(table.rpartition('.')[2])})"))
        types = self.columns(table).items()
        return Table(
            table, {name: TableColumn(name, "" if is_strict and type == "any" else type) for name, type in types}
        )

    def redefine(self, table: Table, types: Mapping[str, str | None], key: Sequence[str]) -> None:
        """See `TableWriter`. SQLite cannot alter a column, so the table, its indexes and its triggers are recreated."""
        name = table.name.rpartition(".")[2]
        columns = self.select("select name, type, dflt_value, pk from pragma_table_info(?)", (name,))
        old_key = [column for column, *_, rank in sorted(columns, key=lambda row: row[3]) if rank]
        has_same_types = all(table.columns[column].type == type for column, type in types.items())
        if has_same_types and set(key or old_key) == set(old_key):
            return
        if any(column.type == COMPUTED for column in table.columns.values()):
            raise Conflict(f"cannot change the columns of {name}: it has a generated column")
        definitions = [
            f"{quoted(column)} {types.get(column, type)}" + (f" default ({default})" if default else "")
            for column, type, default, _ in columns
            if types.get(column, type) is not None
        ]
        if key or old_key:
            definitions.append(f"primary key ({', '.join(map(quoted, key or old_key))})")
        dependents = self.select(_DEPENDENTS, (name,))
        self.execute(f"drop table {quoted(name)}")
        self.execute(f"create table {quoted(name)} ({', '.join(definitions)})")
        for (statement,) in dependents:
            self.execute(statement)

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
