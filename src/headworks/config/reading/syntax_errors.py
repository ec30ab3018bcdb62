"""Translates YAML and JSON parser errors into their likely causes. Pure.

The parser reports where it got stuck, which is seldom where the error is: a missing comma on line 4 is noticed on line
5, and a `#` that hides a bracket even later. `explain` inspects the text in between.

Read next: `yaml_nodes.py`, which runs the parser.
"""

import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import yaml

from headworks.foundation.regexes import regex

# Unicode spaces that YAML does not treat as whitespace. They are common in text pasted from web pages and documents.
ODD_SPACE = regex("[\u00a0\u2000-\u200b\u202f\u205f\u2060\u3000\ufeff]")
ODD = "unexpected non-ASCII space", "replace it with an ordinary space; it may have been pasted from a web page"
_ODD_START = regex(f"(?: *|[^'\"#]*[:,-] *){ODD_SPACE.pattern}")  # where YAML requires an ASCII space

_TOKEN = regex(
    r"""(?P<text>"(?:[^"\\]|\\.)*"|'(?:[^']|'')*')|(?P<comment>(?:(?<=\s)|^)\#.*)|(?P<sign>[][{}])""", re.MULTILINE
)
_COLON = regex(r":(?=\s|$)")  # between a key and its value
_GLUED = regex(r"\s*[\w.-]+:(?=\S)")  # not a key, because no space follows the colon


class Explained(NamedTuple):
    """An error with its zero-based position and the number of characters to underline."""

    line: int
    col: int
    message: str
    hint: str
    width: int = 1


# PyYAML's message → our message, and a hint for the usual cause. The first match wins.
_MESSAGES = (
    ("expected node content", "missing value", "add a value, and close every `[` and `{`"),
    ("could not find expected ':'", "missing `:` on this line", "write `key: value`"),
    ("found unexpected end of stream", "unterminated string", "add the closing quote"),
    ("did not find expected key", "expected a key", "check the indentation and the quotes of the line above"),
    (
        "expected <document start>",
        "unexpected content after the end of the document",
        "check the indentation and look for an extra bracket",
    ),
    (
        "block sequence entries are not allowed",
        "a list cannot begin here",
        "start the list on the next line, or write [a, b]",
    ),
    ("found unexpected ':'", "unexpected `:`", "quote strings that contain a colon"),
    (
        "expected comment or line break",
        "unexpected text after `|` or `>`",
        "start the text on the next line, or quote it",
    ),
)
_AT_CONTEXT = {"missing `:` on this line", "unterminated string"}  # reported at the start of the construct
_INDENTED = (
    "the indentation does not match the preceding lines",
    "start all entries of a map or list in the same column",
)


def explain(error: yaml.MarkedYAMLError, rows: Sequence[str]) -> Explained:
    """Diagnose a parser error, given the lines of the file."""
    mark = error.problem_mark or error.context_mark
    problem = str(error.problem or "invalid YAML")
    if mark is None:
        return Explained(0, 0, problem, "")
    line, col = mark.line, mark.column
    opened = (error.context_mark.line, error.context_mark.column) if error.context_mark else (line, col)
    if explained := _foreign_syntax(rows, line, col) or _diagnose_value(
        f"{error.context}: {problem}", rows, opened, (line, col)
    ):
        return explained
    if "expected ',' or" in problem:
        return _diagnose_unclosed(rows, opened, (line, col))
    if "mapping values are not allowed" in problem:
        return _second_colon(rows, line, col)
    if "could not find expected ':'" in problem and (explained := _glued_key(rows, opened[0])):
        return explained
    if "expected <document start>" in problem and _row(rows, line)[col : col + 1] in ("]", "}"):
        return _trailing_text(rows, line, col)
    if "did not find expected key" in problem and (explained := _diagnose_missing_key(rows, line, col)):
        return explained
    for fragment, message, hint in _MESSAGES:
        if fragment in problem:
            return Explained(*(opened if message in _AT_CONTEXT else (line, col)), message, hint)
    return Explained(line, col, problem, "")


