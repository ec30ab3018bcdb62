"""The statement that wraps a user's SELECT, and what SQLite reports about it without running it.

Read next: `record_query.py`.
"""

import re
import sqlite3
from collections.abc import Collection, Iterator, Sequence
from contextlib import closing, nullcontext, suppress

from headworks.records.sql.divisions import compilable
from headworks.records.sql.functions import connect
from headworks.records.sql.state import STATE_TABLES, StateReferences
from headworks.records.sql.text import normalized, quoted_name, quoting_problem

METADATA_COLUMNS = ("key", "time", "headers")  # the columns that are not fields of the value
ALONE = "value"  # the column of a value that is not a JSON object
UNKNOWN_MAX = 900  # names in a query that a record does not have
_UNKNOWN = re.compile(
    r"no such column: (?:\w+\.)?(.+)|cannot join using column (.+) - column not present .*", re.DOTALL
)
_UNKNOWN_WIDTH = re.compile("no such column|sub-select returns|SELECTs to the left")  # errors that depend on columns


def columns_of(fields: Collection[str]) -> Iterator[str]:
    """The column name of each field. SQLite is case-insensitive, so an `A` after `a` becomes `A_2`."""
    taken = set(METADATA_COLUMNS)
    for field in fields:
        column, number = f"value_{field}" if field.casefold() in METADATA_COLUMNS else field, 2
        while column.casefold() in taken:
            column, number = f"{field}_{number}", number + 1
        taken.add(column.casefold())
        yield column


def depends_on_order(fields: Collection[str]) -> bool:
    """Whether the order of these fields affects their column names, as it does for `a` and `A`."""
    return [*columns_of(fields)] != [*columns_of([*fields][::-1])][::-1]


def query_problem(sql: str, fields: Collection[str] | None = None) -> tuple[str, str | None] | None:
    """Return SQLite's error for a query, with the unknown column if that is the cause, or None if it is valid.

    `fields` lists the fields that a record can have; None allows any.
    """
    if problem := quoting_problem(sql) if normalized(sql) else "the query is empty":
        return problem, None
    with closing(connect()) as database:
        return _problem(database, normalized(sql), fields)


def stage_query_problem(
    sql: str, lookups: Collection[str] = (), fields: Collection[str] | None = None
) -> tuple[str, str | None] | None:
    """Like `query_problem`, for a query that may use state and lookups. The columns of lookups are not known yet."""
    if quoting_problem(sql) or not normalized(sql):
        return query_problem(sql)
    references = state_references(sql, lookups)
    if references.problem:
        return references.problem, None
    with closing(connect()) as database:
        for name in lookups:
            database.execute(f"create table {quoted_name(name)}(headworks_unknown)")
        problem = _problem(database, references.stateless_sql, None if lookups else fields)
    if problem and (table := problem[0].removeprefix("no such table: ").casefold()) in STATE_TABLES:
        return f"`{table}` needs no join or alias; refer to each field as {table}.NAME", None
    return None if problem and lookups and _UNKNOWN_WIDTH.match(problem[0]) else problem


def joined_query_problem(sql: str, database: sqlite3.Connection) -> str:
    """The error of a stage's query in the database of its lookups, or an empty string."""
    problem = _problem(database, StateReferences(normalized(sql)).stateless_sql, None)
    return problem[0].partition("; ")[0] if problem else ""


def state_references(sql: str, lookups: Collection[str] = ()) -> StateReferences:
    """A query that defines its own `previous`, as an alias for example, has no state."""
    references = StateReferences(normalized(sql))
    if references.names and not lookups and query_problem(sql) is None:
        return StateReferences(normalized(sql), is_stateless=True)
    return references


def _problem(database: sqlite3.Connection, sql: str, fields: Collection[str] | None) -> tuple[str, str | None] | None:
    names = [*METADATA_COLUMNS, *columns_of(fields or ())]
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


def _unwrapped_error(database: sqlite3.Connection, sql: str, names: Sequence[str]) -> str:
    """SQLite's error for the query without the wrapping SELECT, or an empty string if there is none."""
    if sql[:4].casefold() == "with":
        return ""
    try:
        database.execute(f"explain {_table(names)} {compilable(sql)}", (None,) * len(names)).close()
    except sqlite3.Error as error:
        return str(error)
    return "" if sql[:6].casefold() in ("select", "values") else "only SELECT statements are allowed"


def unknown_column(database: sqlite3.Connection, sql: str, names: Sequence[str]) -> str | None:
    """A column that the query uses and `names` lacks, or None."""
    try:
        database.execute(f"explain {statement_for(sql, names)}", (None,) * len(names)).close()
    except sqlite3.OperationalError as error:
        if match := _UNKNOWN.fullmatch(str(error)):
            return match[1] or match[2]
        raise
    return None


def compiles(database: sqlite3.Connection, statement: str, parameter_count: int) -> bool:
    """Whether SQLite accepts a statement."""
    try:
        database.execute(f"explain {statement}", (None,) * parameter_count).close()
    except sqlite3.Error, ValueError:
        return False
    return True


def missing_columns(sql: str, names: Sequence[str], lookups: sqlite3.Connection | None = None) -> list[str]:
    """The columns that a query needs in addition to these. Other errors are left to its execution."""
    missing: list[str] = []
    with nullcontext(lookups) if lookups else closing(connect()) as database, suppress(sqlite3.Error, ValueError):
        while len(missing) < UNKNOWN_MAX:
            column = unknown_column(database, sql, (*names, *missing))
            if column is None or column in missing:
                break
            missing.append(column)
    return missing


def statement_for(sql: str, names: Sequence[str], state: StateReferences | None = None) -> str:
    """Wrap a query as a subquery, so that it may begin with its own WITH and end with a comment.

    The statement has a parameter for each name. Those that are references to `state` are not columns of `records`.
    """
    sql = compilable(sql)
    if state is not None and state.names:
        parameters = {name: f"?{number}" for number, name in enumerate(names, 1)}
        sql = state.replaced(sql, [parameters.pop(name) for name in state.names])
        table = f"with records({', '.join(map(quoted_name, parameters))}) as (values({', '.join(parameters.values())}))"
        return f"{table} select * from (\n{sql}\n)"
    return f"{_table(names)} select * from (\n{sql}\n)"


def _table(names: Sequence[str]) -> str:
    columns = ", ".join(f'"{name.replace(chr(34), chr(34) * 2)}"' for name in names)
    return f"with records({columns}) as (values({', '.join('?' * len(names))}))"
