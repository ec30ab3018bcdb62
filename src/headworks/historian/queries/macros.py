"""PostgreSQL's functions that DuckDB lacks or defines otherwise, and helpers to rewrite a syntax tree."""

import json
import re
from copy import deepcopy
from typing import Any

import duckdb

from headworks.errors import Refused
from headworks.historian.queries.scan import expressions, select_of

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
_SPECIFIER = re.compile(r"%(?:([1-9]\d{0,3})\$)?([sIL])")  # of PostgreSQL's `format`
_FIELD = re.compile(r"\{\d*(:[^{}]*)?\}")  # of DuckDB's
_IDENTIFIER = """if(regexp_full_match($1::text, '[a-z_][a-z0-9_]*') and not regexp_full_match($1::text, $2),
    $1::text, '"' || replace($1::text, '"', '""') || '"')"""
_POSTGRESQL_KEYWORDS = (  # which DuckDB does not reserve
    "current_(catalog|date|role|schema|time|timestamp|user)|grant|greatest|least"
    "|localtime(stamp)?|normalize|(session_)?user"
)
_CONVERSIONS = {
    "s": "$1::text",
    "I": f"if($1 is null, error('format cannot use null as an identifier'), {_IDENTIFIER})",
    "L": r"""coalesce(if(contains($1::text, '\'), 'E', '') || chr(39)
        || replace(replace($1::text, '\', '\\'), chr(39), chr(39) || chr(39)) || chr(39), 'NULL')""",
}
_templates = dict[str, Any]()


def expand_macros(database: duckdb.DuckDBPyConnection, tree: Any) -> None:
    """Change a syntax tree."""
    for node in reversed([*expressions(tree)]):  # arguments first
        name = node.get("function_name", "").lower()
        arguments = arguments_of(node)
        if name in _WITH_FORMAT and len(arguments) == 2:
            replace(database, node, _WITH_FORMAT[name], arguments[0], string(_format(name, arguments[1])))
        elif name == "date_bin" and len(arguments) == 3:
            origin = "$3" if string_of(arguments[2]) is None else "$3::timestamptz"  # a string would be a zone
            replace(database, node, f"system.main.time_bucket($1::interval, $2, {origin})", *arguments)
        elif name == "quote_ident" and len(arguments) == 1:
            replace(database, node, _IDENTIFIER, arguments[0], _keywords(database))
        elif name in ("lag", "lead") and len(arguments) == 3:  # DuckDB would round the default to the value's type
            replace(
                database, arguments[0], "case when true then $1 else $2 end", dict(arguments[0]), deepcopy(arguments[2])
            )
        elif name == "format" and arguments:
            _expand_format(database, node, *arguments)


def _expand_format(database: duckdb.DuckDBPyConnection, node: Any, template: Any, *values: Any) -> None:
    """DuckDB's `format` has fields such as `{}`, and would return `%s` unchanged."""
    if (text := string_of(template)) is None:
        raise Refused("cannot call format: the format must be a string constant", hint="use printf or concat")
    if values and _FIELD.search(text):
        if _SPECIFIER.search(text):
            raise Refused("cannot call format: the format has both {} and %s", hint="use one of the two styles")
        return
    parts, position = list[Any](), 0
    for token in re.finditer(rf"{_SPECIFIER.pattern}|%%?|[^%]+", text):
        if token[0] == "%":
            raise Refused("cannot call format: only %s, %I, %L and %% are supported", hint="use printf for a width")
        parts.append(part := string(token[0].replace("%%", "%")))
        if token[2]:
            position = int(token[1] or position + 1)
            if position > len(values):
                raise Refused("cannot call format: it has too few arguments", sqlstate="22023")
            replace(database, part, _CONVERSIONS[token[2]], values[position - 1], _keywords(database))
    replace(database, node, "concat('')")
    node["arguments"] += [node["arguments"][0] | {"expression": part} for part in parts]


def _keywords(database: duckdb.DuckDBPyConnection) -> Any:
    """A pattern of the words that need quotes as a name."""
    query = "select string_agg(keyword_name, '|') from duckdb_keywords() where keyword_category <> 'unreserved'"
    return string(f"{database.execute(query).fetchall()[0][0]}|{_POSTGRESQL_KEYWORDS}")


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


def arguments_of(node: Any) -> list[Any]:
    """The arguments of a function; none for another node."""
    return [argument["expression"] for argument in node.get("arguments", ())]


def elements_of(node: Any) -> list[Any] | None:
    """The elements of `[…]` or `array[…]`."""
    if node.get("type") == "ARRAY_CONSTRUCTOR":
        return [*node["children"]]
    return arguments_of(node) if node.get("function_name") == "list_value" else None


def type_name(node: Any) -> str:
    """The type of a cast in lower case; empty for another node."""
    return str(node.get("type_expr", {}).get("type_name", "")).lower()


def restore_names(database: duckdb.DuckDBPyConnection, tree: Any, original: Any) -> None:
    """DuckDB names a result's column after its expression, which must be the one that the user wrote."""
    select, original_select = tree["statements"][0]["node"], original["statements"][0]["node"]
    for column, written in zip(select.get("select_list", ()), original_select.get("select_list", ()), strict=True):
        has_name = column["alias"] or column["class"] == "COLUMN_REF"
        if column != written and not has_name and all(node["class"] != "STAR" for node in expressions(written)):
            column["alias"] = select_of(database, written).removeprefix("SELECT ").removesuffix(" AS bound")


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
