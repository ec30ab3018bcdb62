"""Static analysis of a SELECT: how it uses its input columns, and the types of its result columns. Pure.

SQLite reports no types for expressions, and has neither booleans nor decimals. This module recognizes the common forms
of expression in a query that SQLite has accepted. Any other form is `UNKNOWN`, and its values are written as they are.

Read next: `results.py`.
"""

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from decimal import Decimal
from functools import lru_cache
from itertools import pairwise
from typing import Any, NamedTuple

from headworks.model.records.field_types import BOOLEAN, FLOAT64, FRACTIONAL, INT64, TEXT, FieldType, decimal_type, fits
from headworks.records.sql.functions import NUMERIC_AGGREGATES
from headworks.records.sql.timestamps import TimeOperand, miscompares_datetime, time_operands
from headworks.records.sql.tokens import words_of

SUM_PRECISION = 38
type Node = str | tuple[Node, ...]  # a token, or the content of parentheses or of CASE … END
_NUMBER = re.compile(r"(?:\d+\.?\d*|\.\d+)(?:e[-+]?\d{1,4})?", re.ASCII)
_LITERAL_PREFIX = re.compile(rf"{_NUMBER.pattern}|x(?=')", re.ASCII)
_ARITHMETIC = {"+", "-", "*", "/", "//", "%"}
_COMPARISONS = {"=", "==", "!=", "<>", "<", "<=", ">", ">=", "between", "in"}
_PREDICATES = {*_COMPARISONS, "and", "or", "not", "is", "like", "glob", "regexp", "exists", "isnull", "notnull"}
_OPERATORS = {*_ARITHMETIC, *_PREDICATES, "||", "->", "->>", "&", "|", "<<", ">>", "~", ".", "collate", "over"}
_COMPOUNDS = {"union", "intersect", "except"}
_CLAUSES = {"from", "where", "group", "order", "limit"}
_CASTS = {"boolean": BOOLEAN, "bool": BOOLEAN, "text": TEXT, "varchar": TEXT}
_CASTS |= dict.fromkeys(("int", "integer", "bigint"), INT64) | dict.fromkeys(("real", "double", "float"), FLOAT64)
_RETURN_TYPES = {"count": INT64, "avg": FLOAT64, "total": FLOAT64, "round": FLOAT64}
_RETURN_TYPES |= dict.fromkeys(NUMERIC_AGGREGATES, FLOAT64)
_RETURNED_ARGUMENTS = {  # functions that return one of these arguments unchanged
    **dict.fromkeys(("coalesce", "ifnull", "min", "max"), slice(None)),
    **dict.fromkeys(("nullif", "first_value", "last_value", "nth_value", "lag", "lead"), slice(None, None, 2)),
    **dict.fromkeys(("first", "last"), slice(1)),
    "iif": slice(1, None),
}


class Origin(NamedTuple):
    """Static knowledge about the values of an expression."""

    type: FieldType | None = None
    sources: tuple[str, ...] = ()  # input columns whose value it may return unchanged
    is_json: bool = False  # it returns serialized JSON
    literals: tuple[Any, ...] = ()  # the value of a constant


UNKNOWN = Origin()
Scope = Mapping[str, Origin]  # by column name, case-folded


class ColumnUsage(NamedTuple):
    """How a query uses its input. All names are case-folded."""

    names: set[str]  # every token that may be a column
    has_star: bool
    is_filter: bool  # it has the form `select * from records where …`
    divides: bool
    miscompares_datetime: bool
    compared_with_times: dict[str, set[TimeOperand]]
    in_arithmetic: set[str]
    compared: set[str]
    compared_with_number: set[str]
    compared_with_string: set[str]


def _tokens(sql: str) -> list[str]:
    """The case-folded words, in which `0x10`, `1_000` and `x'10'` are split after their prefix.

    So `a = 0x10` compares `a` with a number, but `0x10 = a` does not. The results of released stages depend on that.
    """
    tokens = list[str]()
    for word in words_of(sql.casefold()):
        prefix = _LITERAL_PREFIX.match(word)
        tokens += [prefix[0], *words_of(word[prefix.end() :])] if prefix else [word]
    return tokens


def _name(node: Node) -> str | None:
    """The identifier that a node spells, if any."""
    if not isinstance(node, str) or not node:
        return None
    if node[0] in "`[":
        return node[1:-1].replace("``", "`")
    return node if node[0].isalpha() or node[0] == "_" or not node[0].isascii() else None


def computes(sql: str, column: str) -> bool:
    """Whether a normalized query returns something else under the name of an input column."""
    unchanged = Origin(sources=(column,))
    return result_origins(sql, {column: unchanged}).get(column, unchanged) != unchanged