def _diagnose_value(
    problem: str, rows: Sequence[str], opened: tuple[int, int], position: tuple[int, int]
) -> Explained | None:
    """Diagnose a tab, a bad escape, or an unquoted string that starts with a YAML indicator."""
    row = _row(rows, position[0])
    if "tab character" in problem or (
        "cannot start any token" in problem and row[position[1] : position[1] + 1] == "\t"
    ):
        return Explained(*position, "unexpected tab", "indent with spaces")
    if "cannot start any token" in problem or "scanning an a" in problem or "scanning a tag" in problem:
        start = position if "cannot start" in problem else opened
        row = _row(rows, start[0])
        text = _value_at(row, start[1])
        message = f"a string that starts with `{row[start[1]]}` must be quoted"
        return Explained(*start, message, f"write {quote_yaml(text)}", len(text))
    if "escape" in problem or "hexdecimal" in problem:
        whole = re.match(r'"((?:[^"\\]|\\.)*)"', row[opened[1] :]) if opened[0] == position[0] else None
        hint = f"write {quote_yaml(whole[1])}" if whole else "write \\\\ for a backslash, or use single quotes"
        return Explained(*position, "invalid backslash escape in a double-quoted string", hint)
    return None


def _diagnose_missing_key(rows: Sequence[str], line: int, col: int) -> Explained | None:
    """Diagnose a token that appears where a map expects a key."""
    row = _row(rows, line)
    if row[:col].rstrip()[-1:] in ("'", '"', "]", "}") and row[col:].strip():
        return _trailing_text(rows, line, col)
    if row[:col].strip():
        return None
    if row[col:].startswith("- "):
        hint = "put the list under its own key, or remove the `-`"
        return Explained(line, col, "unexpected list item in a map", hint)
    return Explained(line, col, *_INDENTED) if _COLON.search(row) else None


def _trailing_text(rows: Sequence[str], line: int, col: int) -> Explained:
    """Diagnose text after the end of a value: an extra bracket, or nested quotes."""
    row = _row(rows, line)
    if row[col] in "]}":
        return Explained(line, col, f"unmatched `{row[col]}`", "remove it")
    text = _value_at(row, _value_start(row, col))
    inner = text[1:-1] if len(text) > 2 and text[0] == text[-1] and text[0] in "'\"" else text
    return Explained(line, col, "unexpected text after the closing quote", f"write {quote_yaml(inner)}")


def comment_for_value(rows: Sequence[str], line: int, col: int) -> str:
    """The comment that was probably meant as the value, as in `COLOUR: #ff0000`; empty if there is none."""
    rest = _row(rows, line)[col:].strip()
    return rest if re.match(r"#\S", rest) else ""


def _row(rows: Sequence[str], line: int) -> str:
    return rows[line] if 0 <= line < len(rows) else ""  # the parser may point past the last line


def _foreign_syntax(rows: Sequence[str], line: int, col: int) -> Explained | None:
    """Diagnose non-ASCII spaces, Markdown fences, C-style comments and unquoted variable references."""
    for number in (line, line - 1):  # some errors are detected one line later
        if odd := _ODD_START.match(_row(rows, number)):
            return Explained(number, odd.end() - 1, *ODD)
    row = _row(rows, line)
    if col and row[col - 1 : col + 1] == "${":
        hint = 'write "${name}"; inside `[…]` and `{…}`, a brace ends an unquoted string'
        return Explained(line, col - 1, "this variable reference must be quoted", hint, 2)
    if row.startswith("```"):
        return Explained(line, 0, "this line is not valid YAML", "remove the Markdown code fence", 3)
    first = next((number for number, text in enumerate(rows) if text.strip()), 0)
    for number in (line, line - 1, first):
        if re.match(r"\s*(//|/\*)", _row(rows, number)):
            start = len(_row(rows, number)) - len(_row(rows, number).lstrip())
            return Explained(number, start, "invalid comment syntax", "start comments with `#`", 2)
    return None


def _second_colon(rows: Sequence[str], line: int, col: int) -> Explained:
    row = _row(rows, line)
    first = _COLON.search(row)
    if first is None or first.start() < col:
        start = first.end() + 1 if first else 0
        text = _value_at(row, start)
        return Explained(
            line,
            col,
            "unexpected second `:` on this line",
            f"quote strings that contain `: `, as in {quote_yaml(text)}",
        )
    number = next((n for n in range(line - 1, -1, -1) if rows[n].strip() and rows[n].lstrip()[0] != "#"), 0)
    if explained := _glued_key(rows, number):
        return explained
    return Explained(line, len(row) - len(row.lstrip()), *_INDENTED)


def _glued_key(rows: Sequence[str], line: int) -> Explained | None:
    """Diagnose a missing space after a colon, as in `zone:UTC`."""
    row = _row(rows, line)
    glued = _GLUED.match(row)
    if glued is None or _COLON.search(row):
        return None
    hint = f"write `{glued[0].strip()} {row[glued.end() :]}`"
    return Explained(line, glued.end() - 1, "missing space after `:`", hint)


def quote_yaml(text: str) -> str:
    """Quote a string for YAML."""
    return f'"{text}"' if '"' not in text and "\\" not in text else f"""'{text.replace("'", "''")}'"""


