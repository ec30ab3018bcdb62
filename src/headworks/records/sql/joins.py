"""Finds the lookups in which a record has no matching row.

The results cannot show that: a filter also returns no row, and `coalesce` hides a left join's nulls. So a second
statement, the probe, repeats the FROM clause with left joins only. Its verdicts are cached by the values that it reads.

Read next: `stage/transforms/lookups.py`, which reloads a table that may be outdated.
"""

import re
import sqlite3
from collections.abc import Callable, Collection, Sequence
from itertools import pairwise
from operator import itemgetter
from typing import Any, NamedTuple

from headworks.records.sql.clauses import clauses_of, name_of
from headworks.records.sql.expressions import usage_of
from headworks.records.sql.lookups import LookupTables
from headworks.records.sql.statements import compiles
from headworks.records.sql.text import quoted_name, tokens_of

VERDICTS_MAX = 20_000
_SEVERAL_ROWS = re.compile(
    r"\b(?:count|sum|total|avg|min|max|first|last|median|percentile"
    r"|stddev\w*|\w*group_\w+|string_agg|json_each|json_tree)\s*\(",
    re.IGNORECASE,
)


class Miss(NamedTuple):
    """The lookups without a row for a record. `drops`: one of them is an inner join."""

    tables: frozenset[str]
    drops: bool


class _Join(NamedTuple):
    table: str
    alias: str
    is_inner: bool


class JoinProbe:
    """The probe for a query whose parameters are these `columns`. `wrap` turns a SELECT into such a statement.

    `is_exact` is false if the query uses a lookup in another way than JOIN with ON or USING. Any record may then miss.
    """

    def __init__(self, sql: str, columns: Sequence[str], tables: LookupTables, wrap: Callable[[str], str]) -> None:
        self._tables = tables
        source, self._joins = _left_joined(sql, tables.columns)
        tests = ", ".join(f"max({quoted_name(join.alias)}._rowid_ is null)" for join in self._joins)
        self._statement = wrap(f"select {tests}, ?{len(columns)} from {source}")
        self.is_exact = bool(self._joins) and compiles(tables.database, self._statement, len(columns))
        self.tables = set(tables.columns)
        # Whether a record can have a result despite a miss: through a left join, an aggregate or one of several rows.
        is_plain = _SEVERAL_ROWS.search(sql) is None and len(self._joins) == 1
        self.hides_misses = not (is_plain and self._joins[0].is_inner)
        names = usage_of(source).names
        self._indexes = [index for index, name in enumerate(columns) if name.casefold() in names] or [0]
        self._key_of = itemgetter(*self._indexes)

    def miss(self, parameters: Sequence[Any]) -> Miss | None:
        """The verdict on one record."""
        key = self._key_of(parameters)
        try:
            verdict: Miss | None = self._tables.verdicts[self._statement][key]
        except KeyError:
            verdict = self._verdicts()[key] = self._probe(parameters)
        return verdict

    def misses(self, columns: Sequence[list[Any]]) -> dict[int, Miss]:
        """`miss` for many records, given by column. The result has their indexes."""
        verdicts = self._verdicts()
        keys = self._key_of(columns) if len(self._indexes) == 1 else list(zip(*self._key_of(columns), strict=True))
        distinct = set(keys)
        if unknown := distinct.difference(verdicts):
            by_key = dict(zip(keys, zip(*columns, strict=True), strict=True))
            verdicts.update({key: self._probe(by_key[key]) for key in unknown})
        if not any(map(verdicts.get, distinct)):
            return {}
        return {index: miss for index, miss in enumerate(map(verdicts.get, keys)) if miss}

    def _verdicts(self) -> dict[Any, Miss | None]:
        cache = self._tables.verdicts
        verdicts = cache.get(self._statement)
        if verdicts is None or len(verdicts) * len(cache) > VERDICTS_MAX:
            if sum(map(len, cache.values())) > VERDICTS_MAX:
                cache.clear()
            verdicts = cache[self._statement] = {}
        return verdicts

    def _probe(self, parameters: Sequence[Any]) -> Miss | None:
        try:
            (flags,) = self._tables.database.execute(self._statement, parameters).fetchall()
        except sqlite3.Error:  # in a condition that the query itself did not reach
            return Miss(frozenset(self._tables.columns), drops=False)
        missed = [join for join, is_missed in zip(self._joins, flags, strict=False) if is_missed]
        if not missed:
            return None
        return Miss(frozenset(join.table for join in missed), any(join.is_inner for join in missed))


def _left_joined(sql: str, tables: Collection[str]) -> tuple[str, list[_Join]]:
    """The FROM clause with left joins, and its joins with lookups. There are none if the query has another form."""
    terms = clauses_of(sql).get("from", [])
    positions = [index for index, term in enumerate(terms) if term.strip()]
    words = [name_of(terms[index]) for index in positions]
    all_words = [name_of(token) for token in tokens_of(sql) if token.strip()]
    if any(before == "in" and word in tables for before, word in pairwise(all_words)):
        return "", []
    if words[:1] != ["records"] or {"natural", "cross", "right", "full"}.intersection(words):
        return "", []
    joins = list[_Join]()
    for index, (word, table) in enumerate(pairwise(words)):
        if word not in ("join", ",") or not (table in tables or table.startswith("(")):
            continue
        match [word, *words[index + 2 : index + 5]]:
            case ["join", "on" | "using", *_] if table in tables:
                alias = table
            case ["join", alias, "on" | "using", *_] | ["join", "as", alias, "on" | "using"] if table in tables:
                pass
            case _:
                return "", []
        joins.append(_Join(table, alias, is_inner=words[index - 1] not in ("left", "outer")))
        if words[index - 1] == "inner":
            terms[positions[index - 1]] = "left"
        elif joins[-1].is_inner:
            terms[positions[index]] = "left join"
    return "".join(terms), joins
