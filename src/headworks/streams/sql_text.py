"""The text of a query as people write it, and as SQLite gets it. Pure.

SQLite takes `"load-1"` for a text when there is no such column. Records differ in their fields, so one without this
field would get the name as its value. Therefore double quotes always name a field here, as in standard SQL.

Read next: `record_sql.py`.
"""

from __future__ import annotations

import re

_TOKEN = re.compile(
    r"""--[^\n]*|/\*.*?(?:\*/|\Z)|'(?:[^']|'')*'|"(?:[^"]|"")*"|`(?:[^`]|``)*`|\[[^\]]*\]|\w+|\s+|.""", re.DOTALL
)
_WORD = re.compile(r'"[\w%*]+"')  # as the name of a field it would hardly have quotes
_COMPARING = (["="], ["<", ">"], ["like"], ["glob"], ["in", "("])


def _tokens(sql: str) -> list[str]:
    """With a space for each comment."""
    return [" " if one.startswith(("--", "/*")) else one for one in _TOKEN.findall(sql.removeprefix("\ufeff"))]


def _is_quoted(token: str) -> bool:
    return len(token) > 1 and token[0] == '"'


def normalized(sql: str) -> str:
    """Without comments and the semicolon at its end, and with quotes that cannot mean a text."""
    tokens = [
        "`" + one[1:-1].replace('""', '"').replace("`", "``") + "`" if _is_quoted(one) else one for one in _tokens(sql)
    ]
    return "".join(tokens).strip().rstrip("; \t\r\n")


def quoting_problem(sql: str) -> str:
    """What is wrong with double quotes that are meant for a text; empty when there are none."""
    before: list[str] = []
    for token in filter(str.strip, _tokens(sql)):
        is_compared = _WORD.fullmatch(token) and any(before[-len(words) :] == words for words in _COMPARING)
        if _is_quoted(token) and (is_compared or token.startswith(('"$.', '"$['))):
            return f"a text has single quotes: write '{token[1:-1]}', or [{token[1:-1]}] for a field of this name"
        before.append(token.casefold())
    return ""