def _is_flow(row: str, col: int) -> bool:
    """Whether a column is inside a `[…]` or `{…}` that opens on this line."""
    return sum(token[0] in "[{" or -(token[0] in "]}") for token in _TOKEN.finditer(row[:col]) if token["sign"]) > 0


def _value_at(row: str, start: int) -> str:
    """The value that starts at a column, as its author probably intended it."""
    end = r"[^,\]}]*" if _is_flow(row, start) else r".*?(?=\s#\s|$)"
    match = re.match(end, row[start:])
    return match[0].strip() if match else ""


def _value_start(row: str, col: int) -> int:
    """The start of the value that contains this column."""
    starts = list(
        re.finditer(r"[,\[{]\s*|:\s+|^\s*-\s+", row[:col]) if _is_flow(row, col) else _COLON.finditer(row[:col])
    )
    if not starts:
        return len(row) - len(row.lstrip())
    offset = starts[-1].end() if _is_flow(row, col) else starts[0].end()
    return offset + len(row[offset:]) - len(row[offset:].lstrip())


def _diagnose_unclosed(rows: Sequence[str], opened: tuple[int, int], position: tuple[int, int]) -> Explained:
    """Diagnose an error in `[…]` or `{…}`: a hidden or missing bracket, a missing comma, or an unquoted string."""
    line, col = position
    row = _row(rows, line)
    begin = _row(rows, opened[0])[opened[1] : opened[1] + 1]
    close, kind, parts = ("}", "map", "entries") if begin == "{" else ("]", "list", "items")
    for number, start, comment in _comments(rows, opened, position):
        if close in comment:
            above = _row(rows, number)
            text = above[_value_start(above, start) : start + comment.rindex(close)]
            message = "this `#` begins a comment, which hides the rest of the line"
            return Explained(number, start, message, f"write {quote_yaml(text)}")
    if row[col : col + 1] in ("]", "}"):
        message = f"expected `{close}`, got `{row[col]}`"
        return Explained(line, col, message, f"close the `{begin}` from line {opened[0] + 1}")
    if not _is_closed_later(rows, position):
        hint = f"close every `{begin}` with `{close}`, and separate the {parts} with commas"
        return Explained(*opened, f"this {kind} is not closed", hint)
    if row[max(col - 1, 0) : col] in ("'", '"') and row[col : col + 1].strip(":'\""):
        return _trailing_text(rows, line, col)
    part = re.split(r"[,{}\[\]]", row[:col])[-1]  # the text since the last comma or bracket
    if row[col : col + 1] == ":" and _COLON.search(part) and not set(part) & set("'\""):
        start = col - len(part) + len(part) - len(part.lstrip())
        if kind == "map":
            start += len(part.lstrip()) - len(part.lstrip().partition(": ")[2].lstrip())
        text = _value_at(row, start)
        hint = f"quote strings that contain `: `, as in {quote_yaml(text)}\nor check for a missing comma"
        return Explained(line, start, "unexpected second `:` in this value", hint, len(text))
    return Explained(*_end_of_token(rows, line, col), "missing comma", f"separate the {parts} with commas")


def _end_of_token(rows: Sequence[str], line: int, col: int) -> tuple[int, int]:
    """The position of the missing comma: after the last value before the unexpected key or item."""
    before = _row(rows, line)[:col].rstrip()
    token = re.search(r"""("(?:[^"\\]|\\.)*"|'(?:[^']|'')*'|[^\s,]+)$""", before)
    if _row(rows, line)[col : col + 1] == ":" and token:  # skip the key before the colon
        before = before[: token.start()].rstrip()
    while not before.strip() and line:
        line -= 1
        before = re.sub(r"\s+#.*$", "", _row(rows, line)).rstrip()
    return line, len(before)


def _comments(rows: Sequence[str], opened: tuple[int, int], end: tuple[int, int]) -> Iterator[tuple[int, int, str]]:
    """Yield the line, column and text of each comment between two positions."""
    for number in range(opened[0], end[0] + 1):
        row = _row(rows, number)
        for token in _TOKEN.finditer(row, opened[1] if number == opened[0] else 0):
            if token["comment"] and (number, token.start()) < end:
                yield number, token.start(), token["comment"]


def _is_closed_later(rows: Sequence[str], position: tuple[int, int]) -> bool:
    """Whether the bracket that is open at this position is closed later."""
    depth, rest = 0, "\n".join([_row(rows, position[0])[position[1] :], *rows[position[0] + 1 :]])
    for token in _TOKEN.finditer(rest):
        if token["sign"]:
            depth += 1 if token["sign"] in "[{" else -1
        if depth < 0:
            return True
    return False
