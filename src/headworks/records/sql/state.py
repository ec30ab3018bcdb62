"""A query's references to earlier records of the same key: `previous.kwh` and `last_output.total`. Pure.

They are not tables to SQLite. Each reference becomes a parameter of the statement, which is null if there is no such
record. So a query needs no join, an unqualified name always means the current record, and `*` selects nothing extra.

Likewise, each call of `counter_delta` gets a parameter that identifies its counter, and each call of `latest`
becomes a parameter.

Read next: `stage/transforms/stateful.py`, which stores the earlier records.
"""

import re
from collections.abc import Iterable, Iterator
from itertools import pairwise

from headworks.records.sql.clauses import clauses_of, terms_of
from headworks.records.sql.latest import LATEST, LatestCall, LatestCalls
from headworks.records.sql.text import quoted_name, tokens_of
from headworks.records.sql.tokens import words_of

PREVIOUS, LAST_OUTPUT = STATE_TABLES = ("previous", "last_output")
COUNTER_DELTA = "counter_delta"
RESETS = "resets"  # as the last argument of `counter_delta`, it declares that the counter resets
_COUNTER = "headworks_counter"  # the table of the references to counters
_COUNTER_FORMS = (
    f"{COUNTER_DELTA}(reading [, max_rate [, rollover]]) or {COUNTER_DELTA}(reading [, max_rate], '{RESETS}')"
)
_TABLE_ORDER = (*STATE_TABLES, _COUNTER, LATEST)
_NAME = r"`(?:[^`]|``)*`|\[[^\]]*\]|[^\W\d]\w*"
_TABLES = "|".join(STATE_TABLES)
_SYNTAX = re.compile(
    rf"\b(?:(?P<left>left\s+(?:outer\s+)?)|inner\s+)?join\s+(?P<joined>{_TABLES})\s+using\s*\(\s*key\s*\)"
    rf"|\b(?P<table>{_TABLES})\s*\.\s*(?P<column>{_NAME})|'(?:[^']|'')*'|{_NAME}",
    re.IGNORECASE,
)


def without_counter_references(column: str) -> str:
    """The name of a result column without an alias, as the user wrote its expression."""
    return re.sub(rf"{_COUNTER}\.\d+, ", "", column)


def _case_folded(token: str) -> str:
    """The content of a string or blob keeps its case."""
    return token[0].casefold() + token[1:] if token.endswith("'") else token.casefold()


def _has_misplaced_string(terms: list[str]) -> bool:
    """Whether the arguments of a counter, each followed by a comma, have 'resets' misspelled or before the last."""
    for index, term in enumerate(terms[1:-1], 1):
        is_argument = terms[index - 1] == terms[index + 1] == ","
        is_declaration = term == f"'{RESETS}'" and index == len(terms) - 2
        if is_argument and term.casefold().startswith("'reset") and not is_declaration:
            return True
    return False


class StateReferences:
    """`sql` is a normalized query in which each reference is one quoted name. `names` lists them, in lower case.

    `counters` has the name under which each counter is stored, and `latest` the calls of that function, in the order of
    `names`. `problem` describes an invalid call.
    """

    def __init__(self, sql: str, *, is_stateless: bool = False) -> None:
        self.names: list[str] = []
        self.problem = ""
        self._calls: dict[str, str] = {}  # the counter's name, by the arguments
        self.sql = sql
        latest = LatestCalls()
        if not is_stateless:
            sql = self._with_counters(_SYNTAX.sub(self._rewritten, sql))
            sql = latest.replaced(sql, lambda call: self._reference(LATEST, call.column))
            self.sql = "".join(self._with_aliases(sql))
        self.problem = self.problem or latest.problem
        self.latest: list[LatestCall] = sorted(latest.calls, key=lambda call: call.column)
        self.counters = list(self._calls.values())
        self.counter_numbers = [int(number) for number in self.columns_of(_COUNTER)]

    @property
    def is_per_key(self) -> bool:
        """Whether the query uses earlier records of its own key."""
        return len(self.names) > len(self.latest)

    def columns_of(self, table: str) -> list[str]:
        """The columns that the query reads from one of the `STATE_TABLES`."""
        return [name.partition(".")[2] for name in self.names if name.startswith(f"{table}.")]

    def computed_from(self, table: str) -> set[str]:
        """The fields of one of the `STATE_TABLES` that enter the results, and do not only select records."""
        clauses = clauses_of(self.sql)
        computing = "".join(clauses["select"]) if clauses else self.sql
        columns = (name for name in self.columns_of(table) if quoted_name(f"{table}.{name}") in computing)
        return set(columns) - {"key", "time", "headers"}

    def replaced(self, sql: str, values: Iterable[str]) -> str:
        """Replace the references in `sql` with one expression each."""
        by_token = dict(zip(map(quoted_name, self.names), values, strict=False))
        return re.sub(r"'(?:[^']|'')*'|`(?:[^`]|``)*`", lambda token: by_token.get(token[0], token[0]), sql)

    @property
    def stateless_sql(self) -> str:
        """The query as it runs for the first record of a key."""
        sql = self.sql.replace(f"{COUNTER_DELTA}(`{_COUNTER}.", f"coalesce(`{_COUNTER}.")
        return self.replaced(sql, ["null"] * len(self.names))

    def _with_counters(self, sql: str) -> str:
        if COUNTER_DELTA not in sql.casefold():
            return sql
        tokens = tokens_of(sql)
        words = [index for index, token in enumerate(tokens) if token.strip()]
        for name, parenthesis in pairwise(words):
            if tokens[name].casefold() == COUNTER_DELTA and tokens[parenthesis] == "(":
                arguments = terms_of("".join(tokens[parenthesis:]))[0][1:-1]
                tokens[name] = ""
                tokens[parenthesis] = f"{COUNTER_DELTA}({self._counter(arguments)}, "
        return "".join(tokens)

    def _counter(self, arguments: str) -> str:
        """A counter is named after its reading, so it survives edits to its limits and to the rest of the query."""
        call = "".join(map(_case_folded, words_of(arguments)))
        terms = [*terms_of(call), ","]
        if not call or terms.count(",") > 3:
            self.problem = f"wrong number of arguments; write {_COUNTER_FORMS}"
        elif _has_misplaced_string(terms):
            self.problem = f"invalid string argument; write {_COUNTER_FORMS}"
        name = "".join(terms[: terms.index(",")])
        while name in self._calls.values():
            name += "#"
        self._calls.setdefault(call, name)
        return self._reference(_COUNTER, str(list(self._calls).index(call)))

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
        self.names = sorted({*self.names, name}, key=lambda other: (_TABLE_ORDER.index(other.partition(".")[0]), other))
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
