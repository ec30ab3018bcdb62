"""Consecutive modules in this directory share one browser, because it takes seconds to start."""

from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser

from support.browser import chromium


@pytest.fixture(scope="package")
def browser() -> Iterator[Browser]:
    """Scoped to this directory, because other tests in the process cannot run an event loop while it exists."""
    with chromium() as browser:
        yield browser
