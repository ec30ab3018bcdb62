"""The statement that wraps a user's SELECT, and what SQLite reports about it without running it.

Read next: `record_sql.py`.
"""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Collection, Iterator, Sequence
from contextlib import closing, suppress

from headworks.streams.sql_functions import connect
from headworks.streams.sql_text import normalized, quoting_problem

OWN = ("key", "time", "headers")  # the columns that are not fields of the value
ALONE = "value"  # the column of a value that is not a JSON object
UNKNOWN_MAX = 900  # names in a query that a record does not have
_UNKNOWN = re.compile(r"no such column: (?:\w+\.)?(.+)", re.DOTALL)


def columns_of(fields: Collection[str]) -> Iterator[str]:
    """The column name of each field. SQLite is case-insensitive, so an `A` after `a` becomes `A_2`."""
    taken = set(OWN)
    for field in fields:
        column, number = f"value_{field}" if field.casefold() in OWN else field, 2
        while column.casefold() in taken:
            column, number = f"{field}_{number}", number + 1
        taken.add(column.casefold())
        yield column


def query_problem(sql: str, fields: Collection[str] | None = None) -> tuple[str, str | None] | None:
    """Return SQLite's error for a query, with the unknown column if that is the cause, or None if it is valid.

    `fields` lists the fields that a record can have; None allows any.
    """
    if problem := quoting_problem(sql) if normalized(sql) else "the query is empty":
        return problem, None
    database = connect()
    sql, names = normalized(sql), [*OWN, *columns_of(fields or ())]
    try:
        while True:
            unknown = unknown_column(database, sql, names)
            if unknown is None:
                database.execute(f"explain {statement_for(sql, names)}", (None,) * len(names)).close()
                return None
            if (path := re.search(rf"(\w+)\.{re.escape(unknown)}\b", sql)) and unknown_column(
                database, sql, [*names, unknown]
            ) == unknown:
                return f"no such column: {path[0]}; for a nested field, write {path[1]} ->> '{unknown}'", None
            if fields is not None or unknown in names or len(names) > UNKNOWN_MAX:
                return f"no such column: {unknown}", unknown
            names.append(unknown)
    except sqlite3.Error as error:
        return _unwrapped_error(database, sql, names) or str(error), None
    finally:
        database.close()


def _unwrapped_error(database: sqlite3.Connection, sql: str, names: Sequence[str]) -> str:
    """SQLite's error for the query without the wrapping SELECT, or an empty string if there is none."""
    if sql[:4].casefold() == "with":
        return ""
    try:
        database.execute(f"explain {_table(names)} {sql}", (None,) * len(names)).close()
    except sqlite3.Error as error:
        return str(error)
    return "" if sql[:6].casefold() in ("select", "values") else "only SELECT statements are allowed"


def unknown_column(database: sqlite3.Connection, sql: str, names: Sequence[str]) -> str | None:
    """A column that the query uses and `names` lacks, or None."""
    try:
        database.execute(f"explain {statement_for(sql, names)}", (None,) * len(names)).close()
    except sqlite3.OperationalError as error:
        if match := _UNKNOWN.fullmatch(str(error)):
            return match[1]
        raise
    return None


def missing_columns(sql: str, names: Sequence[str]) -> list[str]:
    """The columns that a query needs in addition to these. Other errors are left to its execution."""
    missing: list[str] = []
    with closing(connect()) as database, suppress(sqlite3.Error, ValueError):
        while len(missing) < UNKNOWN_MAX:
            column = unknown_column(database, sql, (*names, *missing))
            if column is None or column in missing:
                break
            missing.append(column)
    return missing


def statement_for(sql: str, names: Sequence[str]) -> str:
    """Wrap a query as a subquery, so that it may begin with its own WITH and end with a comment."""
    return f"{_table(names)} select * from (\n{sql}\n)"


def _table(names: Sequence[str]) -> str:
    columns = ", ".join(f'"{name.replace(chr(34), chr(34) * 2)}"' for name in names)
    return f"with records({columns}) as (values({', '.join('?' * len(names))}))"
