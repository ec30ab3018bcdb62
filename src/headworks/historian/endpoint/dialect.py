"""Rewrites the syntax tree of a client's query into one that `hw query` could run."""

from collections.abc import Callable
from copy import deepcopy
from typing import Any

import duckdb

from headworks.errors import Denied, Refused
from headworks.historian.endpoint.agreement import agree
from headworks.historian.endpoint.catalog import SYSTEM_SCHEMAS, SystemCatalog
from headworks.historian.endpoint.pool import Job
from headworks.historian.endpoint.session import PUBLIC
from headworks.historian.endpoint.values import Constant, array_elements
from headworks.historian.queries.engine import CLIENT_SCHEMA, table_references
from headworks.historian.queries.literals import number
from headworks.historian.queries.macros import arguments_of, elements_of, replace, string, string_of, type_name
from headworks.historian.queries.scan import expressions, nodes

# Most others read files or change DuckDB's state.
_TABLE_FUNCTIONS = {
    *("resample", "unnest", "range", "generate_series", "json_each", "json_tree"),
    *("pg_timezone_names", "pg_get_keywords"),
}
_TEXT_TYPES = {"name", "regtype", "regnamespace", "regproc"}
_GENERATED = 2**64 - 1  # the location of a node that the parser has added
_FUNCTION_COLUMNS = ("typreceive", "typsend")  # names here, which ADBC compares with the OID 0


def rewrite(
    job: Job, catalog: SystemCatalog, warn: Callable[[str], None], database: duckdb.DuckDBPyConnection, tree: Any
) -> None:
    """Also creates the system tables and functions that the query uses."""
    database.execute("set ieee_floating_point_ops = false")  # a division by zero fails
    sql = job.sql.encode()
    parts = [*nodes(tree)]
    table_functions = {id(node["function"]) for node in parts if node.get("type") == "TABLE_FUNCTION"}
    for node in reversed(parts):  # children first
        if node.get("type") == "TABLE_FUNCTION":
            _table_function(database, node)
        elif "class" in node:
            _expression(database, node, job, sql, is_table=id(node) in table_functions)
    tree["statements"][0]["named_param_map"] = []
    for column in tree["statements"][0]["node"].get("select_list", ()):
        if catalog.declares(name := column.get("function_name", "").lower()):
            column["alias"] = column["alias"] or name
    used = {_table(reference, job.settings, catalog) for reference in table_references(tree)}
    for node in expressions(tree):
        used.add(node.get("function_name") or ".".join(node.get("column_names", ())))  # `user` needs no parentheses
    catalog.create(database, {name.lower() for name in used}, job.settings, warn)


def _expression(database: duckdb.DuckDBPyConnection, node: Any, job: Job, sql: bytes, *, is_table: bool) -> None:
    kind = node["class"]
    if node.get("schema", "").lower() in SYSTEM_SCHEMAS:  # of a function or type
        node.update(schema="", qualified_name={"path": node["qualified_name"]["path"][-1:]})
    if kind == "PARAMETER":
        position = int(node["identifier"]) if node["identifier"].isdecimal() else 0
        if not 1 <= position <= len(job.parameters):
            raise Refused(f"cannot run the query: the parameter ${node['identifier']} has no value", sqlstate="42P02")
        _bind(database, node, job.parameters[position - 1])
    elif kind == "COLUMN_REF" and len(path := node["column_names"]) > 2:
        if len(path) > 3 and path[0] == job.settings["database"]:
            del path[0]
        if path[0].lower() in (PUBLIC, *SYSTEM_SCHEMAS):
            del path[0]
    elif kind == "COLLATE" and node["collation"].endswith("default"):
        replace(database, node, "$1", node["child"])
    elif kind == "TYPE" and node["type_name"].lower() in _TEXT_TYPES:
        node.update(type_name="varchar", qualified_name={"path": ["varchar"]})
    elif type_name(node) == "regclass":
        replace(database, node, "to_regclass($1)", node["child"])
    elif type_name(node) == "list":
        _array_cast(database, node, sql)
    elif kind == "SUBQUERY" and node.get("comparison_type") == "COMPARE_EQUAL":
        _any_as_in(database, node)
    elif node["type"] in ("COMPARE_EQUAL", "COMPARE_NOTEQUAL") and _name(node["left"]) in _FUNCTION_COLUMNS:
        replace(database, node["right"], "$1::varchar", dict(node["right"]))
    elif node.get("function_name") == "json_build_object":
        node.update(function_name="json_object", qualified_name={"path": ["json_object"]})
    elif node.get("function_name") == "unnest" and len(node["arguments"]) == 1:
        _array_literal(database, node["arguments"][0]["expression"])
    elif not is_table:
        agree(database, node, sql)


