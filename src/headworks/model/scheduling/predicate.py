"""The expression language of `where:` in data triggers. Pure.

    value.temperature > 80 and headers.site == "north"
    key in ["pump-1", "pump-2"] or not value.ok

    either   = both { "or" both }
    both     = single { "and" single }
    single   = "not" single | "(" either ")" | term [ ("==" "!=" "<" "<=" ">" ">=" "in" "contains") term ]
    term     = number | quoted string | true | false | null | "[" term, … "]" | name { "." name }

A name begins with `key`, `value` (parsed as JSON), `headers`, `partition`, `offset` or `time` (Unix time). Missing
fields are null. Values of different types are unequal and unordered, so a type mismatch never raises an error. A term
on its own is true unless it is null, false, 0 or empty.

config/schema/data_triggers.py validates expressions, and system/scheduling/topic_records.py evaluates them.
"""

import re
from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import Any

from headworks.foundation.regexes import regex

NAMES = ("key", "value", "headers", "partition", "offset", "time")
LENGTH_MAX = 2000
DEPTH_MAX = 50

Facts = Mapping[str, Any]
Test = Callable[[Facts], Any]

_TOKEN = regex(
    r"""\s*(?:(?P<number>-?\d+(?:\.\d+)?(?:[eE][+-]?\d+)?)(?![\w.])
    |(?P<text>"[^"]*"|'[^']*')
    |(?P<sign>==|!=|<=|>=|<|>|\(|\)|\[|\]|,)
    |(?P<name>[A-Za-z_][\w-]*(?:\.[\w-]+)*))""",
    re.VERBOSE | re.ASCII,
)
_CONSTANTS = {"true": True, "false": False, "null": None}
_KEYWORDS = ("and", "or", "not", "in", "contains")
_EQUIVALENTS = {"=": "==", "&": "and", "|": "or", "!": "not"}


@lru_cache(maxsize=1000)
def parse(text: str) -> Test:
    """Compile an expression into a function of a record's fields. Raises ValueError with a message for the user."""
    if len(text) > LENGTH_MAX:
        raise ValueError(f"the expression is longer than {LENGTH_MAX} characters")
    parser = _Parser(_tokens(text))
    test = parser.either(0)
    if parser.left:
        raise ValueError(f"unexpected `{parser.left[0][1]}` after the end of the expression")
    return test


def _tokens(text: str) -> list[tuple[str, str]]:
    tokens, position = [], 0
    text = text.rstrip()
    while position < len(text):
        match = _TOKEN.match(text, position)
        if match is None:
            raise ValueError(_syntax_error(text[position:].strip()))
        kind, token = str(match.lastgroup), match[str(match.lastgroup)]
        tokens.append(("sign" if token in _KEYWORDS else kind, token))
        position = match.end()
    return tokens


def _syntax_error(rest: str) -> str:
    equivalent = next((f"; use `{own}`" for foreign, own in _EQUIVALENTS.items() if rest.startswith(foreign)), "")
    return f"syntax error at `{rest[:20]}`{equivalent}"


class _Parser:
    """A recursive descent parser that consumes the tokens in `left`."""

    def __init__(self, tokens: list[tuple[str, str]]) -> None:
        self.left = tokens

    def either(self, depth: int) -> Test:
        if depth > DEPTH_MAX:
            raise ValueError("brackets are nested too deeply")
        tests = [self._conjunction(depth)]
        while self._take("or"):
            tests.append(self._conjunction(depth))
        return tests[0] if len(tests) == 1 else lambda facts: any(test(facts) for test in tests)

    def _conjunction(self, depth: int) -> Test:
        tests = [self._factor(depth)]
        while self._take("and"):
            tests.append(self._factor(depth))
        return tests[0] if len(tests) == 1 else lambda facts: all(test(facts) for test in tests)

    def _factor(self, depth: int) -> Test:
        if self._take("not"):
            if depth > DEPTH_MAX:
                raise ValueError("too many consecutive `not` operators")
            inner = self._factor(depth + 1)
            return lambda facts: not inner(facts)
        if self._take("("):
            inner = self.either(depth + 1)
            self._expect(")")
            return inner
        left = self._term(depth)
        if not self.left or self.left[0][1] not in _COMPARE or self.left[0][0] != "sign":
            return left
        compare = _COMPARE[self.left.pop(0)[1]]
        right = self._term(depth)
        return lambda facts: compare(left(facts), right(facts))

    def _term(self, depth: int) -> Test:
        if not self.left:
            raise ValueError("unexpected end of expression")
        kind, token = self.left.pop(0)
        if kind == "number":
            number = float(token) if set(token) & set(".eE") else int(token)
            return lambda facts: number
        if kind == "text":
            text = token[1:-1]
            return lambda facts: text
        if token == "[" and depth <= DEPTH_MAX:
            return self._list(depth)
        if kind != "name":
            raise ValueError(f"expected a value, found `{token}`")
        if token in _CONSTANTS:
            constant = _CONSTANTS[token]
            return lambda facts: constant
        return _path(token)

    def _list(self, depth: int) -> Test:
        items: list[Test] = []
        while not self._take("]"):
            if items:
                self._expect(",")
            items.append(self._term(depth + 1))
        return lambda facts: [item(facts) for item in items]

    def _take(self, token: str) -> bool:
        if self.left and self.left[0] == ("sign", token):
            del self.left[0]
            return True
        return False

    def _expect(self, token: str) -> None:
        if not self._take(token):
            raise ValueError(f"expected `{token}`" + (f" before `{self.left[0][1]}`" if self.left else ""))


def _path(token: str) -> Test:
    first, *steps = token.split(".")
    if first not in NAMES:
        choices = f"`value.{token}` or one of {', '.join(NAMES)}"
        raise ValueError(f"unknown record field `{first}`; use {choices}, or quote it if it is a string")

    def read(facts: Facts) -> Any:
        value = facts.get(first)
        for step in steps:
            if isinstance(value, Mapping):
                value = value.get(step)
            elif isinstance(value, list) and step.isdigit() and int(step) < len(value):
                value = value[int(step)]
            else:
                return None
        return value

    return read


def _kind(value: Any) -> str:
    if isinstance(value, int | float) and not isinstance(value, bool):
        return "number"
    return type(value).__name__


def _equal(left: Any, right: Any) -> bool:
    return _kind(left) == _kind(right) and bool(left == right)


def _ordered(compare: Callable[[Any, Any], bool]) -> Callable[[Any, Any], bool]:
    return lambda left, right: _kind(left) in ("number", "str") and _kind(left) == _kind(right) and compare(left, right)


def _is_in(left: Any, right: Any) -> bool:
    if isinstance(right, str):
        return isinstance(left, str) and left in right
    if isinstance(right, Mapping):
        return isinstance(left, str) and left in right
    return isinstance(right, list) and any(_equal(left, item) for item in right)


_COMPARE: dict[str, Callable[[Any, Any], bool]] = {
    "==": _equal,
    "!=": lambda left, right: not _equal(left, right),
    "<": _ordered(lambda left, right: left < right),
    "<=": _ordered(lambda left, right: left <= right),
    ">": _ordered(lambda left, right: left > right),
    ">=": _ordered(lambda left, right: left >= right),
    "in": _is_in,
    "contains": lambda left, right: _is_in(right, left),
}