def usage_of(sql: str) -> ColumnUsage:
    """Analyze a normalized query."""
    tokens = _tokens(sql)
    stars = sum(
        token == "*" and before in ("select", "distinct", "all", ",", ".") for before, token in pairwise(tokens)
    )
    is_filter = " ".join(tokens[:5]) in ("select * from records", "select * from records where")
    is_filter &= stars == 1 and not {*_COMPOUNDS, "order", "group"} & {*tokens}
    has_star = stars > 0 or "natural" in tokens
    divides = "/" in tokens or "//" in tokens
    usage = ColumnUsage(
        set(), has_star, is_filter, divides, miscompares_datetime(tokens), {}, *(set[str]() for _ in range(4))
    )
    tokens = _unqualified(tokens)
    padded = ["", "", *tokens, "", "", ""]
    for index, token in enumerate(tokens):
        left, before, _, after, right, beyond = padded[index : index + 6]
        if (name := _name(token)) is None or before == "as":
            continue
        usage.names.add(name)
        if {before, after} & {"->", "->>", "||"} or after == "(":
            continue
        if {before, after} & _ARITHMETIC or (left in ("sum", "avg", "total", "round", "abs") and before == "("):
            usage.in_arithmetic.add(name)
        elif {before, after} & _COMPARISONS:
            operand = left if before in _COMPARISONS else beyond if right in ("(", "-") else right
            usage.compared.add(name)
            if _NUMBER.fullmatch(operand):
                usage.compared_with_number.add(name)
            if operand.startswith("'"):
                usage.compared_with_string.add(name)
        if operands := time_operands(tokens, index, index + 1):
            usage.compared_with_times.setdefault(name, set()).update(operands)
    return usage


def compared_columns(sql: str, *, by_order: bool) -> dict[str, set[str]]:
    """For each column, the columns that it is directly compared with: by order, or else for equality."""
    tokens = _tokens(sql)
    tokens = ["", *(token for token, after in pairwise([*tokens, ""]) if "." not in (token, after)), "", ""]
    operators = ("<", "<=", ">", ">=", "between") if by_order else ("=", "==")
    partners = dict[str, set[str]]()
    for index in range(len(tokens) - 4):
        before, left, operator, right, after = tokens[index : index + 5]
        if (left, operator) == ("using", "(") and not by_order:
            left, operator = right, "="
        is_direct = operator in operators and after != "(" and not {before, after} & {"->", "->>", "||"}
        if is_direct and (first := _name(left)) and (second := _name(right)):
            partners.setdefault(first, set()).add(second)
            partners.setdefault(second, set()).add(first)
    return partners


def _unqualified(tokens: list[str]) -> list[str]:
    """Drop each `records.` before a column, which would separate it from its operator."""
    dots = {index for index, pair in enumerate(pairwise(tokens), 1) if pair == ("records", ".")}
    return [token for index, token in enumerate(tokens) if index not in dots and index + 1 not in dots]


def result_origins(sql: str, inputs: Scope) -> Scope:
    """The origin of each named result column of a normalized query."""
    return _query(_parse(sql), inputs)


@lru_cache(maxsize=32)
def _parse(sql: str) -> tuple[Node, ...]:
    stack: list[list[Node]] = [[]]
    for token in _tokens(sql):
        if token in ("(", "case"):
            stack.append([] if token == "(" else [token])
        elif len(stack) > 1 and (token == ")" or (token == "end" and _is_complete_case(stack[-1]))):
            group = tuple(stack.pop())
            stack[-1].append(group)
        else:
            stack[-1].append(token)
    return tuple(stack[0])


def _is_complete_case(nodes: list[Node]) -> bool:
    """Where an operand is expected, `end` is the name of a column."""
    return nodes[:1] == ["case"] and nodes[-1] not in {*_OPERATORS, "case", "when", "then", "else"}


def _split(nodes: Sequence[Node], separators: Collection[str]) -> list[list[Node]]:
    parts: list[list[Node]] = [[]]
    for before, node in pairwise(["", *nodes]):
        if node in separators and (before, node) != ("distinct", "from"):
            parts.append([])
        else:
            parts[-1].append(node)
    return parts


