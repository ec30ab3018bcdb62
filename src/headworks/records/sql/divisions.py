"""Gives `/` and `//` their meaning, and reports a `//` that has kept a remainder.

SQLite's `/` truncates the quotient of two integers. That is the meaning of `//`, as in DuckDB. Each change is a factor
in front of the operator. `*` has the same precedence, so the factor applies to the whole dividend, and no result
depends on where this module believes that an operand ends:

    a / b    →   a * 1.0 / b
    a // b   →   a * iif(REMAINDER, headworks_doubt(0), 1) / b     the function returns 1

Read next: `record_query.py`, which applies this after all other rewrites.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from headworks.records.sql.advice import Remedy, advice
from headworks.records.sql.aggregates import original_name
from headworks.records.sql.state import without_counter_references
from headworks.records.sql.syntax import KEYWORDS
from headworks.records.sql.text import normalized
from headworks.records.sql.tokens import TOKEN, scan, words_of

WATCHED_CHARS_MAX = 4000  # of a division with its operands, which its test repeats
LABEL_CHARS_MAX = 80
_MARK = "*integer*/"  # after `//`, it turns the second slash into a comment
_TIGHTER = {".", "collate", "||", "->", "->>"}
_MULTIPLICATIVE = {"*", "/", "//", "%"}
_UNARY = {"-", "+", "~"}
_GROUP = "()"  # the word of a pair of parentheses, or of CASE … END


class _Item(NamedTuple):
    word: str
    start: int
    end: int


class _Division(NamedTuple):
    """An operator, and the positions at which its dividend starts and its divisor ends."""

    operator: _Item
    start: int
    end: int


def divides(sql: str) -> bool:
    """Whether a query has the operator `/`."""
    return "/" in words_of(normalized(sql))


def compilable(sql: str) -> str:
    """A normalized query in syntax that SQLite accepts, for checks and for the names of its columns."""
    if "//" not in sql:
        return sql
    return TOKEN.sub(lambda token: f"//{_MARK}" if token[0] == "//" else token[0], sql)


def column_name(column: str) -> str:
    """The name of a result column without an alias, as the user wrote its expression."""
    return original_name(column).replace(f"//{_MARK}", "//")


class Divisions:
    """The divisions of one query. Not thread-safe, but other threads may read `warnings`.

    They are watched only until the first warning. `on_warning` should then have the query rewritten again.
    """

    def __init__(self, on_warning: Callable[[], None]) -> None:
        self._on_warning = on_warning
        self._labels: list[str] = []  # of the watched divisions, by their number in the rewritten query
        self.warnings: list[str] = []

    def register(self, create_function: Callable[..., None]) -> None:
        """Define the function that rewritten queries call, with the method of an SQLite connection."""
        create_function("headworks_doubt", 1, self._doubt, deterministic=True)

    def rewritten(self, sql: str, compiles: Callable[[str], bool]) -> str:
        """A normalized query as it must run. It reports nothing if SQLite rejects the tests, as too deeply nested."""
        if "/" not in sql:
            return sql
        plain = _plain(sql)
        watched = self._watched(sql)
        return watched if watched != plain and compiles(watched) else plain

    def _doubt(self, number: int) -> int:
        if not self.warnings:
            self.warnings = [advice(f"{self._labels[number]} kept a remainder", Remedy.TRUNCATE)]
            self._on_warning()
        return 1

    def _watched(self, sql: str) -> str:
        tests = {division.operator.start: self._test(sql, division) for division in _divisions(sql)}
        return TOKEN.sub(lambda token: tests.get(token.start(), "") + _operator(token[0]), sql)

    def _test(self, sql: str, division: _Division) -> str:
        """The factor that reports a remainder, or an empty string."""
        operator, start, end = division
        if operator.word == "/" or self.warnings or end - start > WATCHED_CHARS_MAX:
            return ""
        quotient = f"({_plain(sql[start : operator.start])}) / ({_plain(sql[operator.end : end])})"
        label = _label(sql[start:end])
        if label not in self._labels:
            self._labels.append(label)
        return f" * iif({quotient} <> cast({quotient} as integer), headworks_doubt({self._labels.index(label)}), 1) "


def _plain(sql: str) -> str:
    return TOKEN.sub(lambda token: _operator(token[0]), sql)


def _operator(token: str) -> str:
    return {"/": " * 1.0 /", "//": "/"}.get(token, token)


def _label(expression: str) -> str:
    text = " ".join(without_counter_references(original_name(expression).replace("`", "")).split())
    is_readable = len(text) <= LABEL_CHARS_MAX and not re.search("headworks_|;", text)
    return f"`{text}`" if is_readable else "a division"


def _divisions(sql: str) -> Iterator[_Division]:
    """The divisions at all levels of nesting."""
    levels: list[list[_Item]] = [[]]
    for token in scan(sql):
        item = _Item(token[0].lower(), *token.span())
        level = levels[-1]
        ends_case = item.word == "end" and len(levels) > 1 and level[0].word == "case" and _is_operand(level[-1].word)
        if item.word in ("(", "case"):
            levels.append([item])
        elif ends_case or (item.word == ")" and len(levels) > 1):
            yield from _divisions_among(levels.pop()[1:])
            levels[-1].append(_Item(_GROUP, level[0].start, item.end))
        else:
            level.append(item)
    yield from _divisions_among(levels[0])


def _divisions_among(items: Sequence[_Item]) -> Iterator[_Division]:
    words = ["", *(item.word for item in items), ""]
    first = 0  # of the current product
    for index, item in enumerate(items):
        if not _continues(words, index, _TIGHTER | _MULTIPLICATIVE):
            first = index
        if item.word not in ("/", "//") or index == len(items) - 1:
            continue
        last = index + 1
        while last + 1 < len(items) and _continues(words, last + 1, _TIGHTER):
            last += 1
        if words[last + 2] not in ("preceding", "following"):  # the bound of a frame cannot call a function
            yield _Division(item, items[first].start, items[last].end)


def _continues(words: Sequence[str], index: int, operators: set[str]) -> bool:
    """Whether an item belongs to the same operand as its predecessor. `words` has an empty string at each end."""
    before, word = words[index], words[index + 1]
    if before in operators or word in operators:
        return True
    if before in _UNARY:
        return not _is_operand(words[index - 1])
    if word == _GROUP:
        return _is_operand(before)  # a function, FILTER or OVER
    return before == "over" or (before == _GROUP and word in ("filter", "over"))


def _is_operand(word: str) -> bool:
    is_atom = re.match(r"[\w$'`\[?\x80-\U0010ffff]|\.\d", word) is not None
    return word == _GROUP or (is_atom and word not in KEYWORDS and word != "offset")
