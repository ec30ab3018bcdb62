"""Creates those of PostgreSQL's system tables and functions that a query uses, as `catalog.sql` declares them."""

import json
import re
import time
from collections.abc import Callable, Mapping
from importlib.resources import files
from zlib import crc32

import duckdb

from headworks.errors import Error, NotFound
from headworks.historian.endpoint.session import PUBLIC
from headworks.historian.endpoint.values import TYPES, type_of
from headworks.historian.queries.engine import CLIENT_SCHEMA
from headworks.historian.queries.scan import TableName

SYSTEM_SCHEMAS = ("pg_catalog", "information_schema")
LISTING_S = 30.0  # for which columns are cached, because a tool sends many queries for them
FIRST_OID = 16384  # lower ones belong to PostgreSQL
Columns = list[tuple[str, str]]  # names and DuckDB's types
_CATEGORIES = {
    "B": "bool",
    "N": "int.|float.|numeric|oid",
    "S": "text|name|.*char",
    "D": "date|time.*",
    "T": "interval",
}
_DEFINITION = re.compile(r'^(?:create|set) \w+ (?:\w+\.)?"?(\w+).*?;$', re.MULTILINE | re.DOTALL)


class SystemCatalog:
    """The two functions are only called for a query that needs their results."""

    def __init__(self, table_names: Callable[[], list[TableName]], columns_of: Callable[[TableName], Columns]) -> None:
        script = files(__package__).joinpath("catalog.sql").read_text()
        self._definitions = {match[1]: match[0] for match in _DEFINITION.finditer(script)}
        self._table_names = table_names
        self._columns_of = columns_of
        self._columns = dict[TableName, Columns]()
        self._listed_at = float("-inf")

    def declares(self, name: str) -> bool:
        """Whether `catalog.sql` has a table or function with this name."""
        return name in self._definitions

    def table_name(self, schema: str, name: str) -> str:
        """The name in `catalog.sql` of a system table; empty for any other table."""
        declared = f"information_{name}" if schema == "information_schema" else name
        is_declared = declared.startswith(("pg_", "information_")) and declared in self._definitions
        if schema in SYSTEM_SCHEMAS and not is_declared:
            raise NotFound(f"cannot find the table {schema}.{name}", hint="the endpoint has only a part of the catalog")
        return declared if schema in SYSTEM_SCHEMAS or (is_declared and not schema and name.startswith("pg_")) else ""

    def create(
        self,
        database: duckdb.DuckDBPyConnection,
        names: set[str],
        settings: Mapping[str, str],
        warn: Callable[[str], None],
    ) -> None:
        """Create the definitions with these names, and the earlier ones that they refer to."""
        needed = list[str]()
        for name, definition in reversed(self._definitions.items()):
            if name in names:
                needed.insert(0, name)
                names = names.union(re.findall(r"\w+", definition))
        inputs: dict[str, Callable[[], object]] = {
            "listed_tables": self._listed_tables,
            "listed_columns": lambda: self._listed_columns(warn),
            "listed_types": lambda: [kind._asdict() | {"category": _category(kind.name)} for kind in TYPES],
            "listed_settings": lambda: settings,
        }
        if needed:
            database.execute(f"create schema {CLIENT_SCHEMA}")
        for name in needed:
            database.execute(self._definitions[name], [json.dumps(inputs[name]())] if name in inputs else [])

    def _listed_tables(self) -> list[dict[str, object]]:
        return [
            {"schema_oid": _oid(schema), "schema": schema or PUBLIC, "oid": _oid(schema, name), "name": name}
            for schema, name in self._table_names()
        ]

    def _listed_columns(self, warn: Callable[[str], None]) -> list[dict[str, object]]:
        """A table that cannot be read must not hide the others."""
        if time.monotonic() - self._listed_at > LISTING_S:
            self._columns.clear()
        is_first = not self._columns
        rows = list[dict[str, object]]()
        for table in self._table_names():
            try:
                columns = self._columns[table] = self._columns.get(table) or self._columns_of(table)
            except Error as error:
                warn(f"cannot list the columns of {'.'.join(filter(None, table))}: {error.message}")
                continue
            for number, (name, duckdb_type) in enumerate(columns, 1):
                row = {"table_oid": _oid(*table), "number": number, "column_name": name}
                rows.append(row | {"type_oid": type_of(duckdb_type).oid})
        if is_first:
            self._listed_at = time.monotonic()
        return rows


def _category(type_name: str) -> str:
    """DBeaver chooses by the category how to show a value."""
    return next((letter for letter, names in _CATEGORIES.items() if re.fullmatch(names, type_name)), "U")


def _oid(*names: str) -> int:
    """Clients look an object up again by its OID, possibly in another worker."""
    return FIRST_OID + crc32(".".join(names).encode()) // 4
