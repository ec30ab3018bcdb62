"""Makes aggregates correct for numbers that arrive as strings, and for placeholders.

SQLite ranks "9.5" above "1200", and counts "nan" as 0. So each operand of an aggregate passes through a function:

    avg(probe ->> 'celsius' * 1.8)   →   avg(headworks_reading(0, probe ->> 'celsius') * 1.8)

So does a nested field in other arithmetic, or in a comparison with a number. `rows.py` converts top-level fields.
"""

import re
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from itertools import groupby
from typing import Any

from headworks.model.records.field_types import TEXT, FieldTypes
from headworks.model.signals.device_values import NUMERIC, compared_number, example, is_placeholder, number_or_text
from headworks.records.sql.functions import NUMERIC_AGGREGATES, TIME_WEIGHTED_AVG
from headworks.records.sql.tokens import NESTING_MAX, NUMBER, scan

_UNQUOTED = re.compile(r"[\w$.\x80-\U0010ffff]+")
_INSERTED = re.compile(r"headworks_reading\(\d+, |/\*\*/\)")
_COLUMNS = re.compile(r"(\w+)|(?:coalesce|ifnull)\(([\w, ]+)\)")
_ARITHMETIC = {"+", "-", "*", "/", "//", "%"}
_LOOSER = {
    *("case", "and", "or", "not", "is", "in", "like", "glob", "between"),
    *("<", "<=", ">", ">=", "=", "==", "!=", "<>", "&", "|", "||", "<<", ">>", "~"),
}
_NUMBER_TYPES = {"real", "double", "float", "int", "integer", "bigint", "numeric", "decimal"}
_NUMBER_BEFORE = re.compile(r"(?:^| )(?:[-+*/%]|//|[\d.]\S* [<>=!][>=]?)$")
_NUMBER_AFTER = re.compile(r"(?:[-+*/%]|//)(?: |$)|(?:[<>=!][>=]?|between (?:- )?[\d.]\S* and) (?:- )?[\d.]")


@dataclass
class _Node:
    """A token, several that belong together, or a pair of parentheses with its `children`."""

    word: str
    start: int
    end: int
    children: list[_Node]


@dataclass
class _Operand:
    """`role`: `extreme` for the whole argument of min or max, `cast` in a cast to a number, `nested` outside
    aggregates, and otherwise `number`.
    """

    text: str
    role: str
    is_text: bool = False  # in this run, it has had a string that is neither a number nor a placeholder
    has_numbers: bool = False
    was_converted: bool = False
    warning: str = ""


class Aggregates:
    """`sql` is the rewritten form of a normalized query."""

    def __init__(self, sql: str) -> None:
        self.operands, insertions = list[_Operand](), list[tuple[int, int, str]]()
        tree = _parse(sql)
        operands = list(_aggregated(tree))
        covered = [range(nodes[0].start, nodes[-1].end) for nodes, _ in operands]
        if not re.search(r"\b(typeof|json_type)\b", sql, re.IGNORECASE):
            operands += [(path, "nested") for path in _nested(tree) if not any(path[0].start in at for at in covered)]
        for nodes, role in operands:
            start, end = nodes[0].start, nodes[-1].end
            insertions += [(start, 1, f"headworks_reading({len(self.operands)}, "), (end, 0, "/**/)")]
            self.operands.append(_Operand(sql[start:end].replace("`", ""), role))
        for position, _, text in sorted(insertions, reverse=True):
            sql = sql[:position] + text + sql[position:]
        self.sql = sql

    def without_conversions(self, statement: str, numeric_columns: Collection[str]) -> str:
        """Drop the calls from a statement if each operand only selects among these case-folded columns."""
        for operand in self.operands:
            match = _COLUMNS.fullmatch(operand.text.casefold())
            if not match or any(name.strip() not in numeric_columns for name in (match[1] or match[2]).split(",")):
                return statement
        if len(_INSERTED.findall(statement)) != 2 * len(self.operands):  # a literal looks like a call
            return statement
        return _INSERTED.sub(lambda match: ")" if match[0].endswith(")") else "(", statement)

    def register(self, create_function: Callable[..., None]) -> None:
        """Define the function that `sql` calls, with the method of an SQLite connection."""
        create_function("headworks_reading", 2, self._reading, deterministic=True)

    def run[T](self, query: Callable[[], T], warn: Callable[[str], None], types: FieldTypes) -> T:
        """Run the query, and again if an operand turns out to be text. `types`: of the input columns."""
        texts = {name.casefold() for name, declared in types.items() if declared == TEXT}
        for operand in self.operands:
            operand.is_text = operand.role == "extreme" and operand.text.casefold() in texts
            operand.has_numbers = operand.was_converted = False
        result = query()
        if any(operand.is_text and operand.was_converted for operand in self.operands):
            result = query()
        for operand in self.operands:
            if operand.is_text and operand.has_numbers:
                warn(f"min or max compares `{operand.text}` as text, although it has numbers; declare it in `fields`")
            elif operand.warning and not operand.is_text:
                warn(operand.warning)
        return result

    def _reading(self, index: int, value: Any) -> Any:
        operand = self.operands[index]
        if type(value) is not str:
            operand.has_numbers = operand.has_numbers or value is not None
            return value
        number = compared_number(value) if operand.role == "nested" else number_or_text(value)
        if operand.role == "nested" and number is value:
            outcome = "count as null" if is_placeholder(value) else "are not compared or computed as numbers"
            operand.warning = (
                operand.warning or f"`{operand.text}` has strings such as {example(value)}, which {outcome}"
            )
            return None if is_placeholder(value) else value
        if operand.role == "extreme":
            operand.has_numbers |= number is not value
            operand.is_text |= number is value and not is_placeholder(value) and value != ""
            if operand.is_text:
                return value
            operand.was_converted = True
        elif operand.role != "nested" and (NUMERIC.match if operand.role == "cast" else NUMERIC.fullmatch)(value):
            return value
        if number is not value:
            return number if type(number) is int else float(number)
        warning = f"`{operand.text}` has non-numeric strings such as {example(value)}, which aggregates skip"
        operand.warning = operand.warning or warning
        return None


