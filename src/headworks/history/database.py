"""The DuckDB session of a change or report. It spills to a scratch directory, and can open no other file."""

import json
import re
from collections.abc import Iterable, Iterator
from functools import lru_cache
from pathlib import Path
from typing import Any

import duckdb
import pyarrow as pa

from headworks.errors import Refused
from headworks.history.files.external_sort import regrouped
from headworks.history.files.parquet_columns import TIME

MEMORY_MB, COLUMN_MEMORY_MB = 160, 3  # DuckDB pins some blocks for each column
CHUNK_BYTES, FETCHED_CELLS = 8 << 20, 500_000
ROW_COLUMN = "headworks.row"  # identifies the stored rows of a change
ROW = f'"{ROW_COLUMN}"'
_OTHER_ROWS = re.compile(r'"class":"(WINDOW|SUBQUERY)"|"function_name":"un(nest|list)"', re.IGNORECASE)
_NULL_TESTS = re.compile(r'"type":"(OPERATOR_(COALESCE|IS_(NOT_)?NULL)|COMPARE_(NOT_)?DISTINCT_FROM)"')


class RowDatabase:
    """Methods raise `duckdb.Error`. `zone` applies to the times in expressions."""

    def __init__(self, scratch: Path, zone: str) -> None:
        config: dict[str, Any] = {"temp_directory": str(scratch), "threads": 1, "python_enable_replacements": False}
        config |= {"autoinstall_known_extensions": False, "autoload_known_extensions": False}
        self._session = duckdb.connect(config=config)
        self._session.execute("set enable_progress_bar = false; set enable_external_access = false")
        self._session.execute("set TimeZone = ?", [zone])
        self._converter = self._session.cursor()  # works while a result of the session is being read
        self._width = 1

    def fill(self, name: str, schema: pa.Schema, tables: Iterable[pa.Table]) -> int:
        """Create or replace a table, and return its number of rows."""
        self._width = max(self._width, len(schema))
        self.execute(f"set memory_limit = '{MEMORY_MB + COLUMN_MEMORY_MB * self._width}MB'")
        self.execute(f"drop table if exists {name}")
        self._session.from_arrow(schema.empty_table()).create(name)
        count = 0
        for rows in regrouped(tables, CHUNK_BYTES):
            self._session.from_arrow(rows).insert_into(name)
            count += len(rows)
        return count

    def execute(self, sql: str) -> None:
        """Run a statement."""
        self._session.execute(sql)

    def tables(self, sql: str) -> Iterator[pa.Table]:
        """The result in parts. Read all of them before the next statement."""
        for batch in self._session.sql(sql).to_arrow_reader(max(1, FETCHED_CELLS // self._width)):
            rows = pa.table(batch)
            if "time" in rows.column_names:
                rows = rows.set_column(rows.column_names.index("time"), "time", rows["time"].cast(TIME, safe=False))
            yield rows

    def project(self, rows: pa.Table, expressions: str) -> pa.Table:
        """Evaluate expressions for each row, in order."""
        return self._session.from_arrow(rows).project(expressions).to_arrow_table()

    def rows(self, sql: str) -> list[tuple[Any, ...]]:
        """A whole result."""
        return self._session.execute(sql).fetchall()

    def described(self, table: str) -> list[tuple[str, str]]:
        """The name and type of each column, as in `type_of`."""
        relation = self._session.sql(f"from {table}")
        return [(name, str(kind.id)) for name, kind in zip(relation.columns, relation.types, strict=True)]

    def first(self, sql: str) -> tuple[Any, ...]:
        """The first row of a result; empty if there is none."""
        return next(iter(self._session.execute(f"{sql} limit 1").fetchall()), ())

    def type_of(self, expression: str, table: str) -> str:
        """The name of an expression's type in lower case, without parameters."""
        return str(self._session.sql(f"select {expression} from {table}").types[0].id)

    def sql_type(self, arrow_type: pa.DataType) -> str:
        """The name of an Arrow type in SQL."""
        return str(self._converter.from_arrow(pa.table({"v": pa.nulls(0, arrow_type)})).types[0])

    def try_cast(self, values: pa.ChunkedArray, target: pa.DataType) -> pa.ChunkedArray:
        """Convert as `try_cast` does in a query."""
        relation = self._converter.from_arrow(pa.table({"v": values}))
        return relation.project(f"try_cast(v as {self.sql_type(target)})").to_arrow_table()[0].cast(target)

    def close(self) -> None:
        """Free the memory and the spilled files."""
        self._converter.close()
        self._session.close()


def identifier(name: str) -> str:
    """Quote the name of a column."""
    return '"' + name.replace('"', '""') + '"'


def expression(text: str) -> str:
    """Enclose a user's text in parentheses. Raises `duckdb.Error` or Refused unless it is a function of one row."""
    if _OTHER_ROWS.search(_syntax_tree(text)):  # they would see only part of one day
        hint = "find the rows with `hw query`, and select them by key and time"
        raise Refused("an expression can use only the values of one row, without a window or subquery", hint=hint)
    return f"({text}\n)"


def names_in(text: str) -> tuple[set[str], set[str]]:
    """The columns and the functions of an expression, in lower case. Raises `duckdb.Error`."""
    columns, functions = set[str](), set[str]()

    def visit(node: dict[str, Any]) -> None:
        columns.update(name.lower() for name in node.get("column_names", ())[:1])
        if "function_name" in node:
            functions.add(node["function_name"].lower())

    json.loads(_syntax_tree(text), object_hook=visit)
    return columns, functions


def handles_nulls(text: str) -> bool:
    """Whether an expression has `coalesce`, `ifnull`, `is null` or `is distinct from`. Raises `duckdb.Error`."""
    return bool(_NULL_TESTS.search(_syntax_tree(text)))


@lru_cache
def _syntax_tree(text: str) -> str:
    duckdb.SQLExpression(text)
    with duckdb.connect() as parser:
        ((tree,),) = parser.execute("select json_serialize_sql(?::varchar)", [f"select ({text}\n)"]).fetchall()
    return str(tree)
