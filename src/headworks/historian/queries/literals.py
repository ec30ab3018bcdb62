"""Keeps DuckDB from rounding a quoted number, which is also how a client's untyped parameter arrives.

DuckDB casts `'20.5'` to the type of the other operand, so `celsius > '20.5'` would mean `celsius > 21` if the column
has only integers. That type is inferred, so the user cannot foresee it. Here, such a string becomes an exact number if
the other operand is an integer or a decimal. Beside text it stays text.

A string may also reach a test of equality through a subquery or a function. Its type is then text, which DuckDB casts
likewise. So a statement with such a string compares its integers and decimals as wide decimals.
"""

import re
from collections.abc import Iterator, Sequence
from copy import deepcopy
from decimal import Decimal
from typing import Any

import duckdb

from headworks.errors import Refused
from headworks.historian.queries.macros import arguments_of, elements_of, replace, string, string_of, type_name
from headworks.historian.queries.scan import nodes

DIGITS_MAX = 38  # of a decimal
INTEGER_TYPE = re.compile(r"u?(tiny|small|big|huge)?int(eger|\d+)?|long|short|signed|oid")
_NUMBER = re.compile(r"\s*[+-]?(\d+\.?\d*|\.\d+)(e[+-]?\d{1,4})?\s*", re.ASCII | re.IGNORECASE)
_ONE_TYPE = ("nullif", "ifnull", "greatest", "least", "list_value")  # functions whose arguments share a type
_LIST_AND_ELEMENT = re.compile(r"contains|(list|array)_(contains|has|position|indexof|append)")
# Both functions use only the type of their operands, when the statement is bound.
_BESIDE = (
    "cast_to_type($1, struct_extract({exact: $2, other: $3}, "
    "if(regexp_full_match(typeof($3), '[A-Z]*INT(EGER)?|DECIMAL.*[)]|\"?NULL\"?'), 'exact', 'other')))"
)
_WIDENED = (
    "cast_to_type($1, struct_extract({exact: null::decimal(38, 18), other: $2}, "
    "if(regexp_full_match(typeof($2), '[A-Z]*INT(EGER)?|DECIMAL.*[)]'), 'exact', 'other')))"
)
_EQUALITIES = frozenset(
    f"COMPARE_{name}" for name in ("EQUAL", "NOTEQUAL", "DISTINCT_FROM", "NOT_DISTINCT_FROM", "IN", "NOT_IN")
)
_TAKES_ONLY_NUMBERS = """
    select bool_or(kind like '%INT%') and not bool_or(regexp_full_match(kind, 'VARCHAR|JSON|ANY|[A-Z]'))
    from (select coalesce(parameter_types[?], varargs) as kind from duckdb_functions() where function_name = ?)"""


def keep_numbers_exact(database: duckdb.DuckDBPyConnection, tree: Any) -> None:
    """Change a syntax tree. Raises if a fraction stands where only an integer can."""
    parts = [*nodes(tree)]  # parents first, so that an operand is copied before it grows
    if not any(map(_quoted_number, parts)):
        return
    typed = {id(node["child"]) for node in parts if node.get("class") == "CAST" and not _quoted_number(node)}
    compared = [operand for node in parts for operand in _equated_operands(node)]
    for node in parts:
        if node.get("class") == "CAST":
            _cast(database, node)
        elif node.get("type") == "LIMIT_MODIFIER":
            for count in filter(None, (node["limit"], node["offset"])):
                _require_integer(count)
        elif groups := [*_operands_of_one_type(database, node)]:
            for operands in groups:
                _match_operands(database, operands)
        elif node.get("class") == "FUNCTION":
            _function(database, node)
    if untyped := [node for node in parts if _may_be_rounded(node) and id(node) not in typed]:
        _refuse_join_by_name(parts, untyped)
        for operand in reversed(compared):
            replace(database, operand, _WIDENED, dict(operand), deepcopy(operand))


def _refuse_join_by_name(parts: Sequence[Any], fractions: Sequence[Any]) -> None:
    """USING and NATURAL compare columns without an expression that could be widened."""
    if not any(node.get("using_columns") or node.get("ref_type") == "NATURAL" for node in parts):
        return
    selected = {id(part) for node in parts for part in nodes([node.get("select_list"), node.get("values")])}
    for fraction in fractions:
        if id(fraction) in selected:
            message = f"cannot tell whether {_quoted_number(fraction)[:40]!r} is a number in a join by name"
            raise Refused(message, hint="cast it to float8, or join with ON", sqlstate="42P18")


