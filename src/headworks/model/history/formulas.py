"""The arithmetic of a report's `formula`. Pure.

It is not SQL, so that `hw validate` can check it, and so that an empty input always gives an empty result: in SQL,
`greatest(main - sub, 0)` is 0 while the main meter is dead.
"""

import operator
import re
from collections.abc import Callable, Iterator, Mapping
from typing import Literal, NamedTuple

NESTING_MAX, TOKENS_MAX = 20, 200
_OPERATORS: dict[str, Callable[..., float]] = {
    "+": operator.add,
    "-": operator.sub,
    "*": operator.mul,
    "/": operator.truediv,
}
_FUNCTIONS: dict[str, Callable[..., float]] = {"abs": abs, "least": min, "greatest": max}
_NUMBER = re.compile(r"(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][-+]?[0-9]{1,2})?")
_NAME = re.compile(r'[^\W\d]\w*|"[^"]+"')
_TOKEN = re.compile(rf"{_NUMBER.pattern}|{_NAME.pattern}|\S")
Nature = Literal["constant", "amount", "level", "peak", "unclear"]  # amounts add up; a mean or a ratio is a level


class Operation(NamedTuple):
    """An operator or a function. An operand is a number, the name of a measure, or another operation."""

    symbol: str
    operands: tuple[Formula, ...]


Formula = float | str | Operation


def parse_formula(text: str) -> Formula:
    """Raises ValueError."""
    if len(tokens := _TOKEN.findall(text)) > TOKENS_MAX:
        raise ValueError(f"it has more than {TOKENS_MAX} parts")
    parser = _Parser(tokens)
    formula = parser.sum(0)
    parser.expect("")
    return formula


class _Parser:
    def __init__(self, tokens: list[str]) -> None:
        self._rest = ["", *reversed(tokens)]

    def sum(self, depth: int) -> Formula:
        formula = self._product(depth)
        while self._rest[-1] in ("+", "-"):
            formula = Operation(self._rest.pop(), (formula, self._product(depth)))
        return formula

    def expect(self, token: str) -> None:
        if (actual := self._rest.pop()) != token:
            raise _unexpected(actual)

    def _product(self, depth: int) -> Formula:
        formula = self._factor(depth)
        while self._rest[-1] in ("*", "/"):
            formula = Operation(self._rest.pop(), (formula, self._factor(depth)))
        return formula

    def _factor(self, depth: int) -> Formula:
        if depth > NESTING_MAX:
            raise ValueError(f"it is nested more than {NESTING_MAX} levels deep")
        token = self._rest.pop()
        if token == "-":
            return Operation("*", (-1.0, self._factor(depth + 1)))
        if token == "(":
            formula = self.sum(depth + 1)
            self.expect(")")
            return formula
        if _NUMBER.fullmatch(token):
            return float(token)
        if not _NAME.fullmatch(token):
            raise _unexpected(token)
        return self._call(token, depth + 1) if self._rest[-1] == "(" else token.strip('"')

    def _call(self, function: str, depth: int) -> Formula:
        if function not in _FUNCTIONS:
            raise ValueError(f"unknown function `{function}`")
        self.expect("(")
        operands = [self.sum(depth)]
        while self._rest[-1] == ",":
            self._rest.pop()
            operands.append(self.sum(depth))
        self.expect(")")
        if (len(operands) == 1) != (function == "abs"):
            raise ValueError(f"`{function}` takes {'one value' if function == 'abs' else 'two or more values'}")
        return Operation(function, tuple(operands))


def _unexpected(token: str) -> ValueError:
    return ValueError(f"unexpected `{token}`" if token else "it is incomplete")


def inputs_of(formula: Formula) -> Iterator[str]:
    """The measures that a formula names, possibly several times."""
    if isinstance(formula, str):
        yield formula
    elif isinstance(formula, Operation):
        for operand in formula.operands:
            yield from inputs_of(operand)


def evaluate(formula: Formula, values: Mapping[str, float]) -> float:
    """Raises ZeroDivisionError."""
    if isinstance(formula, Operation):
        function = _OPERATORS.get(formula.symbol) or _FUNCTIONS[formula.symbol]
        return function(*(evaluate(operand, values) for operand in formula.operands))
    return values[formula] if isinstance(formula, str) else formula


def nature_of(formula: Formula, natures: Mapping[str, Nature]) -> Nature:
    """Unless it is `unclear` or a `peak`, the total of a formula is the formula of its inputs' totals.

    `main - sub` is an amount, and `kwh / tonnes` a level. `kwh * 0.3 + 25` is unclear: twelve monthly bills have
    twelve standing charges, but the formula of the year's kWh has one.
    """
    if not isinstance(formula, Operation):
        return natures[formula] if isinstance(formula, str) else "constant"
    symbol, operands = formula.symbol, [nature_of(operand, natures) for operand in formula.operands]
    variables = [nature for nature in operands if nature != "constant"]
    if not variables:
        return "constant"
    if "unclear" in variables:
        return "unclear"
    if symbol == "/" and operands[1] != "constant":
        return "level"
    if symbol in ("*", "/") and len(variables) == 1:
        return variables[0]
    if set(variables) == {"level"}:
        return "level"
    return "amount" if symbol in ("+", "-") and set(operands) == {"amount"} else "unclear"


def has_fixed_amount(formula: Formula, natures: Mapping[str, Nature]) -> bool:
    """Whether a number counts once per row, as in `kwh + 25` or `greatest(kwh, 100)`, but not `kwh * (spot + 1)`."""
    if not isinstance(formula, Operation):
        return False
    operands = [(operand, nature_of(operand, natures)) for operand in formula.operands]
    has_number = any(nature == "constant" and operand != 0 for operand, nature in operands)
    has_amount = any(nature in ("amount", "unclear") for _, nature in operands)
    if formula.symbol not in ("*", "/") and has_number and has_amount:
        return True
    return any(has_fixed_amount(operand, natures) for operand in formula.operands)
