"""Splits a normalized query into clauses and arguments, without interpreting them. Pure."""

from headworks.records.sql.text import tokens_of

_CLAUSES = {"select", "from", "where", "group", "having", "order", "limit"}


def terms_of(sql: str) -> list[str]:
    """Tokenize, keeping each outermost pair of parentheses and its content together. Whitespace is preserved."""
    terms = list[str]()
    depth = 0
    for token in tokens_of(sql):
        if depth > 0:
            terms[-1] += token
        else:
            terms.append(token)
        depth += (token == "(") - (token == ")")
    return terms


def clauses_of(sql: str) -> dict[str, list[str]]:
    """The terms of each clause, by its first keyword. Empty unless the query is one SELECT without subqueries."""
    words = [token.casefold() for token in tokens_of(sql)]
    if words[:1] != ["select"] or words.count("select") > 1:
        return {}
    clauses = dict[str, list[str]]()
    clause = before = ""
    for term in terms_of(sql):
        word = term.casefold()
        if word in _CLAUSES and (before, word) != ("distinct", "from"):
            clause = word
        else:
            clauses.setdefault(clause, []).append(term)
        before = word.strip() or before
    return clauses


def name_of(token: str) -> str:
    """The case-folded name that a token spells, without its quotes."""
    return (token[1:-1].replace("``", "`") if token[0] in "`[" else token).casefold()