def _name(node: Any) -> str:
    return str(node.get("column_names", [""])[-1])


def _bind(database: duckdb.DuckDBPyConnection, node: Any, constant: Constant) -> None:
    value, duckdb_type = constant
    cast = f"::{duckdb_type}" if duckdb_type else ""
    if isinstance(value, list):
        replace(database, node, "[null]")
        (argument,) = node["arguments"]
        node["arguments"] = [argument | {"expression": {}} for _ in value]
        for argument, element in zip(node["arguments"], value, strict=True):
            _bind(database, argument["expression"], Constant(element, duckdb_type))
    elif value is None:
        replace(database, node, f"null{cast}")
    elif duckdb_type == "decimal":
        replace(database, node, "$1", number(database, value))
    else:
        replace(database, node, f"$1{cast}", string(value))


def _array_literal(database: duckdb.DuckDBPyConnection, node: Any) -> None:
    """DuckDB parses `= any('{a,b}')` as a call of `unnest`."""
    if (text := string_of(node)) is not None:
        try:
            _bind(database, node, Constant(array_elements(text)))
        except ValueError:
            raise Refused(f"cannot read {text[:40]!r} as an array", sqlstate="22P02") from None


def _array_cast(database: duckdb.DuckDBPyConnection, node: Any, sql: bytes) -> None:
    """Cast each element of a constant array, so that the rules for a single value apply to it."""
    if (string_of(node["child"]) or "").startswith("{"):
        _array_literal(database, node["child"])
    elements = elements_of(node["child"])
    for element in elements or ():
        element_type = deepcopy(node["type_expr"]["children"][0])
        cast = node | {"alias": "", "child": dict(element), "type_expr": element_type}
        agree(database, cast, sql)
        replace(database, element, "$1", cast)
    if elements:
        replace(database, node, "$1", node["child"])


def _any_as_in(database: duckdb.DuckDBPyConnection, node: Any) -> None:
    """The strings of an IN list take the type of its operand, as those of an array do in PostgreSQL."""
    select = node["subquery"]["node"]
    if select["type"] != "SELECT_NODE" or select["select_list"][0].get("query_location") != _GENERATED:
        return  # the client's own subquery
    call = select["select_list"][0]
    if call.get("function_name") == "unnest" and (elements := elements_of(arguments_of(call)[0])):
        replace(database, node, "$1 in (null, null)", node["child"])
        node["children"][1:] = elements


def _table_function(database: duckdb.DuckDBPyConnection, node: Any) -> None:
    """In PostgreSQL, the alias of a function with one column also names that column."""
    function = node["function"]
    name = function.get("function_name", "").lower()
    if name == "string_to_array":  # a scalar function as a table, in Grafana's query builder
        replace(database, function, "unnest([$1])", dict(function))
    elif name not in _TABLE_FUNCTIONS:
        hint = f"the table functions are {', '.join(sorted(_TABLE_FUNCTIONS))}"
        raise Denied(f"cannot call {name[:80]} through the SQL endpoint", hint=hint)
    if name == "resample":
        _signal_array(database, function)
    if name in ("string_to_array", "generate_series", "unnest") and node["alias"] and not node["column_name_alias"]:
        node["column_name_alias"] = [node["alias"]]


def _signal_array(database: duckdb.DuckDBPyConnection, call: Any) -> None:
    """An array parameter without a type arrives as a string."""
    for position, argument in enumerate(call["arguments"]):
        is_signals = argument["name"].lower() == "signals" if argument["name"] else position == 1
        if is_signals and (string_of(argument["expression"]) or "").startswith("{"):
            _array_literal(database, argument["expression"])


def _table(reference: Any, settings: dict[str, str], catalog: SystemCatalog) -> str:
    """Return the name of a system table, or an empty string."""
    schema, name = reference["schema_name"], reference["table_name"]
    if reference.get("catalog_name") not in (None, "", settings["database"]):
        return ""
    system_name = catalog.table_name(schema.lower(), name.lower())
    if system_name:
        reference["alias"] = reference["alias"] or name
        schema, name = CLIENT_SCHEMA, system_name
    schema = schema or settings["schema"]
    schema = "" if schema.lower() == PUBLIC else schema
    path = [schema, name] if schema else [name]
    reference.update(catalog_name="", schema_name=schema, table_name=name, qualified_name={"path": path})
    return system_name
