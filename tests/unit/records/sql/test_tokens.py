"""The tokenizer of stage SQL, and the readers that depend on where its tokens end."""

import sqlite3
from contextlib import closing

import pytest
from hypothesis import given
from hypothesis import strategies as st

from headworks.records.sql.aggregates import Aggregates
from headworks.records.sql.expressions import usage_of
from headworks.records.sql.state import StateReferences
from headworks.records.sql.text import normalized, quoting_problem
from headworks.records.sql.tokens import TOKEN, scan, words_of

SQL_LIKE = st.text("ax0e1._ \n\u00a0°'\"`[]()-+*/<>=!|?$", max_size=12)


@pytest.mark.parametrize(
    "word",
    [
        *("12", "1.5", ".5", "1.", "1.5e-3", "2E+2", "0xFF", "1_000", "?12"),
        *("''", "'it''s'", "'-- /* \n'", "x'AB'", "X''"),
        *('"a ""b"" c"', "`a``b`", "[a 'b]", "größe", "t°", "cost$", "_1"),
        *("->", "->>", "<=", "<>", "<<", ">=", ">>", "==", "!=", "||", "//"),
    ],
)
def test_a_literal_name_or_operator_is_one_token(word: str) -> None:
    assert words_of(f"({word})") == ["(", word, ")"]


@pytest.mark.parametrize(
    ("sql", "words"),
    [
        ("records.a->>-1", ["records", ".", "a", "->>", "-", "1"]),
        ("a<-1", ["a", "<", "-", "1"]),
        ("max'a'", ["max", "'a'"]),
        ("a--1\n+b", ["a", "+", "b"]),
        ("a/* ' \n */b /* open", ["a", "b"]),
        ("a//*comment*/b", ["a", "/", "b"]),
        ("a\u00a0>\u2003b", ["a", ">", "b"]),
        ("'open", ["'", "open"]),
    ],
)
def test_tokens_are_separated(sql: str, words: list[str]) -> None:
    assert words_of(sql) == words


def test_words_have_their_positions() -> None:
    assert [token.span() for token in scan(" a /**/ >= 'b c'")] == [(1, 2), (8, 10), (11, 16)]


@given(SQL_LIKE | st.text())
def test_the_tokens_add_up_to_the_text(text: str) -> None:
    assert "".join(TOKEN.findall(text)) == text


@pytest.mark.parametrize(
    "expression",
    ["1<<2>=4", "1.e1-.5e-1", "0x1F&3", "'a''--'||x'41'", "7--1\n-2", "6//*c*/2", "'[1,2]'->>'$[#-1]'<>2", "1-/**/-1"],
)
def test_sqlite_agrees_on_the_boundaries(expression: str) -> None:
    with closing(sqlite3.connect(":memory:")) as database:
        original, spaced = database.execute(f"select {expression}, {' '.join(words_of(expression))}").fetchone()
    assert original == spaced


def test_normalizing_changes_nothing_within_quotes() -> None:
    assert normalized('select\u00a0"a--b", \'"c"\u00a0\' -- d\n;') == "select `a--b`, '\"c\"\u00a0'"


@pytest.mark.parametrize("operator", ["=", "==", "!=", "<>", "<=", ">="])
def test_every_form_of_equality_is_recognized(operator: str) -> None:
    sql = f'select * from records where state{operator}"on"'
    assert "single quotes" in quoting_problem(sql)


@pytest.mark.parametrize(
    ("expression", "operands"),
    [
        ("records.probe ->> 'a' * 2", ["records.probe ->> 'a'"]),
        ("records.`p` ->> 'a' * 2", ["records.p ->> 'a'"]),
        ("[records] . p ->> 'a' * 2", ["[records] . p ->> 'a'"]),
        ("probes ->> -1 >= 1.5e-3", ["probes ->> -1"]),
        ("4 // probe ->> 'a'", ["probe ->> 'a'"]),
        ("name || probe ->> 'a' > 1", []),
        ("sum(a // b)", ["a", "b"]),
        ("sum(a + 1 >= b)", ["a + 1 >= b"]),
    ],
)
def test_numeric_operands_are_found_whole(expression: str, operands: list[str]) -> None:
    assert [operand.text for operand in Aggregates(f"select {expression} from records").operands] == operands


def test_a_hexadecimal_number_converts_only_the_operand_before_it() -> None:
    assert usage_of("select a = 0x10, 0x10 = b from records").compared_with_number == {"a"}


def test_the_stored_name_of_a_counter_keeps_the_case_of_its_literals() -> None:
    sql = "select counter_delta(IIF(Unit IN ('kWh', X'AB'), 1E3 * A, B)) from records"
    assert StateReferences(sql).counters == ["iif(unitin('kWh',x'AB'),1e3*a,b)"]