def original_name(column: str) -> str:
    """SQLite names a result column without an alias after its expression."""
    return _INSERTED.sub("", column)


def _parse(sql: str) -> list[_Node]:
    stack = [_Node("", 0, 0, [])]
    for token in scan(sql):
        siblings = stack[-1].children
        node = _Node(token[0].lower(), token.start(), token.end(), [])
        if node.word == ")" and len(stack) > 1:
            stack.pop().end = node.end
        elif siblings and _continues(siblings[-1], node):
            siblings[-1].word += node.word
            siblings[-1].end = node.end
        else:
            siblings.append(node)
        if node.word == "(":
            stack.append(node)
            if len(stack) > NESTING_MAX:
                return []
    return stack[0].children


def _continues(before: _Node, node: _Node) -> bool:
    """A qualified name such as `records.probe` is one node, and so is an arrow with the sign of its index."""
    if before.word in ("->", "->>"):
        return node.word == "-"
    if node.word == "." or (before.word.endswith(".") and not NUMBER.fullmatch(before.word)):
        return True
    return before.end == node.start and all(_UNQUOTED.fullmatch(part.word) for part in (before, node))


def _aggregated(nodes: list[_Node]) -> Iterator[tuple[list[_Node], str]]:
    """The operands of all aggregates, each with its role."""
    for before, node in zip(["", *(node.word for node in nodes)], nodes, strict=False):
        argument = (
            node.children[1:] if node.children and node.children[0].word in ("distinct", "all") else node.children
        )
        if before == "percentile":
            argument = argument[: [*(child.word for child in argument), ","].index(",")]
        if before == TIME_WEIGHTED_AVG:
            for is_comma, part in groupby(argument, lambda child: child.word == ","):
                yield from () if is_comma else _operands(list(part), "number")
        is_single = argument and not {",", "order"} & {child.word for child in argument}
        if before in ("sum", "avg", "total", "min", "max", *NUMERIC_AGGREGATES) and is_single:
            yield from _operands(argument, "extreme" if before in ("min", "max") else "number")
        yield from _aggregated(node.children)


def _nested(nodes: list[_Node]) -> Iterator[list[_Node]]:
    """The `->>` paths and `json_extract` calls next to an arithmetic operator, or to a comparison with a number."""
    words, index = ["", "", *(node.word for node in nodes), "", "", ""], 0
    while index < len(nodes):
        at, length = index + 2, 1
        while words[at + length].startswith("->") and words[at + length + 1]:
            length += 2
        is_call = words[at : at + 2] == ["json_extract", "("]
        is_path = length > 1 and words[at + length - 2].startswith("->>") and words[at] != "("
        length = 2 if is_call else length
        before, after = " ".join(words[max(0, at - 3) : at]), " ".join(words[at + length : at + length + 6])
        is_whole = not words[at + length].startswith(("->", "|")) and words[at - 1] not in ("|", "||", ".")
        if (is_call or is_path) and is_whole and (_NUMBER_BEFORE.search(before) or _NUMBER_AFTER.match(after)):
            yield nodes[index : index + length]
        else:
            yield from (path for node in nodes[index : index + length] for path in _nested(node.children))
        index += length


def _operands(nodes: list[_Node], role: str) -> Iterator[tuple[list[_Node], str]]:
    words = [node.word for node in nodes]
    inner = [node.word for node in nodes[-1].children] if nodes else []
    if not nodes or (len(nodes) == 1 and (NUMERIC.fullmatch(words[0]) or words[0] == "time")):
        return
    if _ARITHMETIC.intersection(words) and not _LOOSER.intersection(words):
        for is_operator, part in groupby(nodes, lambda node: node.word in _ARITHMETIC):
            yield from () if is_operator else _operands(list(part), "number")
    elif words == ["("] and not {"select", "values", "with"}.intersection(inner):
        yield from _operands(nodes[0].children, role)
    elif words == ["cast", "("] and "as" in inner:
        if _NUMBER_TYPES.intersection(inner[inner.index("as") :]):
            yield from _operands(nodes[1].children[: inner.index("as")], "cast")
    elif words in (["abs", "("], ["round", "("]):
        yield from _operands(nodes[1].children[: [*inner, ","].index(",")], "number")
    else:
        yield nodes, role
