"""One table of expressions in both SQL engines, and the manual's list of the differences."""

import pytest

from generate import ROOT, with_current_tables
from sql_differences import ERROR, results


@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        *[("n / 2", "3.5"), ("-n / 2", "-3.5"), ("1 + n / 2 * 3", "11.5"), ("n / null", "null")],
        *[("9007199254740993 / 1", "9007199254740992"), ("n / 2 // 2", "1.75")],
    ],
)
def test_a_stage_divides_like_a_query(expression: str, expected: str) -> None:
    assert results()[expression].stage == results()[expression].query == expected


@pytest.mark.parametrize(
    ("expression", "expected"),
    [("n // 2", "3"), ("-n // 2", "-3"), ("n * 3 // 2", "10"), ("9007199254740993 // 1", "9007199254740993")],
)
def test_integer_division_is_the_same_everywhere(expression: str, expected: str) -> None:
    assert set(results()[expression]) == {expected}


def test_each_expression_is_valid_in_some_engine() -> None:
    assert not [expression for expression, texts in results().items() if set(texts) == {ERROR}]


def test_the_manual_lists_the_current_differences() -> None:
    page = (ROOT / "docs/pipelines/sql.md").read_text(encoding="utf-8")
    assert "| `cast(x as integer)` | `2` | `3` |" in page
    assert page == with_current_tables(page), "run scripts/generate.py"
