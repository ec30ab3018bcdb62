"""The tokenizer of the SQL of stages, rules and converters. Pure.

It follows SQLite, with two additions: `//` is an operator, and non-ASCII whitespace separates names. Any text can be
tokenized, and the tokens add up to it. An unmatched quote is a token of one character, which SQLite then rejects.

    words_of("a->>'x' >= 1.5e3 -- limit")   →   ["a", "->>", "'x'", ">=", "1.5e3"]

Read next: `text.py`, which normalizes a query.
"""

import re
from collections.abc import Iterator

NESTING_MAX = 100  # of parentheses; beyond the limit of SQLite's parser
NUMBER = re.compile(r"(?ai:0x[\da-f_]+|(?:\d[\d_]*\.?[\d_]*|\.\d[\d_]*)(?:e[-+]?\d+)?)")
NAME = re.compile(r"`(?:[^`]|``)*`|\[[^\]]*\]|(?:[A-Za-z0-9_$]|[^\x00-\x7f\s])+")  # or a keyword
_COMMENT = r"--[^\r\n]*|/\*[\s\S]*?(?:\*/|\Z)"
_STRING = r"[xX]?'(?:[^']|'')*'"  # or a blob
_DOUBLE_QUOTED = r'"(?:[^"]|"")*"'
_PARAMETER = r"\?\d+"
_OPERATOR = r"->>?|<[<=>]|>[>=]|[=!]=|\|\||//(?!\*)"  # in `//*`, the second slash begins a comment
TOKEN = re.compile(
    "|".join((r"\s+", _COMMENT, _STRING, _DOUBLE_QUOTED, NUMBER.pattern, NAME.pattern, _PARAMETER, _OPERATOR, r"\S"))
)


def is_comment(token: str) -> bool:
    """Whether a token is a line comment or a block comment."""
    return token.startswith(("--", "/*"))


def scan(sql: str) -> Iterator[re.Match[str]]:
    """The tokens other than whitespace and comments, with their positions."""
    return (token for token in TOKEN.finditer(sql) if not (token[0].isspace() or is_comment(token[0])))


def words_of(sql: str) -> list[str]:
    """The tokens other than whitespace and comments."""
    return [token[0] for token in scan(sql)]
