"""Tests of the Windows port: `./test windows`. They run on Linux, and start Windows programs under Wine.

The installation is cached in build/windows, or in the directory TEST_WINDOWS. Runs that share it take turns.
"""

import fcntl
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from support.windows_site import WindowsSite, windows_site
from support.wine import ROOT, Wine


@pytest.fixture(scope="session")
def wine() -> Iterator[Wine]:
    directory = Path(os.environ.get("TEST_WINDOWS") or ROOT / "build/windows").resolve()
    directory.mkdir(parents=True, exist_ok=True)
    with (directory / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        installation = Wine(directory)
        installation.start()
        try:
            yield installation
        finally:
            installation.stop()


@pytest.fixture
def windows(wine: Wine) -> Iterator[WindowsSite]:
    with windows_site(wine) as site:
        yield site
