"""A query's references to earlier records of the same key: `previous.kwh` and `last_output.total`. Pure.

They are not tables to SQLite. Each reference becomes a parameter of the statement, which is null if there is no such
record. So a query needs no join, an unqualified name always means the current record, and `*` selects nothing extra.

Read next: `stage/transforms/stateful.py`, which stores the earlier records.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

from headworks.streams.sql_text import quoted_name, tokens_of

PREVIOUS, LAST_OUTPUT = STATE_TABLES = ("previous", "last_output")
_NAME = r"`(?:[^`]|``)*`|\[[^\]]*\]|[^\W\d]\w*"
_TABLES = "|".join(STATE_TABLES)
_SYNTAX = re.compile(
    rf"\b(?:(?P<left>left\s+(?:outer\s+)?)|inner\s+)?join\s+(?P<joined>{_TABLES})\s+using\s*\(\s*key\s*\)"
    rf"|\b(?P<table>{_TABLES})\s*\.\s*(?P<column>{_NAME})|'(?:[^']|'')*'|{_NAME}",
    re.IGNORECASE,
)


class StateReferences:
    """`sql` is a normalized query in which each reference is one quoted name. `names` lists them, in lower case."""

    def __init__(self, sql: str, *, is_stateless: bool = False) -> None:
        self.names: list[str] = []
        self.sql = sql if is_stateless else "".join(self._with_aliases(_SYNTAX.sub(self._rewritten, sql)))

    def columns_of(self, table: str) -> list[str]:
        """The columns that the query reads from one of the `STATE_TABLES`."""
        return [name.partition(".")[2] for name in self.names if name.startswith(f"{table}.")]

    def replaced(self, sql: str, values: Iterable[str]) -> str:
        """Replace the references in `sql` with one expression each."""
        by_token = dict(zip(map(quoted_name, self.names), values, strict=False))
        return re.sub(r"'(?:[^']|'')*'|`(?:[^`]|``)*`", lambda token: by_token.get(token[0], token[0]), sql)

    @property
    def stateless_sql(self) -> str:
        """The query as it runs for the first record of a key."""
        return self.replaced(self.sql, ["null"] * len(self.names))

    def _rewritten(self, match: re.Match[str]) -> str:
        if table := match["joined"]:
            if match["left"]:
                return ""
            return f"join (select time from records where {self._reference(table, 'time')} is not null) using (time)"
        if column := match["column"]:
            return self._reference(match["table"], column[1:-1].replace("``", "`") if column[0] in "`[" else column)
        return match[0]

    def _reference(self, table: str, column: str) -> str:
        name = f"{table}.{column}".casefold()
        self.names = sorted({*self.names, name}, key=lambda other: (not other.startswith(PREVIOUS), other))
        return quoted_name(name)

    def _with_aliases(self, sql: str) -> Iterator[str]:
        """Name a result column that is only a reference: `previous.kwh` becomes `previous_kwh`."""
        references = set(map(quoted_name, self.names))
        in_select_list, before, unnamed = [False], "", ""
        for token in tokens_of(sql):
            if not (word := token.strip().casefold()):
                yield token
                continue
            if unnamed and word in (",", "from"):
                yield f" as {unnamed.replace('.', '_', 1)} "
            begins_item = in_select_list[-1] and before in ("select", "distinct", ",")
            before, unnamed = word, token if begins_item and token in references else ""
            if word == "(":
                in_select_list.append(False)
            elif word == ")" and len(in_select_list) > 1:
                in_select_list.pop()
            elif word in ("select", "from"):
                in_select_list[-1] = word == "select"
            yield token
