"""The SQL of the product works with SQLite 3.26, that of Red Hat Enterprise Linux 8: Python uses the system's library.

With that library itself: `LD_PRELOAD=…/libsqlite3.so.0 pytest tests/unit/store tests/contracts/store`.
"""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

SOURCE = Path(__file__).parents[3] / "src"
SQL = re.compile(r"\b(SELECT|INSERT|REPLACE|UPDATE|DELETE|CREATE|ALTER|VACUUM|WITH)\b.*\s", re.DOTALL)
NEWER = re.compile(
    r"""\bsqlite_(?:temp_)?schema\b                                                          # 3.33
    | \b(?:RETURNING | STRICT | MATERIALIZED | GENERATED | VACUUM\s+INTO | DROP\s+COLUMN)\b  # 3.27 to 3.37
    | \bNULLS\s+(?:FIRST|LAST)\b | \bFILTER\s*\( | \bIS\s+(?:NOT\s+)?DISTINCT\b              # 3.30, 3.39
    | \b(?:RIGHT|FULL)\s+(?:OUTER\s+)?JOIN\b | \bUPDATE\b[^;]*\bSET\b[^;]*\bFROM\s+\w+\s+WHERE\b  # 3.39, 3.33
    | \b(?:iif|unixepoch|format|concat|concat_ws|string_agg|jsonb?_\w*b|timediff|octet_length)\( | ->  # 3.32 to 3.45
    """,
    re.VERBOSE | re.IGNORECASE,
)


def newer(source: str) -> Iterator[str]:
    """The constructs in a module's SQL that SQLite 3.26 does not support."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and SQL.search(node.value):
            yield from (match[0] for match in NEWER.finditer(node.value))


def test_the_store_uses_only_sql_that_old_sqlite_supports() -> None:
    modules = [path for path in SOURCE.rglob("*.py") if "sqlite3" in path.read_text()]
    assert len(modules) > 3
    assert {str(path): unsupported for path in modules if (unsupported := list(newer(path.read_text())))} == {}


@pytest.mark.parametrize(
    "text",
    [
        "SELECT count(*) FROM sqlite_schema",
        "INSERT INTO a VALUES (1) RETURNING b",
        "CREATE TABLE a (b TEXT) STRICT",
        "ALTER TABLE a DROP COLUMN b",
        "VACUUM INTO 'x'",
        "UPDATE a SET b = c.d FROM c WHERE a.e = c.e",
        "SELECT a -> 'b' FROM c",
    ],
)
def test_newer_sql_is_noticed(text: str) -> None:
    assert len(list(newer(f"run({text!r})"))) == 1
