"""`hw health` and `hw status --at` on the command line."""

import time
from datetime import datetime

import pytest

from headworks.cli.commands.health import past
from headworks.errors import Refused
from support.cli import site
from support.waiting import wait_for

UNITS = """
tasks:
  load: {command: [test, -e, data]}
"""


def test_a_past_problem_is_shown_after_a_restart_of_the_system_process() -> None:
    with site() as here:
        here.up(UNITS)
        assert here.hw("run", "load").code == 1
        wait_for(lambda: here.hw("health", "units").code == 3, "the problem")
        assert "load failed: exited with status 1" in here.hw("health", "units").out

        def remembered() -> str:
            here.hw("health")
            at = f"{datetime.fromtimestamp(time.time()):%Y-%m-%d %H:%M:%S}"
            return at if "load failed" in here.hw("status", "--at", at).out else ""

        at = wait_for(remembered, "the problem in the history")
        (here.folder / "data").touch()
        here.hw("run", "load").good()
        here.hw("debug", "system", "restart").good()
        wait_for(lambda: here.hw("health", "units").code == 0, "no problem now")
        for command in ("status", "health"):
            then = here.hw(command, "--at", at)
            assert then.code == 3 and "load failed: exited with status 1" in then.out and "hw why load" in then.out
        assert "cannot find a health report for that time" in here.hw("status", "--at", "2h").err


def test_a_time_of_day_means_its_latest_occurrence() -> None:
    now = datetime(2026, 5, 2, 8, 0).timestamp()
    assert past("07:30", now) == datetime(2026, 5, 2, 7, 30).timestamp()
    assert past("14:05", now) == datetime(2026, 5, 1, 14, 5).timestamp()
    with pytest.raises(Refused, match="the time is in the future"):
        past("2026-05-03 08:00", now)
