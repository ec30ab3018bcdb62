"""An idle platform uses almost no resources, and still reacts to events."""

import time
from pathlib import Path

import psutil
import pytest

from support.platform import Platform, running, service

WATCHED_S = 40.0
WAKES_PER_S_MAX = 1.0  # 0.4 when the machine has nothing else to do
TOGETHER_S = 0.05  # a machine survey sleeps briefly dozens of times, but wakes the CPU once
SETTLED_S = 25.0  # the first disk and machine surveys


def wakes(pids: list[int]) -> int:
    """How often the threads of these processes have gone to sleep."""
    tasks = [task for pid in pids for task in Path(f"/proc/{pid}/task").iterdir()]
    lines = [line for task in tasks for line in (task / "status").read_text().splitlines()]
    return sum(int(line.split()[1]) for line in lines if line.startswith("voluntary_ctxt_switches"))


def own_processes(platform: Platform) -> list[int]:
    """Return boot and its descendants, except for the units."""
    boot = psutil.Process(platform.boot_pid())
    return [boot.pid, *(process.pid for process in boot.children(recursive=True) if process.name() != "sleep")]


@pytest.mark.alone
@pytest.mark.timeout(300)
@pytest.mark.slow
def test_an_idle_platform_wakes_up_about_once_a_second_at_most() -> None:
    with running() as platform:
        platform.apply(*[service(f"idle-{number}", ["sleep", "1000"]) for number in range(5)])
        platform.until_found("main/idle-4", "ready")
        time.sleep(SETTLED_S)
        pids = own_processes(platform)
        awake, before, until = 0, wakes(pids), time.monotonic() + WATCHED_S
        while time.monotonic() < until:
            time.sleep(TOGETHER_S)  # the measurement interval
            now = wakes(pids)
            awake, before = awake + (now != before), now
        assert own_processes(platform) == pids
        assert 0 < awake / WATCHED_S <= WAKES_PER_S_MAX
