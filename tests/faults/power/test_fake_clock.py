"""The fake clocks of a test machine reach its programs, file times and sleeping threads, and nothing outside it."""

import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from support.fake_clock import DAY, HOUR, YEAR
from support.power_cuts import Machine, machine
from support.waiting import TIMEOUT_S, wait_for

SLEEPERS = """
import asyncio, select, threading, time
from headworks.host.clock import ClockWatch

async def main():
    stepped = asyncio.Event()
    ClockWatch(stepped.set)
    waits = (time.sleep, 3600), (threading.Event().wait, 3600), (select.poll().poll, 3600_000)
    sleeping = asyncio.gather(asyncio.sleep(3600), *(asyncio.to_thread(*wait) for wait in waits))
    await asyncio.sleep(0.5)
    open("asleep", "w").close()
    await stepped.wait()
    assert not sleeping.done()
    open("stepped", "w").close()
    await sleeping

asyncio.run(main())
"""
TIMED_WAIT = """
import threading, time
from headworks.native.timed_waits import use_monotonic_waits

use_monotonic_waits()
threading.Timer(0.2, open, ("asleep", "w")).start()
started_at = time.monotonic()
assert not threading.Event().wait(1.5)
print(time.monotonic() - started_at)
"""


@pytest.fixture
def box() -> Iterator[Machine]:
    with machine(64, fake_clock=True) as started:
        yield started


def offset_s(box: Machine, expression: str) -> float:
    """The difference between a time on the machine and the real time."""
    return float(box.run(sys.executable, "-Sc", f"import os, time; print({expression})").good().out) - time.time()


def test_the_fake_clock_simulates_steps_and_elapsed_time(box: Machine) -> None:
    monotonic = f"time.monotonic() + {time.time() - time.monotonic()}"
    box.clock.step(2 * YEAR)
    box.run("touch", "ahead").good()
    box.clock.advance(8 * DAY)
    assert offset_s(box, "time.time()") == pytest.approx(2 * YEAR + 8 * DAY, abs=HOUR)
    assert offset_s(box, monotonic) == pytest.approx(8 * DAY, abs=HOUR)
    box.cut()
    box.clock.set(0)
    box.power_on()
    assert box.run("date", "-u", "+%F").good().out == "1970-01-01\n"
    assert offset_s(box, monotonic) == pytest.approx(0, abs=HOUR)
    assert offset_s(box, "os.stat('ahead').st_mtime") == pytest.approx(2 * YEAR, abs=HOUR)
    assert not Path("/etc/fake-clock").exists()


@pytest.mark.parametrize("step_s", [-DAY, DAY])
def test_a_step_does_not_change_the_timeout_of_a_thread(box: Machine, step_s: int) -> None:
    with ThreadPoolExecutor() as pool:
        program = pool.submit(box.run, sys.executable, "-c", TIMED_WAIT, timeout_s=TIMEOUT_S)
        wait_for((box.folder / "asleep").exists)
        box.clock.step(step_s)
        assert float(program.result().good().out) >= 1.5


def test_a_step_is_announced_and_passing_time_ends_waits(box: Machine) -> None:
    with ThreadPoolExecutor() as pool:
        program = pool.submit(box.run, sys.executable, "-c", SLEEPERS, timeout_s=TIMEOUT_S)
        wait_for((box.folder / "asleep").exists)
        box.clock.step(DAY)
        wait_for((box.folder / "stepped").exists)
        box.clock.advance(DAY)
        program.result().good()
