"""A query's calls of `latest(key, field, max_age)`, which reads a field of another key. Pure.

The arguments are constants, so a stage knows which readings to keep before it has seen any record. SQLite never sees a
call: a stage replaces it with a parameter (`state.py`), and a rule with a field that it adds to the record.

Read next: `stage/transforms/latest_values.py`, which finds the values.
"""

import re
import sqlite3
from collections.abc import Callable
from functools import lru_cache
from typing import NamedTuple

from headworks.foundation.durations import duration
from headworks.records.sql.clauses import clauses_of
from headworks.records.sql.functions import connect
from headworks.records.sql.predicates import Predicate
from headworks.records.sql.text import normalized, tokens_of

LATEST = "latest"
CALLS_MAX = 200  # different ones in a query
NAME_CHARS_MAX = 200  # of a key or field
CACHED_KEYS_MAX = 10_000
_FORM = f"{LATEST}('KEY', 'FIELD', 'MAX_AGE') with constants, as in {LATEST}('outflow', 'flow', '10s')"
_STRING = r"'(?:[^']|'')*'"
_ARGUMENTS = re.compile(rf"\(({_STRING}),({_STRING}),({_STRING})\)")
_TABLE_DEFINITION = re.compile(r"\([^()']*\)as(not)?(materialized)?\(", re.IGNORECASE)
_KEY_TEST = re.compile(
    rf"(?:not \()?\s*(?:records\.)?key\s*(?:[=!]?=|<>|\b(?:not\s+)?(?:like|glob|in)\b)(?:[\s(),]|{_STRING})+",
    re.IGNORECASE,
)


class LatestCall(NamedTuple):
    """`label` is unique within a query, as in `outflow.flow`."""

    key: str
    field: str
    age_ms_max: int
    label: str

    @property
    def column(self) -> str:
        """The label as an SQL identifier."""
        return _column(self.label)


class LatestCalls:
    """Collects the different calls of one or more expressions. `problem` describes an invalid call."""

    def __init__(self) -> None:
        self.calls = list[LatestCall]()
        self.problem = ""

    def replaced(self, sql: str, replacement: Callable[[LatestCall], str]) -> str:
        """The text with an expression in place of each call."""
        if LATEST not in sql.casefold():
            return sql
        tokens = tokens_of(sql)
        words = [index for index, token in enumerate(tokens) if token.strip()]
        for number, first in enumerate(words):
            if tokens[first].casefold() != LATEST:
                continue
            following = [tokens[index] for index in words[number + 1 :]]
            if following[:1] != ["("] or _TABLE_DEFINITION.match("".join(following)):
                continue
            if call := self._call("".join(following[:7])):
                last = words[number + 7]
                tokens[first : last + 1] = [replacement(call), *[""] * (last - first)]
        return "".join(tokens)

    def _call(self, arguments: str) -> LatestCall | None:
        if not (match := _ARGUMENTS.fullmatch(arguments)):
            self.problem = f"invalid arguments; write {_FORM}"
            return None
        key, field, age = (literal[1:-1].replace("''", "'") for literal in match.groups())
        try:
            age_ms_max = round(duration(age) * 1000)
        except ValueError, OverflowError:
            self.problem = f"'{age[:20]}' is not a duration; write {_FORM}"
            return None
        if not all(0 < len(name) <= NAME_CHARS_MAX and name.isprintable() for name in (key, field)):
            self.problem = f"the key and the field of `{LATEST}` must have 1 to {NAME_CHARS_MAX} printable characters"
            return None
        for call in self.calls:
            if (call.key, call.field.casefold(), call.age_ms_max) == (key, field.casefold(), age_ms_max):
                return call
        if len(self.calls) == CALLS_MAX:
            self.problem = f"a query has at most {CALLS_MAX} different calls of `{LATEST}`"
            return None
        self.calls.append(LatestCall(key, field, age_ms_max, self._free_label(f"{key}.{field}")))
        return self.calls[-1]

    def _free_label(self, text: str) -> str:
        label = first = re.sub("[\"'`]", "_", text)
        taken = {call.column for call in self.calls}
        number = 1
        while _column(label) in taken:
            number += 1
            label = f"{first}_{number}"
        return label


def _column(label: str) -> str:
    return re.sub(r"\W", "_", label.casefold())


def key_filter(sql: str) -> Callable[[bytes | None], bool]:
    """A test that is false only for keys which the query's `where` excludes, whatever their fields are."""
    clauses = clauses_of(normalized(sql))
    condition = Predicate("".join(clauses.get("where", ["true"])))
    tests = {index: item.sql for index, item in enumerate(condition.comparisons) if _KEY_TEST.fullmatch(item.sql)}
    if not tests or "".join(clauses.get("from", ())).strip().casefold() != "records":
        return lambda _: True
    unknown = set(range(len(condition.comparisons))) - tests.keys()
    statement = f"with records(key) as (values(?)) select {', '.join(tests.values())} from records"
    database = connect()

    @lru_cache(CACHED_KEYS_MAX)
    def may_pass(key: bytes | None) -> bool:
        try:
            results = database.execute(statement, [None if key is None else key.decode()]).fetchone()
        except sqlite3.Error, UnicodeDecodeError:
            return True
        return condition.holds(unknown | {index for index, result in zip(tests, results, strict=True) if result})

    return may_pass
