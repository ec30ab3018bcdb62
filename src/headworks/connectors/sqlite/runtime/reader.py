"""The SQLite dialect of table sources.

Any column can hold any value, so a record declares the type of a column only if the value conforms to it.

Read next: `stage/databases/table_reader.py`.
"""

import math
import re
from collections.abc import Iterator
from functools import lru_cache
from types import NoneType
from typing import Any

from headworks.connectors.sqlite.runtime.database import SqliteDatabase
from headworks.model.escaping import encode_json
from headworks.model.records.field_types import BYTES, DECIMAL, FLOAT64, INT64, TEXT, FieldType
from headworks.records.record_fields import text_of
from headworks.records.typed_records import CACHED_HEADERS_MAX, binary_field, types_header
from headworks.stage.databases.database import quoted
from headworks.stage.databases.table_reader import Condition, OrderedTable, Row, SourceColumn, TableDefinition, Traits
from headworks.stage.databases.table_source import TableSource
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Headers

# In the order in which SQLite determines the affinity of a column.
DECLARATIONS = {"int": INT64, "char|clob|text": TEXT, "blob": BYTES, "real|floa|doub": FLOAT64, "num|dec": DECIMAL}
CLASSES = {INT64: (int,), TEXT: (str,), BYTES: (bytes,), FLOAT64: (float,), DECIMAL: (int, float)}
ROWID = SourceColumn("_rowid_", INT64)
_INDEXED = """
select 1 from pragma_index_list(?) as list, pragma_index_info(list.name) as info
where not list.partial and info.seqno = 0 and info.name = ?
"""


class SqliteReader(SqliteDatabase):
    """`TableReader` for SQLite."""

    enforces_types = False

    def connect(self) -> None:
        """See `Database`. Text that is not valid UTF-8 keeps its bytes."""
        super().connect()
        self._open.text_factory = text_of

    def _catalog_entry(self, table: str) -> tuple[bool, str]:
        """Whether it is a view, and its CREATE statement."""
        statement = "select type, sql from sqlite_master where name = ? collate nocase and type in ('table', 'view')"
        kind, sql = next(iter(self.select(statement, (_unqualified(table),))), ("", ""))
        return kind == "view", str(sql)

    def describe(self, name: str) -> TableDefinition:
        """See `TableReader`. The rowid identifies the rows of a table without a primary key."""
        columns, key = [], {}
        statement = "select name, type, pk from pragma_table_xinfo(?) where hidden <> 1"
        for column, declaration, key_index in self.select(statement, (_unqualified(name),)):
            types = (
                field_type for pattern, field_type in DECLARATIONS.items() if re.search(pattern, declaration.lower())
            )
            columns.append(SourceColumn(column, next(types, None)))
            if key_index:
                key[key_index] = columns[-1]
        if not key and not self._catalog_entry(name)[0]:
            key[1] = ROWID
        return TableDefinition(name, tuple(columns), tuple(key[index] for index in sorted(key)))

    def traits(self, table: str, by: str) -> Traits:
        is_view, sql = self._catalog_entry(table)
        leads_key = any(column.name == by for column in self.describe(table).primary_key[:1])
        is_indexed = leads_key or bool(self.select(_INDEXED, (_unqualified(table), by)))
        has_sequence = leads_key and bool(re.search(r"\bautoincrement\b", sql, re.IGNORECASE))
        _, inode = self._identity("") or (0, 0)
        ((schema_version,),) = self.select("pragma schema_version")  # DROP TABLE and `.restore` change it
        return Traits(f"{inode} {schema_version}", is_view, is_indexed, has_sequence)

    def key_expression(self, column: SourceColumn) -> str:
        return f"source.{quoted(column.name)}"

    def is_future(self, column: SourceColumn, margin_s: int) -> str:
        """See `TableReader`. Text may be in UTC or local time. The unit of a number is unknown."""
        value, clock = self.key_expression(column), "max(julianday('now'), julianday('now', 'localtime'))"
        day = f"coalesce(julianday({value}), julianday(substr({value}, 1, 19)), 0)"
        return f"{value} like '____-%' and {day} > {clock} + {margin_s} / 86400.0"

    def rows(self, table: OrderedTable, where: Condition, direction: str, limit: int) -> Iterator[Row]:
        columns, key_length = table.definition.columns, len(table.order)

        @lru_cache(maxsize=CACHED_HEADERS_MAX)
        def headers(classes: tuple[type, ...]) -> Headers:
            pairs = zip(columns, classes, strict=True)
            return types_header(
                {name: kind for (name, kind), cls in pairs if kind and cls in (NoneType, *CLASSES[kind])}
            )

        names, types = zip(*columns, strict=True)
        selected = ", ".join(map(self.key_expression, (*table.order, *columns)))
        statement = table.query(selected, where, direction, limit)
        with self._translated_errors():
            for row in self._open.execute(statement, where.values):
                values = row[key_length:]
                classes = tuple(map(type, values))
                if bytes in classes or math.inf in values or -math.inf in values:
                    values = map(_json_value, values, types)
                yield Row(row[:key_length], encode_json(dict(zip(names, values, strict=True))), headers(classes))

    def open_transactions(self, writing_to: str | None) -> dict[str, int | None]:
        """See `TableReader`. Only one transaction writes at a time, so rows are committed in order."""
        return {}


def create_source(route: Route) -> TableSource:
    """The constructor of SQLite sources."""
    return TableSource(SqliteReader(route.source.place, only_reads=True), route)


def _unqualified(table: str) -> str:
    return table.rpartition(".")[2]


def _json_value(value: Any, declared: FieldType | None) -> Any:
    if isinstance(value, bytes):
        return binary_field(value) if declared == BYTES else text_of(value)
    if isinstance(value, float) and math.isinf(value):
        return "Infinity" if value > 0 else "-Infinity"
    return value
