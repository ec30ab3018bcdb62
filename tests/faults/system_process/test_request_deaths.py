"""A request completes exactly once when the system process is killed at any of its steps."""

import pytest

from support.platform import running
from support.request_deaths import POINTS, ask_while_it_dies


@pytest.mark.slow
def test_a_request_executes_once_wherever_the_system_process_crashes() -> None:
    with running() as platform:
        result = ask_while_it_dies(platform, POINTS)
    assert len(result.asked) >= 2
    assert (result.lost, result.doubled) == ([], [])
