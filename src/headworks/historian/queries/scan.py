"""The records and columns that a statement needs, and helpers for its syntax tree. Read next: `narrowing.py`."""

import json
import re
from collections.abc import Iterator, Sequence
from copy import deepcopy
from typing import Any, NamedTuple

import duckdb

ALL_TIME = range(-(2**63), 2**63)  # in milliseconds
_UNITS = ("years", "months", "weeks", "days", "hours", "minutes", "seconds", "milliseconds", "timestamp", "date")
# Their results do not change within a transaction.
_STABLE_FUNCTIONS = {
    *("+", "-", "*", "/", "now", "today", "trunc", "date_trunc", "date_bin", "time_bucket", "timezone", "strptime"),
    *("epoch_ms", "make_date", "make_timestamp", "make_timestamptz", *(f"to_{unit}" for unit in _UNITS)),
}
_STABLE_KEYWORDS = (["current_timestamp"], ["current_date"])  # which are parsed as columns
# Others, such as `query_table` and `duckdb_columns`, can read a table that they receive as a string, or the catalog.
_GENERATORS = ("unnest", "range", "generate_series", "json_each", "json_tree")
_INDEPENDENT_TABLE_FUNCTIONS = re.compile("|".join((*_GENERATORS, r"read_\w+")), re.IGNORECASE)


TableName = tuple[str, str]  # the schema may be empty


class Scan(NamedTuple):
    """The records in `period` are needed. If these are set, only those with the `keys` are, or any `rows` of them.

    `topics` is like `keys`, for the tables that have the signals of several topics.
    """

    period: range = ALL_TIME
    rows: int | None = None
    keys: tuple[str, ...] = ()
    topics: tuple[str, ...] = ()


def table_name(node: Any) -> TableName:
    """The schema and name in a reference to a table."""
    return ".".join(filter(None, (node.get("catalog_name"), node["schema_name"]))), node["table_name"]


def may_read_any_table(tree: Any) -> bool:
    """Whether a statement can read a table without a reference to it."""
    return any(node.get("type") == "TABLE_FUNCTION" and _reads_unnamed_columns(node) for node in nodes(tree))


def may_read_files(tree: Any) -> bool:
    """Whether a statement can bypass the view of a table, and read all of its files."""
    functions = (node["function"] for node in nodes(tree) if node.get("type") == "TABLE_FUNCTION")
    return any(function.get("function_name", "").lower() not in _GENERATORS for function in functions)


def used_names(tree: Any) -> set[str] | None:
    """The case-folded names by which a statement can refer to a column; None if it can read one without naming it."""
    names, last_parts, tables = list[str](), list[str](), list[str]()
    for node in nodes(tree):
        if _reads_unnamed_columns(node):
            return None
        if node.get("type") == "BASE_TABLE":
            tables += node["table_name"], node["alias"]
        path = node.get("column_names", ())
        if node.get("class") == "FUNCTION":  # `celsius.round()` is parsed as a function in the schema `celsius`
            path = list(filter(None, (node.get("catalog"), node.get("schema"))))
        names += *path, *node.get("using_columns", ())
        last_parts += path[-1:]
    has_whole_row = {*map(str.casefold, tables)}.intersection(map(str.casefold, last_parts))
    return None if has_whole_row else {*map(str.casefold, names)}


def _reads_unnamed_columns(node: Any) -> bool:
    if node.get("type") == "TABLE_FUNCTION":
        return not _INDEPENDENT_TABLE_FUNCTIONS.fullmatch(node["function"].get("function_name", ""))
    if node.get("type") == "BASE_TABLE":
        return bool(node["column_name_alias"])  # renames columns by position
    is_implicit = node.get("type") in ("PIVOT", "SHOW_REF") or node.get("ref_type") == "NATURAL"
    return is_implicit or node.get("class") in ("STAR", "POSITIONAL_REFERENCE")


def is_constant(expression: Any, functions: Sequence[str] = ()) -> bool:
    """Whether an expression reads nothing, and keeps its value within a transaction. It may also call `functions`."""
    allowed = {*_STABLE_FUNCTIONS, *functions}
    return all(
        node["class"] in ("CONSTANT", "CAST", "TYPE")
        or node.get("function_name") in allowed
        or [name.lower() for name in node.get("column_names", ())] in _STABLE_KEYWORDS
        for node in expressions(expression)
    )


def select_of(database: duckdb.DuckDBPyConnection, expression: Any) -> str:
    """The statement `select EXPRESSION as bound`."""
    tree = json.loads(database.execute("select json_serialize_sql('select 1')").fetchall()[0][0])
    tree["statements"][0]["node"]["select_list"] = [expression | {"alias": "bound"}]
    return statement_of(database, tree)


def statement_of(database: duckdb.DuckDBPyConnection, tree: Any) -> str:
    """The SQL of a syntax tree."""
    return str(database.execute("select json_deserialize_sql(?::json)", [json.dumps(tree)]).fetchall()[0][0])


def unqualified(expression: Any) -> Any:
    """A copy without the aliases of tables, which can be evaluated on a view."""
    copy = deepcopy(expression)
    for reference in expressions(copy):
        del reference.get("column_names", [])[:-1]
    return copy


def expressions(node: Any) -> Iterator[Any]:
    """All expressions in a syntax tree."""
    return (part for part in nodes(node) if "class" in part)


def nodes(node: Any) -> Iterator[Any]:
    """All parts of a syntax tree."""
    if isinstance(node, dict):
        yield node
    for child in node.values() if isinstance(node, dict) else node if isinstance(node, list) else ():
        yield from nodes(child)
