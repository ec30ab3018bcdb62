"""Makes functions, operators and casts that mean something else in DuckDB agree with PostgreSQL, or fail.

One whose DuckDB meaning a user may intend is refused, so that neither reading gives a wrong result. Functions that only
need another definition are in `catalog.sql`. The manual lists the differences that remain.
"""

import re
from typing import Any

import duckdb

from headworks.historian.endpoint.protocol import unsupported
from headworks.historian.queries.literals import INTEGER_TYPE
from headworks.historian.queries.macros import arguments_of, replace, string, string_of, type_name

_LIKE = {"~~": "like_escape", "!~~": "not_like_escape", "~~*": "ilike_escape", "!~~*": "not_ilike_escape"}
_PART_MICROSECONDS = {r"s|sec(ond)?s?": "1e6", r"ms|msec(ond)?s?|millisec(ond)?s?": "1e3"}
# The position of their flags. The pattern is the second argument.
_REGEX_FUNCTIONS = {"regexp_matches": 2, "regexp_replace": 3, "regexp_split_to_array": 2, "regexp_split_to_table": 2}
_WORD_BOUNDARY = re.compile(r"(?<!\\)(\\\\)*\\[bB]")
_UNICODE_ESCAPE = re.compile(r"e'(?:[^\\]|\\[^u])*+\\u")
_FLOAT4_BITS = 24


def agree(database: duckdb.DuckDBPyConnection, node: Any, sql: bytes) -> None:
    """Change one expression of the statement `sql`."""
    name, arguments = node.get("function_name", "").lower(), arguments_of(node)
    _refuse_other_meaning(node, name, arguments, sql)
    if node["class"] == "CAST":
        _cast(database, node, sql)
    elif name in _LIKE and len(arguments) == 2:
        pattern = string_of(arguments[1])
        if pattern is None or "\\" in pattern:
            replace(database, node, f"{_LIKE[name]}($1, $2, $3)", *arguments, string("\\"))
    elif name in _REGEX_FUNCTIONS and len(arguments) >= 2:
        _regex(database, arguments[1], arguments[_REGEX_FUNCTIONS[name] :])
    elif name == "date_part" and len(arguments) == 2:
        for part, microseconds in _PART_MICROSECONDS.items():
            if re.fullmatch(part, string_of(arguments[0]) or "", re.IGNORECASE):
                replace(database, node, f"date_part('microseconds', $1) / {microseconds}", arguments[1])
    elif name == "/" and _is_integer_division(*arguments):
        replace(database, node, "$1 // $2", *arguments)
    elif name in ("corr", "regr_slope"):
        replace(database, node, "nullif($1, 'nan')", dict(node))


def _refuse_other_meaning(node: Any, name: str, arguments: list[Any], sql: bytes) -> None:
    """The parser turns `~` and SIMILAR TO into functions, so only the spelling distinguishes them from calls."""
    first = (string_of(arguments[0]) or "") if arguments else ""
    is_call = name.startswith("regexp_") and re.match(rf'(pg_catalog\.)?"?{name}\b', _spelling(node, sql))
    if name == "regexp_matches" and is_call:
        raise unsupported("cannot call regexp_matches", "use `~` or regexp_extract")
    if name == "regexp_full_match" and not is_call:
        raise unsupported("cannot use SIMILAR TO", "use LIKE, `~` or regexp_full_match")
    if name == "generate_series":
        raise unsupported("cannot call generate_series outside FROM", "use `from generate_series(…)` or range")
    if name == "decode" and len(arguments) == 2:
        raise unsupported("cannot call decode with a format", "use from_hex or from_base64")
    if name == "json_object" and first.startswith("{"):
        raise unsupported("cannot call json_object with arrays", "use json_build_object")
    if name == "substring" and len(arguments) == 2 and string_of(arguments[1]) is not None:
        raise unsupported("cannot call substring with a pattern", "use regexp_extract, or cast a position to integer")
    if name == "date_trunc" and re.match("(?i)c|mil(?!lis)", first):
        raise unsupported(f"cannot truncate a time to a {first[:20]}", "use `extract(century from …)`")
    if name == "string_agg" and arguments[1:] and arguments[1].get("literal", {}).get("kind") == "NULL_LITERAL":
        raise unsupported("cannot call string_agg with a null separator", "use ''")
    if node["class"] == "CONSTANT" and _UNICODE_ESCAPE.match(_spelling(node, sql)):
        raise unsupported(r"cannot use \u in a string", "write the character itself, or use chr")
    if node["type"] in ("ARRAY_EXTRACT", "ARRAY_SLICE") and any(map(_is_negative, node["children"][1:])):
        raise unsupported("cannot use a negative subscript", "use list_extract or list_slice to count from the end")


def _spelling(node: Any, sql: bytes) -> str:
    """An expression as the client wrote it, in lower case."""
    start = node.get("query_location", 0)
    return sql[start : start + node.get("query_location_length", 0)].decode(errors="ignore").lower()


def _is_negative(node: Any) -> bool:
    is_negated = node.get("function_name") == "-" and len(node["arguments"]) == 1
    return is_negated or node.get("literal", {}).get("text", "").startswith("-")


def _is_integer_division(dividend: Any, divisor: Any) -> bool:
    """Only after a cast. A column is an integer merely because the records that were read have no fraction."""
    is_literal = divisor.get("literal", {}).get("kind") == "INTEGER"
    return bool(
        INTEGER_TYPE.fullmatch(type_name(dividend)) and (is_literal or INTEGER_TYPE.fullmatch(type_name(divisor)))
    )


def _regex(database: duckdb.DuckDBPyConnection, pattern: Any, flags: list[Any]) -> None:
    """In PostgreSQL, a dot also matches a line break, and `\\b` is a backspace."""
    if _WORD_BOUNDARY.search(string_of(pattern) or ""):
        raise unsupported(r"cannot use \b or \B in a regular expression", r"use (^|\W) or (\W|$)")
    if any(set(string_of(flag) or "") - set("cgi") for flag in flags):
        raise unsupported("cannot use the flags of the regular expression", "only c, g and i are supported")
    replace(database, pattern, "'(?s)' || $1", dict(pattern))


def _cast(database: duckdb.DuckDBPyConnection, node: Any, sql: bytes) -> None:
    """A quoted number that is cast to NUMERIC keeps all of its digits; see `queries/literals.py`."""
    name, target, operand = type_name(node), node["type_expr"], node["child"]
    sizes = [int(size["literal"]["text"]) for size in target.get("children", ()) if _is_size(size)]
    cast = "try_cast" if node["try_cast"] else "cast"
    if name == "float" and not _spelling(target, sql).startswith("real"):
        is_single = sizes and sizes[0] <= _FLOAT4_BITS
        replace(database, node, f"{cast}($1 as {'float4' if is_single else 'double'})", operand)
    elif name in ("decimal", "numeric") and not sizes and string_of(operand) is None:
        if type_name(operand) == "decimal" or operand.get("literal", {}).get("kind") == "NUMERIC":
            replace(database, node, "$1", operand)
        else:
            replace(database, node, f"{cast}($1 as decimal(38, 10))", operand)
    elif name == "varchar" and (sizes or _spelling(target, sql) in ("char", "character")):
        replace(database, node, f"left($1::varchar, {sizes[0] if sizes else 1})", operand)


def _is_size(node: Any) -> bool:
    return bool(node.get("literal", {}).get("kind") == "INTEGER")
