"""Rewrites the SQL of `version: 1`, where `/` truncated the quotient of two integers, so that it keeps its results.

    select scrap / total from records   →   select scrap // total as `scrap / total` from records

Read next: `records/sql/divisions.py`.
"""

import re
from collections.abc import Callable, Iterator
from itertools import islice, product

from headworks.config.reading.variables import Reference, escape, expand, late_references
from headworks.migrations.copied_queries import copy_mark
from headworks.records.sql.syntax import KEYWORDS
from headworks.records.sql.text import normalized, quoted_name
from headworks.records.sql.tokens import NAME, NUMBER, scan

ReadFile = Callable[[str], str | None]  # by the path in a `${file:…}`; None if the file is missing
_Token = re.Match[str]
_AFTER_COLUMNS = {"from", "where", "group", "having", "window", "order", "limit", "union", "intersect", "except", ";"}
SPELLINGS_MAX = 256
_REAL_FUNCTIONS = {"avg", "total", "round", "sqrt", "time_weighted_avg"}  # they never return an integer
_BINDS_TIGHTER = {"||", "->", "->>", ".", "collate"}
_FRACTION = re.compile(r"\d+\.\d*|\.\d+")


def truncating_template(template: str, read_file: ReadFile) -> str:
    """Like `truncating`, for a query that has `${…}`. Its files become part of it if their text must change too.

    Raises VariableError if a file is missing.
    """
    with_references = _rewritten(template, truncating, None)
    with_files = _rewritten(template, truncating, read_file)
    is_enough = _rewritten(with_references, str, read_file) == with_files
    if is_enough:
        return with_references
    paths = [name for kind, name in late_references(template) if kind == "file"]
    return with_files + "".join(escape(copy_mark(path, read_file(path) or "")) for path in paths)


def truncating(sql: str) -> str:
    """Replace `/` with `//` in a query or an expression. A column that is named after its expression keeps its name."""
    tokens = list(scan(sql))
    words = [token[0].lower() for token in tokens]
    operators = {token.end() for index, token in enumerate(tokens) if _may_truncate(words, index)}
    insertions = dict.fromkeys(operators, "/")
    for position in operators:
        if sql.startswith("/*", position):  # `//*` would be one slash and a comment
            insertions[position] = "/ "
    for column in _columns(tokens):
        if not _has_alias(column) and any(token.end() in operators for token in column):
            name = normalized(sql[column[0].start() : column[-1].end()])
            insertions[column[-1].end()] = f" as {quoted_name(name)}"
    for position in sorted(insertions, reverse=True):
        sql = sql[:position] + insertions[position] + sql[position:]
    return sql


def former_spellings(expression: str) -> Iterator[str]:
    """The expressions from which `truncating` may have produced this one, which is the first."""
    first, *parts = expression.split("//")
    for operators in islice(product(("//", "/"), repeat=len(parts)), SPELLINGS_MAX):
        yield first + "".join(operator + part for operator, part in zip(operators, parts, strict=True))


def _rewritten(template: str, rewrite: Callable[[str], str], read_file: ReadFile | None) -> str:
    """Rewrite a template with a name in place of each reference. With `read_file`, files are replaced by their text."""
    references: list[str] = []

    def resolve(reference: Reference) -> str | None:
        if reference.kind == "file" and read_file is not None:
            return read_file(reference.name)
        references.append(_source_of(reference))
        return f"headworks_reference_{len(references) - 1}_"

    rewritten = escape(rewrite(expand(template, resolve)))
    return re.sub(r"headworks_reference_(\d+)_", lambda match: references[int(match[1])], rewritten)


def _source_of(reference: Reference) -> str:
    kind = "" if reference.kind == "var" else f"{reference.kind}:"
    default = "" if reference.default is None else f":-{reference.default}"
    return f"${{{kind}{reference.name}{default}}}"


def _may_truncate(words: list[str], index: int) -> bool:
    """Whether a word is `/`, unless an operand is plainly a fraction, as in `a / 10.0` and `1.0 * a / b`."""
    if words[index] != "/":
        return False
    dividend, divisor = _terms(words[:index]), _terms(words[index + 1 :])
    factors = dividend[-1:]
    while dividend[-2:-1] == [["*"]]:
        dividend = dividend[:-2]
        factors += dividend[-1:]
    before, after = dividend[-2:-1], divisor[1:2]
    if before and before[0][0] in (*_BINDS_TIGHTER, "%"):  # the first factor is part of another operation
        factors.pop()
    if not (after and after[0][0] in _BINDS_TIGHTER):
        factors += divisor[:1]
    return not any(map(_is_fraction, factors))


def _terms(words: list[str]) -> list[list[str]]:
    """Group each pair of parentheses, with its content and the name of its function. Other words stay single."""
    terms: list[list[str]] = []
    opened: list[int] = []
    for word in words:
        if word == "(":
            is_call = bool(terms) and terms[-1][0] not in KEYWORDS and NAME.fullmatch(terms[-1][-1]) is not None
            opened.append(len(terms) - is_call)
        terms.append([word])
        if word == ")" and opened:
            start = opened.pop()
            terms[start:] = [[part for term in terms[start:] for part in term]]
    return terms


def _is_fraction(term: list[str]) -> bool:
    """Whether a term is always a double: a literal, such a function, or a sum or product with one in parentheses."""
    if len(term) == 1:
        return _FRACTION.fullmatch(term[0]) is not None
    if term[0] != "(":
        return term[0] in _REAL_FUNCTIONS
    parts = _terms(term[1:-1])
    return all(part in (["+"], ["-"], ["*"]) for part in parts[1::2]) and any(map(_is_fraction, parts[::2]))


def _columns(tokens: list[_Token]) -> Iterator[list[_Token]]:
    """The result columns of every SELECT, at all levels of nesting."""
    for start, select in enumerate(tokens, 1):
        if select[0].lower() != "select":
            continue
        column: list[_Token] = []
        depth = 0
        for token in tokens[start:]:
            word = token[0].lower()
            is_comparison = word == "from" and bool(column) and column[-1][0].lower() == "distinct"
            if depth == 0 and (word == ")" or word in _AFTER_COLUMNS) and not is_comparison:
                break
            depth += (word == "(") - (word == ")")
            if depth == 0 and word == ",":
                yield column
                column = []
            elif column or word not in ("distinct", "all"):
                column.append(token)
        yield column


def _has_alias(column: list[_Token]) -> bool:
    """Whether a column ends with its name, which follows `AS` or directly follows an operand."""
    if len(column) < 2:
        return False
    before, last = (token[0].lower() for token in column[-2:])
    if before == "as":
        return True
    is_name = _is_operand(last) and not NUMBER.fullmatch(last) and last not in (")", "end", "null", "isnull", "notnull")
    return is_name and _is_operand(before) and before not in ("collate", "over")


def _is_operand(word: str) -> bool:
    is_atom = word[0] in "'\")" or NAME.fullmatch(word) or NUMBER.fullmatch(word)
    return bool(is_atom) and word not in KEYWORDS
