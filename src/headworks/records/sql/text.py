"""Normalizes the text of a user's query for SQLite, and checks its quoting. Pure.

SQLite treats `"load-1"` as a string if there is no such column, so a record without that field would get the name as
its value. Here, double quotes therefore always denote a field, as in standard SQL.

Read next: `record_query.py`.
"""

import re
from itertools import pairwise, takewhile

from headworks.records.sql.tokens import TOKEN, is_comment

_WORD = re.compile(r'"[\w%*]+"')  # a field with such a name would hardly be quoted
_COMPARING = (["="], ["=="], ["!="], ["<>"], ["<="], [">="], ["like"], ["glob"], ["in", "("])
LONE_WINDOW_FUNCTION = "window functions such as `lag` see only the current record", "use `previous.NAME`"


def tokens_of(sql: str) -> list[str]:
    """Tokenize, replacing comments and non-ASCII whitespace, as in pasted text, with plain spaces."""
    tokens = TOKEN.findall(sql.removeprefix("\ufeff"))
    return [" " if is_comment(token) or (token.isspace() and not token.isascii()) else token for token in tokens]


def _is_quoted(token: str) -> bool:
    return len(token) > 1 and token[0] == '"'


def normalized(sql: str) -> str:
    """Strip comments and the trailing semicolon, and turn double quotes into unambiguous backticks."""
    tokens = [quoted_name(token[1:-1].replace('""', '"')) if _is_quoted(token) else token for token in tokens_of(sql)]
    return "".join(tokens).strip().rstrip("; \t\r\n")


def quoted_name(name: str) -> str:
    """Quote an identifier as `normalized` does."""
    return "`" + name.replace("`", "``") + "`"


def groups_by_key(sql: str) -> bool:
    """Whether each result row is guaranteed to derive from records with a single key."""
    words = [word.casefold() for word in tokens_of(sql) if word.strip()]
    if words.count("select") != 1 or words.count("group") != 1 or {"over", "join", "limit"} & {*words}:
        return False
    if ("select", "distinct") in pairwise(words):  # unlike `count(distinct …)`, it merges rows of different keys
        return False
    terms = " ".join(takewhile(lambda word: word not in ("having", "order", ";"), words[words.index("group") + 2 :]))
    return "key" in re.sub(r"\(.*\)", "()", terms).split(" , ")


def has_lone_window_function(sql: str) -> bool:
    """Whether a query on single records has a window function, and no join that would give it several rows."""
    words = [word.casefold() for word in tokens_of(sql) if word.strip()]
    has_more_rows = not {"join", "union", "json_each", "json_tree"}.isdisjoint(words)
    return (")", "over") in pairwise(words) and not has_more_rows


def quoting_problem(sql: str) -> str:
    """Describe double quotes that were probably meant as a string literal, or return an empty string."""
    before: list[str] = []
    for token in filter(str.strip, tokens_of(sql)):
        is_compared = _WORD.fullmatch(token) and any(before[-len(words) :] == words for words in _COMPARING)
        if _is_quoted(token) and (is_compared or token.startswith(('"$.', '"$['))):
            return f"SQL strings use single quotes; write '{token[1:-1]}', or [{token[1:-1]}] to refer to a field"
        before.append(token.casefold())
    return ""
