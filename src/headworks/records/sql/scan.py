"""Runs a query on many rows in one statement. SQLite needs far less time for a row than for a statement."""

from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Any

from headworks.records.sql.functions import QueryDatabase
from headworks.records.sql.text import quoted_name

CHUNK_ROWS = (256, 32, 1)  # few sizes, because each needs a compiled statement
PARAMETERS_MAX = 999  # in SQLite before 3.32


def scan(database: QueryDatabase, sql: str, digit: str, columns: Mapping[str, Sequence[Any]]) -> str:
    """The digit of each row. `sql` maps each row of `records` to one result, and `digit` is an expression on that."""
    width, remaining = len(columns), len(next(iter(columns.values())))
    parameters = interleaved(list(columns.values()))
    digits, start = [], 0
    for size in CHUNK_ROWS:
        rows = max(1, min(size, PARAMETERS_MAX // width))
        while remaining > rows // 8:
            count = min(rows, remaining)
            chunk = parameters[start : start + count * width]
            chunk += chunk[-width:] * (rows - count)  # repeating a row cannot cause a new error
            ((result,),) = database.execute(_statement(sql, digit, tuple(columns), rows), chunk).fetchall()
            digits.append(result[:count])
            start += count * width
            remaining -= count
    return "".join(digits)


def interleaved(columns: Sequence[Sequence[Any]]) -> list[Any]:
    """The values of all rows, one row after another."""
    values: list[Any] = [None] * (len(columns) * len(columns[0]))
    for number, column in enumerate(columns):
        values[number :: len(columns)] = column
    return values


@lru_cache(maxsize=1024)
def _statement(sql: str, digit: str, columns: tuple[str, ...], rows: int) -> str:
    values = ",".join([f"({','.join('?' * len(columns))})"] * rows)
    table = f"records({', '.join(map(quoted_name, columns))}) as (values {values})"
    return f"with {table} select group_concat({digit}, '') from (\n{sql}\n)"
