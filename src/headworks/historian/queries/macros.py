"""PostgreSQL's date functions that reporting tools generate and DuckDB lacks, as rewrites of the syntax tree."""

import json
import re
from copy import deepcopy
from typing import Any

import duckdb

from headworks.errors import Refused
from headworks.historian.queries.scan import expressions

_WITH_FORMAT = {
    "to_char": "strftime($1, $2)",
    "to_date": "strptime($1, $2)::date",
    "to_timestamp": "strptime($1, $2)::timestamptz",
}
_SPECIFIERS = {
    "YYYY": "%Y",
    "IYYY": "%G",
    "YY": "%y",
    "MM": "%m",
    "IW": "%V",
    "DDD": "%j",
    "DD": "%d",
    "ID": "%u",
    "HH24": "%H",
    "HH12": "%I",
    "HH": "%I",
    "MI": "%M",
    "SS": "%S",
    "MS": "%g",
    "US": "%f",
}
_NAMES = {"FMMonth": "%B", "Mon": "%b", "FMDay": "%A", "Dy": "%a", "AM": "%p", "PM": "%p"}  # whose case matters
_PATTERN = re.compile(
    rf'"[^"]*"|(?i:SSSS|Month)|{"|".join(_NAMES)}|(?i:{"|".join(_SPECIFIERS)})|[A-Za-z]+|.', re.DOTALL
)
_templates = dict[str, Any]()


def expand_macros(database: duckdb.DuckDBPyConnection, tree: Any) -> bool:
    """Change a syntax tree, and return whether it had any such call."""
    has_changed = False
    for node in reversed([*expressions(tree)]):  # arguments first
        name = node.get("function_name", "").lower()
        arguments = [argument["expression"] for argument in node.get("arguments", ())]
        if name in _WITH_FORMAT and len(arguments) == 2:
            replace(database, node, _WITH_FORMAT[name], arguments[0], string(_format(name, arguments[1])))
        elif name == "date_bin" and len(arguments) == 3:
            origin = "$3" if string_of(arguments[2]) is None else "$3::timestamptz"  # a string would be a zone
            replace(database, node, f"system.main.time_bucket($1::interval, $2, {origin})", *arguments)
        else:
            continue
        has_changed = True
    return has_changed


def _format(function: str, argument: Any) -> str:
    """The format for `strftime`."""
    if (text := string_of(argument)) is None:
        raise Refused(f"cannot call {function}: the format must be a string constant")
    parts = []
    for pattern in _PATTERN.findall(text):
        specifier = _NAMES.get(pattern) or _SPECIFIERS.get(pattern.upper())
        if specifier is None and pattern.isascii() and pattern.isalpha() and pattern != "T":
            hint = f"use {', '.join(_SPECIFIERS | _NAMES)}, and put other letters in double quotes"
            raise Refused(f"cannot call {function}: the pattern {pattern[:40]!r} is not supported", hint=hint)
        parts.append(specifier or pattern.strip('"').replace("%", "%%"))
    return "".join(parts)


def string(text: str) -> Any:
    """The node of a string constant."""
    return {"class": "CONSTANT", "type": "VALUE_CONSTANT", "alias": "", "literal": {"kind": "STRING", "text": text}}


def string_of(node: Any) -> str | None:
    """The value of a string constant."""
    literal = node.get("literal", {})
    return str(literal.get("text", "")) if literal.get("kind") == "STRING" else None


def replace(database: duckdb.DuckDBPyConnection, node: Any, template: str, *arguments: Any) -> None:
    """Replace an expression, but keep its alias. `template` is our own SQL, in which `$1` is the first argument."""
    if template not in _templates:
        serialized = database.execute("select json_serialize_sql(?::varchar)", [f"select {template}"]).fetchall()
        _templates[template] = json.loads(serialized[0][0])["statements"][0]["node"]["select_list"][0]
    result = deepcopy(_templates[template])
    for parameter in [part for part in expressions(result) if part["class"] == "PARAMETER"]:
        argument = arguments[int(parameter["identifier"]) - 1]
        parameter.clear()
        parameter.update(argument, alias="")
    alias = node.get("alias", "")
    node.clear()
    node.update(result, alias=alias)
