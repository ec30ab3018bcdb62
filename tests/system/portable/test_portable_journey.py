"""A single node on the code path of macOS, with the facilities of Linux hidden."""

from collections.abc import Callable, Iterator

import pytest

from support.portable_journey import STEPS, Journey, started_journey
from support.portable_site import portable_site

pytestmark = pytest.mark.ordered


@pytest.fixture(scope="module")
def journey() -> Iterator[Journey]:
    with portable_site() as site, started_journey(site) as started:
        yield started


@pytest.mark.parametrize("step", STEPS)
def test_each_journey_step_passes(journey: Journey, step: Callable[[Journey], None]) -> None:
    step(journey)


def test_no_process_needs_linux(journey: Journey) -> None:
    pids = {*journey.pids().values(), journey.pid_of("boot"), journey.pid_of("system")}
    journey.site.hw("down")
    assert pids <= journey.site.restricted_pids()
    assert not journey.site.linux_attempts()
