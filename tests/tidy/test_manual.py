"""The generated parts of the manual are current, and the tests that its guarantees cite exist."""

import re

import pytest

from generate import GENERATED_TABLE, TABLES, generated_files, with_current_tables
from headworks.connector_api.registry import SOURCES, TARGETS
from support.docs import PAGES, ROOT

CITED_TEST = re.compile(r"\[(test_\w+)\]\(\.\./(tests/[\w/]+\.py)\)")


def test_generated_files_are_current() -> None:
    outdated = [path.name for path, text in generated_files().items() if path.read_text(encoding="utf-8") != text]
    assert not outdated, "run `python scripts/generate.py`"


def test_every_generated_table_is_on_a_page() -> None:
    included = {name for page in PAGES for name in GENERATED_TABLE.findall(page.read_text(encoding="utf-8"))}
    assert TABLES.keys() <= included


def test_an_outdated_table_is_replaced() -> None:
    page = with_current_tables("before\n<!-- generated: conditions -->\n| obsolete |\n<!-- end generated -->\nafter")
    assert page.startswith("before\n") and page.endswith("\nafter")
    assert "| `incident` | Records were lost" in page and "obsolete" not in page


def test_every_connector_has_a_documented_address_and_extra() -> None:
    stages = (ROOT / "docs/pipelines/stages.md").read_text(encoding="utf-8")
    installation = (ROOT / "docs/installation.md").read_text(encoding="utf-8")
    for scheme, connector in (SOURCES | TARGETS).items():
        assert {"topic": "`NAME`", "http": "https:"}.get(scheme, f"{scheme}:") in stages
        assert not connector.scheme.extra or f"| `{connector.scheme.extra}` |" in installation


def failure_rows() -> list[str]:
    page = GENERATED_TABLE.sub("", (ROOT / "docs/guarantees.md").read_text(encoding="utf-8"))
    rows = re.findall(r"^\| (?!Failure ).*", page, re.MULTILINE)
    assert len(rows) > 20
    return rows


@pytest.mark.parametrize("row", failure_rows(), ids=lambda row: row.split("|")[1].strip())
def test_each_guarantee_cites_existing_tests(row: str) -> None:
    cited = CITED_TEST.findall(row)
    assert cited
    for name, file in cited:
        exists = f"def {name}(" in (ROOT / file).read_text(encoding="utf-8")
        assert exists, f"docs/guarantees.md cites {name}, which is not in {file}"
