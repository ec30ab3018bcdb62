"""When the wall clock steps forward and back, each scheduled time counts once and nothing else is affected.

Only the clock of the system process is set, never that of the machine: see `support/shifted_clock.py`.
"""

import os
import signal
import time
from datetime import UTC, datetime
from pathlib import Path

from headworks.model.scheduling.triggers import Cron
from headworks.model.specs import Ready
from support import shifted_clock
from support.platform import Platform, running, service, task
from support.waiting import wait_for


def _set_clock(platform: Platform, at: float) -> None:
    """Set the clock of the system process."""
    (platform.home / shifted_clock.SHIFT_FILE).write_text(str(at - time.time()))
    os.kill(platform.system_pid(), signal.SIGUSR1)


def _at(name: str, instant: float, diary: Path) -> object:
    when = datetime.fromtimestamp(instant, UTC)
    trigger = Cron(f"{when.minute} {when.hour} * * *", "UTC")
    return task(name, ["sh", "-c", f"echo {name} >> {diary}"], triggers=(trigger,))


def _steps(platform: Platform) -> int:
    return len(platform.get("/v1/events?kind=ClockSet")["events"])


def test_a_scheduled_time_fires_once_however_often_the_clock_passes_it(tmp_path: Path) -> None:
    diary = tmp_path / "diary"
    diary.touch()
    first = (time.time() // 60 + 2) * 60
    with running(program=("-P", shifted_clock.__file__)) as platform:
        platform.apply(
            service("steady", ["sleep", "1000"], ready=Ready("spawned")),
            _at("first", first, diary),
            _at("second", first + 60, diary),
        )
        steady, system = platform.until_found("steady", "ready"), platform.system_pid()

        _set_clock(platform, first + 1)
        wait_for(lambda: diary.read_text().split() == ["first"], "the first instant")
        _set_clock(platform, time.time())
        wait_for(lambda: _steps(platform) >= 2, "the clock to be back")
        _set_clock(platform, first + 61)
        wait_for(lambda: "second" in diary.read_text(), "the second instant")
        _set_clock(platform, time.time())
        wait_for(lambda: _steps(platform) >= 4, "the clock to be back")

        assert diary.read_text().split() == ["first", "second"]
        assert platform.instance("steady")["pid"] == steady["pid"]
        assert platform.system_pid() == system
