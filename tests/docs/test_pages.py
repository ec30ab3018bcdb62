"""Run the examples in the documentation, and check that every page is reachable.

`tests/support/docs.py` describes the annotations of code blocks. A block marked `fresh` starts an independent example
with its own directory and home.
"""

import re
from pathlib import Path

import pytest

from support.docs import PAGES, ROOT, Block, blocks, follower, unseen

LINK = re.compile(r"!?\[[^\]]*\]\(([^)\s]+)\)|<img[^>]* src=\"([^\"]+)\"")
FOLLOWED = [page for page in PAGES if any(block.runs for block in blocks(page))]


def name(page: Path) -> str:
    return str(page.relative_to(ROOT))


def test_every_page_can_be_reached() -> None:
    """By following links from the README."""
    reached, left = set(), [ROOT / "README.md"]
    while left:
        page = left.pop()
        if page in reached or page.suffix != ".md" or not page.exists():
            continue
        reached.add(page)
        for match in LINK.finditer(page.read_text(encoding="utf-8")):
            target = (page.parent / (match[1] or match[2]).partition("#")[0]).resolve()
            left += target.glob("*.md") if target.is_dir() else [target]
    assert [name(page) for page in PAGES if page not in reached] == []


def examples(page: Path) -> dict[str, list[Block]]:
    """Split a page into independent examples, keyed by test id."""
    groups: list[list[Block]] = []
    for block in blocks(page):
        if not groups or "fresh" in block.words:
            groups.append([])
        groups[-1].append(block)
    return {f"{name(page)}-{number}": group for number, group in enumerate(groups, 1)}


EXAMPLES = {label: example for page in FOLLOWED for label, example in examples(page).items()}


@pytest.mark.parametrize("label", EXAMPLES)
def test_example_prints_the_documented_output(label: str) -> None:
    with follower() as user:
        for block in EXAMPLES[label]:
            user.follow(block)


def test_readme_configuration_is_valid() -> None:
    with follower() as user:
        user.follow(blocks(ROOT / "README.md")[0])
        assert "valid, 5 units" in user.hw("validate", str(user.folder))


def test_enough_pages_have_executed_examples() -> None:
    assert len(EXAMPLES) >= 27


def test_a_missing_output_line_fails_the_example() -> None:
    text = "NAME  STATE\nweb   ready  12 s\n"
    assert unseen(["NAME STATE", "web ready 3 s"], text) is None
    assert unseen(["web ready …"], text) is None
    assert unseen(["web ready 2 min 10 s"], text) is None
    assert unseen(["web ready 3 s", "NAME STATE"], text) == "NAME STATE"
    assert unseen(["db ready …"], text) == "db ready …"
