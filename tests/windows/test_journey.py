"""A single node on Windows."""

from collections.abc import Callable, Iterator

import pytest

from support.portable_journey import STEPS, Journey, started_journey
from support.windows_site import windows_site
from support.wine import Wine


@pytest.fixture(scope="module")
def journey(wine: Wine) -> Iterator[Journey]:
    with windows_site(wine) as site, started_journey(site) as started:
        yield started


@pytest.mark.parametrize("step", STEPS)
def test_step(journey: Journey, step: Callable[[Journey], None]) -> None:
    step(journey)
