"""The lookup tables of a query, in a temporary SQLite database.

Only the columns that the query names are stored, and each gets an index. A column's affinity follows its values, so the
number 17 in a table matches the key '17' of a record.

Read next: `stage/transforms/lookups.py`, which reads and refreshes the rows.
"""

import re
import sqlite3
from collections import defaultdict
from collections.abc import Iterable, Mapping
from decimal import Decimal
from typing import Any

from headworks.errors import Refused, Unavailable
from headworks.model.records.field_types import (
    BOOLEAN,
    FLOAT64,
    FRACTIONAL,
    JSON,
    JSON_NULL,
    FieldType,
    FieldTypes,
    fits,
)
from headworks.model.signals.device_values import NUMERIC, example
from headworks.records.sql.expressions import compared_columns, usage_of
from headworks.records.sql.functions import connect
from headworks.records.sql.rows import FIELDS_MAX, time_comparison_warning
from headworks.records.sql.text import normalized, quoted_name
from headworks.records.typed_records import field_text

ROWS_MAX = 1_000_000
CACHE_KB = 32 * 1024  # larger tables spill to disk
Columns = dict[str, FieldType | None]  # with their declared types
LookupRow = Mapping[str, Any]


class LookupTables:
    """Not thread-safe, but other threads may read `warnings`."""

    def __init__(self, sql: str) -> None:
        self._sql = normalized(sql)
        self.database, self._usage = connect(""), usage_of(re.sub(r"\b[^\W\d]\w*\.(?=[\w`])", "", self._sql))
        self._usage.names.update(usage_of(self._sql).names)  # a quoted name may contain a dot
        self.database.execute(f"pragma cache_size = -{CACHE_KB}")
        self.columns = dict[str, Columns]()  # by table
        self.warnings = dict[str, str]()  # by table
        self.verdicts = dict[str, dict[Any, Any]]()  # the cache of `joins.py`, valid for the current rows

    @property
    def types(self) -> Columns:
        """The columns of all tables, by case-folded name. A name with several types has none."""
        types = defaultdict[str, set[FieldType | None]](set)
        for columns in self.columns.values():
            for name, declared in columns.items():
                types[name.casefold()].add(declared)
        return {name: candidates.pop() if len(candidates) == 1 else None for name, candidates in types.items()}

    def qualified_columns(self, table: str) -> list[str]:
        """The columns that the query writes as `table.column`."""
        return re.findall(rf"\b{table}\.(\w+)", self._sql, re.IGNORECASE)

    def replace(self, table: str, declared: Columns, rows: Iterable[LookupRow]) -> int:
        """Replace a table, and return its number of rows. The rows may have further columns."""
        self.verdicts.clear()
        values, count = self._by_column(declared, rows)
        absent = {name for name, column in values.items() if count and not column}
        for column in values.values():
            column.extend([None] * (count - len(column)))
        types: FieldTypes = {name: JSON if kind == JSON_NULL else kind for name, kind in declared.items() if kind}
        kinds = {name: {*map(type, column)} - {type(None)} for name, column in values.items()}
        definitions = ", ".join(f"{quoted_name(name)} {_affinity(kinds[name], types.get(name))}" for name in values)
        bound = zip(*(map(_bound, column) for column in values.values()), strict=True)
        execute, quoted = self.database.execute, quoted_name(table)
        try:
            execute("begin")
            execute(f"drop table if exists {quoted}")
            execute(f"create table {quoted}({definitions})")
            self.database.executemany(f"insert into {quoted} values ({', '.join('?' * len(values))})", bound)
            for name in values:
                if name.casefold() in self._usage.names:
                    execute(f"create index {quoted_name(f'{table}.{name}')} on {quoted}({quoted_name(name)})")
            execute(f"analyze {quoted}")
            execute("commit")
        except (sqlite3.Error, ValueError) as error:
            self.database.rollback()
            raise Unavailable(f"cannot store its rows: {error}") from error
        self.columns[table] = {name: BOOLEAN if kinds[name] == {bool} else types.get(name) for name in values}
        warnings = [f"no row of the lookup {table} has the field `{name}`" for name in sorted(absent)]
        warnings += [self._warning(f"{table}.{name}", column, kinds[name]) for name, column in values.items()]
        self.warnings[table] = next(filter(None, warnings), "")
        return count

    def _warning(self, column: str, values: list[Any], kinds: set[type]) -> str:
        name = column.partition(".")[2].casefold()
        if str in kinds and "time" in compared_columns(self._sql, by_order=True).get(name, ()):
            return time_comparison_warning(column)
        is_numeric = name in self._usage.in_arithmetic or name in self._usage.compared_with_number
        texts = (value for value in values if type(value) is str and not NUMERIC.fullmatch(value))
        if is_numeric and (text := next(texts, None)) is not None:
            return f"`{column}` is used as a number, but has strings such as {example(text)}, so results are wrong"
        if float in kinds and name in compared_columns(self._sql, by_order=False):
            return f"`{column}` is joined as a number, so 1.10 matches 1.1; make it text (`string=` for a CSV file)"
        is_rounded = kinds & {int, Decimal} and any(map(_is_rounded, values))
        return f"the query rounds `{column}` to double precision (15 to 17 digits)" if is_rounded else ""

    def _by_column(self, declared: Columns, rows: Iterable[LookupRow]) -> tuple[dict[str, list[Any]], int]:
        values, spellings, count = dict[str, list[Any]](), dict[str, str](), 0

        def column_of(name: str) -> list[Any] | None:
            if (folded := name.casefold()) not in spellings:
                if values and not (self._usage.has_star or folded in self._usage.names):
                    return None
                if len(values) == FIELDS_MAX:
                    raise Refused(f"it has more than {FIELDS_MAX} columns")
                spellings[folded], values[name] = name, []
            return values[spellings[folded]]

        for name in declared:
            column_of(name)
        for count, row in enumerate(rows, 1):
            if count > ROWS_MAX:
                raise Refused(f"it has more than {ROWS_MAX:,} rows")
            for name, value in row.items():
                if (column := column_of(name)) is not None:
                    if len(column) == count:
                        raise Refused(f"the name of its column `{name}` differs from another only in case")
                    column += [None] * (count - 1 - len(column)) + [value]
        return values, count


def _affinity(kinds: set[type], declared: FieldType | None) -> str:
    if declared is not None and declared.kind in FRACTIONAL and not declared.is_array:
        return "integer" if declared.precision and not declared.scale else "real"
    if kinds <= {bool, int, float, Decimal}:
        return "real" if kinds & {float, Decimal} else "integer"
    return "text" if kinds <= {str, dict, list} else "numeric"


def _bound(value: Any) -> Any:
    if type(value) is str:
        return value.rstrip(" ")  # the padding of char(n)
    if type(value) is Decimal or (type(value) is int and not -(2**63) <= value < 2**63):
        return float(Decimal(value))
    return field_text(value) if type(value) in (dict, list) else value


def _is_rounded(value: Any) -> bool:
    return type(value) in (int, Decimal) and type(_bound(value)) is float and not fits(Decimal(value), FLOAT64)