def _equated_operands(node: Any) -> Sequence[Any]:
    """The operands of a test of equality, of which one may turn out to be a number and another one text."""
    if node.get("type") not in _EQUALITIES:
        return []
    operands = [*filter(_has_type, node.get("children") or (node["left"], node["right"]))]
    return operands if len(operands) > 1 else []


def number(database: duckdb.DuckDBPyConnection, text: str) -> Any:
    """The node of a number, with all of its digits if a decimal can have them."""
    node = dict[str, Any]()
    digits = f"{Decimal(text):f}" if _NUMBER.fullmatch(text) else ""
    if not 0 < sum(map(str.isdigit, digits)) <= DIGITS_MAX:
        replace(database, node, "$1::double", string(text))
        return node
    whole, _, fraction = digits.removeprefix("-").partition(".")
    replace(database, node, f"$1::decimal({len(whole + fraction)}, {len(fraction)})", string(digits))
    return node


def _quoted_number(node: Any) -> str:
    """DuckDB also converts a string that was cast to text, if it is compared with a number."""
    is_text = node.get("class") == "CAST" and type_name(node) in ("varchar", "text")
    text = string_of(node["child"] if is_text else node) or ""
    return text if _NUMBER.fullmatch(text) else ""


def _may_be_rounded(node: Any) -> bool:
    return bool(re.search("[.eE]", _quoted_number(node)))


def _require_integer(node: Any) -> None:
    text = _quoted_number(node)
    if text and Decimal(text) != Decimal(text).to_integral_value():
        hint = "where a fraction is allowed, cast it to float8"
        raise Refused(f"cannot read {text[:40]!r} as an integer", hint=hint, sqlstate="22P02")


def _cast(database: duckdb.DuckDBPyConnection, node: Any) -> None:
    """Without a precision, DuckDB's DECIMAL has three decimal places."""
    target, operand = node["type_expr"], node["child"]
    if type_name(node) == "list" and INTEGER_TYPE.fullmatch(target["children"][0].get("type_name", "").lower()):
        for element in elements_of(operand) or ():
            _require_integer(element)
    elif INTEGER_TYPE.fullmatch(type_name(node)):
        _require_integer(operand)
    elif type_name(node) in ("decimal", "numeric") and not target.get("children") and _quoted_number(operand):
        replace(database, node, "$1", number(database, _quoted_number(operand)))


def _operands_of_one_type(database: duckdb.DuckDBPyConnection, node: Any) -> Iterator[Sequence[Any]]:
    """The groups of operands that DuckDB casts to a common type."""
    kind, function, arguments = node.get("class"), node.get("function_name", "").lower(), arguments_of(node)
    if kind == "COMPARISON":
        yield node["left"], node["right"]
    elif kind == "BETWEEN":
        yield node["input"], node["lower"], node["upper"]
    elif kind == "CASE":
        yield *(check["then_expr"] for check in node["case_checks"]), node["else_expr"]
    elif node.get("type") in ("COMPARE_IN", "COMPARE_NOT_IN", "OPERATOR_COALESCE", "ARRAY_CONSTRUCTOR"):
        yield node["children"]
    elif node.get("type") == "EXPRESSION_LIST":
        yield from zip(*node["values"], strict=False)
    elif function in _ONE_TYPE:
        yield arguments
    elif function == "if":
        yield arguments[1:]
    elif function in ("lag", "lead"):
        yield arguments[::2]
    elif _LIST_AND_ELEMENT.fullmatch(function) and len(arguments) == 2:
        element = dict[str, Any]()
        replace(database, element, "$1[1]", arguments[0])
        yield element, arguments[1]


def _match_operands(database: duckdb.DuckDBPyConnection, operands: Sequence[Any]) -> None:
    fractions = [*filter(_may_be_rounded, operands)]
    typed = next(filter(_has_type, operands), None)
    if fractions and typed is not None:
        typed = deepcopy(typed)
        for fraction in fractions:
            text = _quoted_number(fraction)
            replace(database, fraction, _BESIDE, string(text), number(database, text), typed)


def _has_type(operand: Any) -> bool:
    return operand.get("literal", {}).get("kind") not in ("STRING", "NULL_LITERAL") and not _quoted_number(operand)


def _function(database: duckdb.DuckDBPyConnection, node: Any) -> None:
    """A function that has no overload for the exact number then fails."""
    name = node["function_name"].lower()
    for position, argument in enumerate(arguments_of(node), 1):
        if not (text := _quoted_number(argument)):
            continue
        if name == "*" and text.strip().isdecimal():  # as a string, it is ambiguous beside an interval
            replace(database, argument, "$1::bigint", string(text))
        elif _may_be_rounded(argument) and database.execute(_TAKES_ONLY_NUMBERS, [position, name]).fetchall()[0][0]:
            replace(database, argument, "$1", number(database, text))
