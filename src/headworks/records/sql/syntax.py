"""Finds the comparisons in a normalized query, and rebuilds the query with other operands. Pure.

This is not a full parser. It groups tokens into expressions by SQLite's operator precedence, and passes everything
else through. BETWEEN, IN and `CASE x WHEN` count as one comparison for each alternative.

Read next: `comparisons.py`, which chooses the operands.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Literal, NamedTuple

from headworks.records.sql.tokens import NAME, NESTING_MAX, NUMBER, words_of

Relation = Literal["order", "equality", "pattern"]
Kind = Literal["column", "path", "number", "strings", "cast", "computed"]
KEYWORDS = {
    *("select", "distinct", "all", "as", "from", "join", "on", "where", "by", "having", "limit", "values"),
    *("and", "or", "not", "is", "in", "between", "like", "glob", "regexp", "escape", "case", "when", "then", "else"),
}
_UNARY = {"-", "+", "~"}
_BINARY = {".", "collate", "||", "->", "->>", "*", "/", "//", "%", "+", "-", "&", "|", "<<", ">>"}  # tighter than `<`
_ORDER = {"<", "<=", ">", ">="}
_EQUALITY = {"=", "==", "!=", "<>", "is", "is not", "is distinct from", "is not distinct from"}
_PATTERN = {"like", "not like", "glob", "not glob", "regexp", "not regexp"}
_PASSING_FUNCTIONS = {"coalesce", "ifnull", "nullif"}  # they usually return their first argument


class Expression(NamedTuple):
    """An operand. The kind `strings` is a quoted literal, or a list of them or a subquery after IN."""

    sql: str
    kind: Kind = "computed"
    column: str = ""  # case-folded
    table: str = ""  # the column's qualifier, as written
    parts: tuple[Part, ...] = ()  # the content of its parentheses

    def __str__(self) -> str:
        return self.sql


type Part = Expression | str  # a string is a keyword or an operator, in lower case
type Adapter = Callable[[Expression, Relation, Expression], str]


def with_operands(sql: str, adapt: Adapter) -> str:
    """Replace each operand of a comparison with `adapt(operand, relation, other_operand)`."""
    return _joined(_parse(sql, adapt))


def aliases_in(sql: str) -> dict[str, Expression]:
    """The expressions that the query names with AS, by case-folded name."""
    return dict(_aliases(_parse(sql, lambda operand, *_: operand.sql)))


def _aliases(parts: Sequence[Part]) -> Iterator[tuple[str, Expression]]:
    for index, part in enumerate(parts):
        if isinstance(part, Expression):
            yield from _aliases(part.parts)
            match parts[index + 1 : index + 3]:
                case ["as", Expression(kind="column", column=name)] if name != part.column:
                    yield name, part


def _joined(parts: Sequence[Part]) -> str:
    return " ".join(map(str, parts))


def _parse(sql: str, adapt: Adapter) -> list[Part]:
    stack: list[list[Part]] = [[]]
    for token in words_of(sql):
        word = token.lower()
        is_in_case = stack[-1][:1] == ["case"]
        if word in ("(", "case"):
            stack.append(["case"] if word == "case" else [])
            if len(stack) > NESTING_MAX:
                break
        elif word == ")" and len(stack) > 1:
            content = _reduced(stack.pop(), adapt)
            stack[-1].append(_parenthesized(content))
        elif word == "end" and is_in_case and isinstance(stack[-1][-1], Expression):  # otherwise it is a column
            content = _reduced(stack.pop(), adapt)
            stack[-1].append(_case(content, adapt))
        else:
            stack[-1].append(_atom(token))
    return _reduced(stack[0], adapt) if len(stack) == 1 else [sql]


def _atom(token: str) -> Part:
    word = token.lower()
    if NUMBER.fullmatch(token):
        return Expression(token, "number")
    if token.endswith("'"):
        return Expression(token, "strings" if token.startswith("'") else "computed")
    if word in KEYWORDS or word in _BINARY or not NAME.fullmatch(token):
        return word
    name = token[1:-1].replace("``", "`") if token[0] in "`[" else token
    return Expression(token, "column", name.casefold())


def _parenthesized(content: list[Part]) -> Expression:
    sql = f"({_joined(content)})"
    match content:
        case [Expression() as only]:
            return only._replace(sql=sql, parts=(only,))
    return Expression(sql, parts=tuple(content))


def _reduced(parts: list[Part], adapt: Adapter) -> list[Part]:
    """Group the content of one pair of parentheses, from the tightest operators to the loosest."""
    parts = _with_terms(_with_calls(parts))
    parts = _with_comparisons(parts, _ORDER, adapt)
    return _with_comparisons(parts, {*_EQUALITY, *_PATTERN, "in", "not in", "between", "not between"}, adapt)


def _with_calls(parts: list[Part]) -> list[Part]:
    """Join each function with its arguments, and with its FILTER and OVER clauses."""
    result: list[Part] = []
    for part in parts:
        result.append(part)
        match result[-3:]:
            case [Expression() as call, Expression(column="filter" | "over"), Expression()] if call.sql.endswith(")"):
                result[-3:] = [Expression(_joined(result[-3:]))]
            case [*_, Expression(kind="column") as function, Expression() as group] if group.sql.startswith("("):
                result[-2:] = [_call(function, group)]
    return result


def _call(function: Expression, arguments: Expression) -> Expression:
    sql = function.sql + arguments.sql
    match arguments.parts:
        case [Expression(kind="column" | "path") as first, ",", *_] if function.column in _PASSING_FUNCTIONS:
            return first._replace(sql=sql, parts=())
    if function.column == "json_extract":
        return Expression(sql, "path")
    return Expression(sql, "cast" if function.column == "cast" else "computed")


def _with_terms(parts: list[Part]) -> list[Part]:
    """Join the operands of all operators that are tighter than comparisons."""
    result: list[Part] = []
    start = 0
    while start < len(parts):
        end = _operand_end(parts, start)
        while end and end < len(parts) and parts[end] in _BINARY and (following := _operand_end(parts, end + 1)):
            end = following
        result.append(_term(parts[start:end]) if end else parts[start])
        start = end or start + 1
    return result


def _operand_end(parts: list[Part], start: int) -> int | None:
    for index in range(start, len(parts)):
        if isinstance(parts[index], Expression):
            return index + 1
        if parts[index] not in _UNARY:
            break
    return None


def _term(parts: Sequence[Part]) -> Expression:
    sql = _joined(parts)
    match parts:
        case [Expression() as only]:
            return only
        case ["-" | "+", Expression(kind="number")]:
            return Expression(sql, "number")
        case [Expression() as table, ".", Expression(kind="column", column=name)]:
            return Expression(sql, "column", name, table.sql)
        case [*operand, "collate", _]:
            return _term(operand)._replace(sql=sql)
        case [*_, "->>", _] if all(part in (".", "->", "->>") for part in parts[1::2]):
            return Expression(sql, "path")
    return Expression(sql)


def _with_comparisons(parts: list[Part], operators: set[str], adapt: Adapter) -> list[Part]:
    result: list[Part] = []
    operands: list[tuple[int, Expression]] = []  # with their positions in the result

    def operator_after(operand: int) -> str:
        words = _joined(result[operands[operand][0] + 1 : operands[operand + 1][0]])
        return words if words in operators or words == "and" else ""

    for part in parts:
        result.append(part)
        if not isinstance(part, Expression):
            continue
        operands.append((len(result) - 1, part))
        operator = operator_after(-2) if len(operands) > 1 else ""
        if operator == "and" and len(operands) > 2 and operator_after(-3).endswith("between"):
            count = 3
            sql = _between(operands[-3][1], operator_after(-3), operands[-2][1], part, adapt)
        elif operator in operators and not operator.endswith("between"):
            count = 2
            sql = _comparison(operands[-2][1], operator, part, adapt)
        else:
            continue
        start = operands[-count][0]
        result[start:] = [Expression(sql)]
        operands[-count:] = [(start, Expression(sql))]
    return result


def _comparison(left: Expression, operator: str, right: Expression, adapt: Adapter) -> str:
    if operator in ("in", "not in"):
        return _membership(left, operator, right, adapt)
    relation: Relation = "order" if operator in _ORDER else "pattern" if operator in _PATTERN else "equality"
    return f"{adapt(left, relation, right)} {operator} {adapt(right, relation, left)}"


def _between(subject: Expression, operator: str, low: Expression, high: Expression, adapt: Adapter) -> str:
    for_low, for_high = (adapt(subject, "order", bound) for bound in (low, high))
    low_sql, high_sql = (adapt(bound, "order", subject) for bound in (low, high))
    if for_low == for_high:
        return f"{for_low} {operator} {low_sql} and {high_sql}"
    return f"({operator.removesuffix('between')}({for_low} >= {low_sql} and {for_high} <= {high_sql}))"


def _membership(subject: Expression, operator: str, group: Expression, adapt: Adapter) -> str:
    if not group.parts:  # an empty list, or a table
        return f"{subject} {operator} {group}"
    items = [part for part in group.parts if isinstance(part, Expression)]
    is_list = list(group.parts[::2]) == items and all(part == "," for part in group.parts[1::2])
    if not is_list or all(item.kind == "strings" for item in items):
        strings = Expression(_joined(group.parts), "strings", parts=group.parts)
        return f"{adapt(subject, 'equality', strings)} {operator} {group}"
    lists: dict[str, list[str]] = {}  # by the form of the subject that they need
    for item in items:
        lists.setdefault(adapt(subject, "equality", item), []).append(adapt(item, "equality", subject))
    tests = [f"{form} {operator} ({', '.join(members)})" for form, members in lists.items()]
    return tests[0] if len(tests) == 1 else f"({(' or ' if operator == 'in' else ' and ').join(tests)})"


def _case(parts: list[Part], adapt: Adapter) -> Expression:
    """`CASE x WHEN y` becomes `CASE WHEN x = y` if the branches need different forms of x."""
    subject = parts[1]
    choices = {
        index: part
        for index, part in enumerate(parts[:-1])
        if isinstance(part, Expression) and (parts[index - 1], parts[index + 1]) == ("when", "then")
    }
    if isinstance(subject, Expression) and parts[2:3] == ["when"] and len(choices) == parts.count("when"):
        forms = {index: adapt(subject, "equality", choice) for index, choice in choices.items()}
        is_uniform = len(set(forms.values())) == 1
        parts[1] = forms[min(forms)] if is_uniform else ""
        for index, choice in choices.items():
            adapted = adapt(choice, "equality", subject)
            parts[index] = adapted if is_uniform else f"{forms[index]} = ({adapted})"
    return Expression(f"{_joined(parts)} end")
