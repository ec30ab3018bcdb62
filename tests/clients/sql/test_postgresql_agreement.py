"""Compares the functions and operators that DuckDB shares by name with PostgreSQL against a real server."""

import json
import math
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import psycopg
import pytest

from headworks.errors import Refused
from support.postgresql import postgresql
from support.sql_dialect import ZONE, served

pytestmark = pytest.mark.slow
Connection = psycopg.Connection[Any]
NUMBERS = "from (values (1), (2), (4), (null)) t(n)"


def cases() -> Iterator[tuple[str, str]]:
    """Each line of the file, after the verdict of its section."""
    verdict = ""
    for line in (Path(__file__).parent / "statements" / "expressions.txt").read_text(encoding="utf-8").splitlines():
        if line.startswith("# "):
            verdict = line.split()[1].rstrip(":")
        elif line:
            yield verdict, line


@pytest.fixture(scope="module")
def server() -> Iterator[Connection]:
    with postgresql() as running, psycopg.connect(running.url("plant"), autocommit=True) as connection:
        connection.execute(f"set time zone '{ZONE}'")
        yield connection


def comparable(text: str | None) -> object:
    """The value of a number, boolean or JSON document, whose spelling may differ."""
    text = {"t": "true", "f": "false"}.get(text or "", text)
    with suppress(TypeError, ValueError):
        value = json.loads(text)  # type: ignore[arg-type]
        return round(value, 9) if isinstance(value, float) and math.isfinite(value) else value
    return text


def verdict_of(server: Connection, expression: str, scratch: Path) -> str:
    sql = f"select {expression}".replace("from NUMBERS", NUMBERS)
    try:
        _, rows = served(scratch / "unused", sql)
    except Refused:
        rows = None
    try:
        result = server.execute(sql.encode()).pgresult
    except psycopg.Error:
        return "agrees" if rows is None else "differs"
    if rows is None:
        return "fails"
    assert result is not None
    expected = [result.get_value(row, column) for row in range(result.ntuples) for column in range(result.nfields)]
    texts = [None if value is None else value.decode() for value in expected]
    return "agrees" if [*map(comparable, texts)] == [comparable(text) for row in rows for text in row] else "differs"


@pytest.mark.parametrize(("verdict", "expression"), [*cases()])
def test_an_expression(server: Connection, verdict: str, expression: str, tmp_path: Path) -> None:
    assert verdict_of(server, expression, tmp_path) == verdict


def test_every_keyword_is_quoted(server: Connection, tmp_path: Path) -> None:
    words = [word for (word,) in server.execute("select word from pg_get_keywords() where quote_ident(word) <> word")]
    assert len(words) > 100
    assert served(tmp_path / "unused", f"from unnest({words}) word where quote_ident(word) = word")[1] == []
