"""Consecutive modules in this directory share one browser, because it takes seconds to start."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser

from support.browser import chromium


@pytest.fixture(scope="package")
def browser() -> Iterator[Browser]:
    """For this folder only: while it is there, other tests in this process cannot run an event loop."""
    with chromium() as browser:
        yield browser
