"""A pytest plugin for the order of the tests within a file.

A file whose tests depend on their order declares `pytestmark = pytest.mark.ordered`, and `-k` then selects all of it.
`--reverse` runs the tests of every other file backwards, which finds undeclared dependencies.
"""

from collections.abc import Generator
from itertools import groupby

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--reverse", action="store_true", help="run the tests of each unordered file backwards")


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> Generator[None]:
    collected = list(items)
    yield
    selected = set(items)
    ordered_files = {item.path for item in items if item.get_closest_marker("ordered")}
    if any(item.path in ordered_files and item not in selected for item in collected):
        items[:] = [item for item in collected if item in selected or item.path in ordered_files]
    if config.getoption("reverse"):
        files = [(path, list(tests)) for path, tests in groupby(items, key=lambda item: item.path)]
        items[:] = [item for path, tests in files for item in (tests if path in ordered_files else reversed(tests))]
