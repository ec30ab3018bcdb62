"""Rewrites the syntax tree of a client's query into one that `hw query` could run."""

import re
from collections.abc import Callable
from typing import Any

import duckdb

from headworks.errors import Denied, Refused
from headworks.historian.endpoint.catalog import SYSTEM_SCHEMAS, SystemCatalog
from headworks.historian.endpoint.pool import Job
from headworks.historian.endpoint.session import PUBLIC
from headworks.historian.endpoint.values import Constant, array_elements
from headworks.historian.queries.engine import CLIENT_SCHEMA, table_references
from headworks.historian.queries.macros import replace, string, string_of
from headworks.historian.queries.scan import expressions, nodes

# Most others read files or change DuckDB's state.
_TABLE_FUNCTIONS = {"resample", "unnest", "range", "generate_series", "json_each", "json_tree", "pg_timezone_names"}
_TEXT_TYPES = {"name", "regtype", "regnamespace", "regproc"}
_FUNCTION_COLUMNS = ("typreceive", "typsend")  # names here, which ADBC compares with the OID 0
_NUMBER = re.compile(r"-?\d{1,38}(\.\d{1,38})?", re.ASCII)


def rewrite(
    job: Job, catalog: SystemCatalog, warn: Callable[[str], None], database: duckdb.DuckDBPyConnection, tree: Any
) -> None:
    """Also creates the system tables and functions that the query uses."""
    for node in reversed([*nodes(tree)]):  # children first
        if node.get("type") == "TABLE_FUNCTION":
            _table_function(database, node)
        elif "class" in node:
            _expression(database, node, job)
    tree["statements"][0]["named_param_map"] = []
    for column in tree["statements"][0]["node"].get("select_list", ()):
        if catalog.declares(name := column.get("function_name", "").lower()):
            column["alias"] = column["alias"] or name
    used = {_table(reference, job.settings, catalog) for reference in table_references(tree)}
    for node in expressions(tree):
        used.add(node.get("function_name") or ".".join(node.get("column_names", ())))  # `user` needs no parentheses
    catalog.create(database, {name.lower() for name in used}, job.settings, warn)


def _expression(database: duckdb.DuckDBPyConnection, node: Any, job: Job) -> None:
    kind = node["class"]
    if node.get("schema", "").lower() in SYSTEM_SCHEMAS:  # of a function or type
        node.update(schema="", qualified_name={"path": node["qualified_name"]["path"][-1:]})
    if kind == "PARAMETER":
        number = int(node["identifier"]) if node["identifier"].isdecimal() else 0
        if not 1 <= number <= len(job.parameters):
            raise Refused(f"cannot run the query: the parameter ${node['identifier']} has no value", sqlstate="42P02")
        _bind(database, node, job.parameters[number - 1])
    elif kind == "COLUMN_REF" and len(path := node["column_names"]) > 2:
        if len(path) > 3 and path[0] == job.settings["database"]:
            del path[0]
        if path[0].lower() in (PUBLIC, *SYSTEM_SCHEMAS):
            del path[0]
    elif kind == "COLLATE" and node["collation"].endswith("default"):
        replace(database, node, "$1", node["child"])
    elif kind == "TYPE" and node["type_name"].lower() in _TEXT_TYPES:
        node.update(type_name="varchar", qualified_name={"path": ["varchar"]})
    elif kind == "CAST" and node["type_expr"].get("type_name", "").lower() == "regclass":
        replace(database, node, "to_regclass($1)", node["child"])
    elif node["type"] in ("COMPARE_EQUAL", "COMPARE_NOTEQUAL") and _name(node["left"]) in _FUNCTION_COLUMNS:
        replace(database, node["right"], "$1::varchar", dict(node["right"]))
    elif node.get("function_name") == "json_build_object":
        node.update(function_name="json_object", qualified_name={"path": ["json_object"]})
    elif node.get("function_name") == "unnest" and len(node["arguments"]) == 1:
        _array_literal(database, node["arguments"][0]["expression"])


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
    elif duckdb_type != "decimal":
        replace(database, node, f"$1{cast}", string(value))
    elif _NUMBER.fullmatch(value) and "." in value:  # a cast to DECIMAL would round to three digits
        replace(database, node, "$1", string(value) | {"literal": {"kind": "NUMERIC", "text": value}})
    else:
        replace(database, node, "$1::hugeint" if _NUMBER.fullmatch(value) else "$1::double", string(value))


def _array_literal(database: duckdb.DuckDBPyConnection, node: Any) -> None:
    """DuckDB parses `= any('{a,b}')` as a call of `unnest`."""
    if (text := string_of(node)) is not None:
        try:
            _bind(database, node, Constant(array_elements(text)))
        except ValueError:
            raise Refused(f"cannot read {text[:40]!r} as an array", sqlstate="22P02") from None


def _table_function(database: duckdb.DuckDBPyConnection, node: Any) -> None:
    """In PostgreSQL, the alias of a function with one column also names that column."""
    function = node["function"]
    name = function.get("function_name", "").lower()
    if name == "string_to_array":  # a scalar function as a table, in Grafana's query builder
        replace(database, function, "unnest([$1])", dict(function))
    elif name not in _TABLE_FUNCTIONS:
        hint = f"the table functions are {', '.join(sorted(_TABLE_FUNCTIONS))}"
        raise Denied(f"cannot call {name[:80]} through the SQL endpoint", hint=hint)
    if name in ("string_to_array", "generate_series", "unnest") and node["alias"] and not node["column_name_alias"]:
        node["column_name_alias"] = [node["alias"]]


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