def _query(nodes: Sequence[Node], outer: Scope) -> Scope:
    """Subqueries and common table expressions shadow the columns of the same name."""
    scope = dict(outer)
    for index, node in enumerate(nodes):
        if isinstance(node, tuple) and index > 1 and nodes[index - 1] in ("from", "join", "as", "materialized"):
            scope |= _query(node, scope)
            if nodes[index - 1] == "as" and isinstance(column_list := nodes[index - 2], tuple):
                scope |= {name: UNKNOWN for name in map(_name, column_list) if name}
    arms = [list(_select_list(arm, scope)) for arm in _split(nodes, _COMPOUNDS)]
    if len({len(arm) for arm in arms}) > 1:
        return {name: UNKNOWN for name, _ in arms[0]}
    columns = dict[str, Origin]()
    for items in zip(*arms, strict=True):
        name, origin = items[0][0], _either([origin for _, origin in items])
        if name not in columns or origin != scope.get(name):  # an expression replaces the column that `*` selects
            columns[name] = origin
    return columns


def _select_list(nodes: list[Node], scope: Scope) -> Iterator[tuple[str, Origin]]:
    if "select" not in nodes:
        return
    nodes = _split(nodes[nodes.index("select") + 1 :], _CLAUSES)[0]
    for item in _split(nodes[1:] if nodes[:1] in (["distinct"], ["all"]) else nodes, {","}):
        match item:
            case [*_, "*"]:
                yield from scope.items()
            case [*expression, "as", str(alias)]:
                yield _name(alias) or alias.strip("'"), _expression(expression, scope)
            case [str(column)] | [_, ".", str(column)]:
                yield _name(column) or "", _expression(item, scope)
            case [*_, before, alias] if (name := _name(alias)) and before not in _OPERATORS:
                yield name, _expression(item[:-1], scope)
            case _:
                yield "", _expression(item, scope)


def _expression(nodes: Sequence[Node], scope: Scope) -> Origin:
    match nodes:
        case ["select" | "with" | "values", *_]:
            return UNKNOWN
        case ["case", *_]:
            branches = [_split(part, {"when"})[0] for part in _split(nodes, {"then", "else"})[1:]]
            return _either([_expression(branch, scope) for branch in branches])
        case [tuple(group)]:
            return _expression(group, scope)
        case [str(token)] | [_, ".", str(token)]:
            return _operand(token, scope)
    operators = [node for node in nodes if node in _OPERATORS and node not in (".", "over")]
    if _PREDICATES.intersection(operators):
        return Origin(BOOLEAN)
    if operators and _ARITHMETIC.issuperset(operators):
        types = [_expression(operand, scope).type for operand in _split(nodes, _ARITHMETIC)]
        return (
            Origin(FLOAT64)
            if any(operand_type and operand_type.kind in FRACTIONAL for operand_type in types)
            else UNKNOWN
        )
    if not operators and len(nodes) > 1 and isinstance(nodes[0], str):
        return _call(nodes[0], nodes[1], scope)
    return Origin(is_json={*operators} == {"->"})


def _operand(token: str, scope: Scope) -> Origin:
    if token in ("true", "false"):
        return scope.get(token, Origin(BOOLEAN))
    if token == "null":
        return Origin(literals=(None,))
    if (name := _name(token)) is not None:
        return scope.get(name, UNKNOWN)
    return Origin(literals=(Decimal(token) if _NUMBER.fullmatch(token) else token[1:-1],))


def _call(function: str, nodes: Sequence[Node], scope: Scope) -> Origin:
    if function == "cast":
        operand, *_, type_name = [*_split(nodes, {"as"})] if "as" in nodes else ([], [])
        match type_name:
            case ["decimal" | "numeric", (str(precision), ",", str(scale))] if (precision + scale).isdecimal():
                return Origin(decimal_type(int(precision), int(scale)), _expression(operand, scope).sources)
            case [str(name), *_]:
                return Origin(_CASTS.get(name))
    arguments = [_expression(argument, scope) for argument in _split(nodes, {","})]
    if function in _RETURNED_ARGUMENTS:
        return _either(arguments[_RETURNED_ARGUMENTS[function]])
    if function in ("sum", "abs") and (argument_type := arguments[0].type) and argument_type.kind in FRACTIONAL:
        return Origin(
            decimal_type(max(SUM_PRECISION, argument_type.precision), argument_type.scale)
            if argument_type.precision
            else FLOAT64
        )
    return Origin(_RETURN_TYPES.get(function), is_json=function == "json")


def _either(choices: Sequence[Origin]) -> Origin:
    """The origin of a value that is one of these. It has a type only if they agree."""
    literals = tuple(literal for choice in choices for literal in choice.literals)
    variables = [choice for choice in choices if not choice.literals]
    if not variables:
        return Origin(literals=literals)
    shared = variables[0].type if len({choice.type for choice in variables}) == 1 else None
    if shared and not all(fits(literal, shared) for literal in literals):
        shared = None
    sources = tuple(dict.fromkeys(source for choice in variables for source in choice.sources))
    return Origin(shared, sources, all(choice.is_json for choice in variables))
