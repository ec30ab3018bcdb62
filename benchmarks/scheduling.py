"""Scheduling: the cost of many schedules, and the delay from the scheduled time to the start of a child.

    python benchmarks/scheduling.py                                      # everything: three minutes
    python benchmarks/scheduling.py --schedules 50000 --seconds 5        # one minute

First, the loop of the system process runs without processes or disk and fires 1,000 schedules a second. The benchmark
reports load time, memory and lateness. APScheduler does the same with 50,000 jobs in memory. Both use a clock that
counts CPU time and skips waits, so background load is excluded.

Then a whole platform runs on the real clock: 200 tasks a second come due, and one waits for a store entry. Each child
records the time as soon as it starts.
"""

import argparse
import asyncio
import gc
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime, tzinfo
from pathlib import Path
from typing import Any

import machine

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

from headworks import GARBAGE_OBJECTS
from headworks.core.turn import Turn
from headworks.model import actions as a
from headworks.model import events as e
from headworks.model.scheduling.triggers import Data, Every, StoreChange
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import Exit, Now, State
from headworks.streams.log.log import Log
from headworks.streams.log.record_batch import Record
from headworks.system.loop.loop import run
from support.platform import running, task

RATE = 1000  # firings a second
PEER_JOBS = 50_000
STARTS = 200  # children a second, on the whole platform
WARM_S = 2.0
CATCH_UP_S_MAX = 60.0
CHANGE_S_MAX = 60.0
SETTLE_S = 2.0


def spread(values: list[float]) -> dict[str, float]:
    """The median and the 99th percentile."""
    ordered = sorted(values) or [float("inf")]
    return {"p50_ms": ordered[len(ordered) // 2] * 1e3, "p99_ms": ordered[len(ordered) * 99 // 100] * 1e3}


class Clock:
    """A clock that advances by CPU time and by skipped waits."""

    def __init__(self) -> None:
        self.wall_at = time.time() - time.process_time()
        self.waited_s = 0.0

    def steady(self) -> float:
        return time.process_time() + self.waited_s

    def wall(self) -> float:
        return self.wall_at + self.steady()

    def wait(self, seconds: float) -> None:
        self.waited_s += max(0.0, seconds)


# --- the loop alone


class Over(Exception):
    """The time of the measurement has passed."""


@dataclass
class Quiet:
    """A simulated host on which each child exits immediately."""

    clock: Clock
    mail: list[e.Event]
    seconds: float
    late_s: list[float] = field(default_factory=list)
    begun: dict[str, str] = field(default_factory=dict)
    loaded_at: float | None = None
    timely_at: float | None = None  # by then, loading no longer causes delays

    def now(self) -> Now:
        return Now(self.clock.steady(), self.clock.wall())

    async def wait(self, until: float | None) -> list[e.Event]:
        now = self.clock.steady()
        if self.loaded_at is None and not self.mail:
            self.loaded_at = now
        if self._measured_s() > self.seconds:
            raise Over
        if not self.mail and until is not None:
            self.clock.wait(until - now)
        mail, self.mail = self.mail, []
        return mail

    def _measured_s(self) -> float:
        return -1.0 if self.timely_at is None else self.clock.steady() - self.timely_at - WARM_S

    def _noted(self, late_s: float) -> None:
        if self._measured_s() > 0:
            self.late_s.append(late_s)
        elif self.timely_at is None and self.loaded_at is not None:
            now = self.clock.steady()
            if late_s < 0.1 or now > self.loaded_at + CATCH_UP_S_MAX:
                self.timely_at = now

    async def commit(self, turn: Turn) -> None:
        """Nothing is kept."""

    def publish(self, turn: Turn) -> None:
        """There are no subscribers."""

    def perform(self, turn: Turn) -> None:
        for effect in turn.effects:
            if not isinstance(effect, a.Spawn) or self.begun.get(effect.instance) == effect.run:
                continue
            self.begun[effect.instance] = effect.run
            begun = turn.state.instances[effect.instance].run
            assert begun is not None and begun.nominal_at is not None
            self._noted(self.clock.wall() - begun.nominal_at)
            self.mail += [e.RunStarted(effect.run, 1, self.clock.steady()), e.RunEnded(effect.run, Exit(code=0), 0.0)]


def ours(schedules: int, each: int, seconds: float) -> dict[str, float]:
    """Run schedules in groups of `each` per task. `RATE` of them fire per second, evenly spread."""
    gc.freeze()  # it collects garbage as the system process does
    gc.set_threshold(GARBAGE_OBJECTS)
    before_mb = machine.memory_mb([os.getpid()])
    tasks, period_s, clock = schedules // each, schedules / RATE, Clock()
    begun_at = clock.steady()
    units = {}
    for number in range(tasks):
        triggers = tuple(Every(period_s, offset_s=(number + position * tasks) / RATE) for position in range(each))
        unit = UnitSpec("main", f"t{number}", "task", ("true",), "/", triggers=triggers)
        units[unit.full_name] = unit
    world = Quiet(clock, [e.BootSeen(1, {}), e.ConfigApplied(PlatformSpec("many", units, digest="1"))], seconds)
    try:
        asyncio.run(run(world, State()))
    except Over:
        pass
    assert world.loaded_at is not None
    return {
        "load_s": world.loaded_at - begun_at,
        "memory_mb": machine.memory_mb([os.getpid()]) - before_mb,
        "fired": len(world.late_s) / seconds,
        **spread(world.late_s),
    }


def theirs(schedules: int, seconds: float) -> dict[str, float]:
    """APScheduler with the same workload: in-memory jobs that record their lateness."""
    from apscheduler.executors.debug import DebugExecutor  # runs jobs inline
    from apscheduler.schedulers import base

    clock, late_s, period_s = Clock(), [], schedules / RATE
    before_mb = machine.memory_mb([os.getpid()])

    class Today(datetime):
        @classmethod
        def now(cls, tz: tzinfo | None = None) -> datetime:
            return datetime.fromtimestamp(clock.wall(), tz)

    class Stepped(base.BaseScheduler):  # type: ignore[misc]
        def wakeup(self) -> None:
            """The scheduler is polled continuously."""

        def shutdown(self, wait: bool = True) -> None:
            super().shutdown(wait)

    def job(number: int) -> None:
        late_s.append((clock.wall() - number / RATE) % period_s)

    base.datetime = Today
    begun_at = clock.steady()
    defaults = {"misfire_grace_time": None}
    scheduler = Stepped(timezone=UTC, job_defaults=defaults, executors={"default": DebugExecutor()})
    for number in range(schedules):
        start = datetime.fromtimestamp((clock.wall() // period_s) * period_s + number / RATE, UTC)
        scheduler.add_job(job, "interval", seconds=period_s, start_date=start, args=(number,))
    scheduler.start()
    loaded_at = clock.steady()
    memory_mb = machine.memory_mb([os.getpid()]) - before_mb
    while (passed_s := clock.steady() - loaded_at - WARM_S) < seconds:
        if passed_s < 0:
            late_s.clear()
        clock.wait(scheduler._process_jobs())
    return {"load_s": loaded_at - begun_at, "memory_mb": memory_mb, "fired": len(late_s) / seconds, **spread(late_s)}


# --- a whole platform


def starts(seconds: float) -> dict[str, dict[str, float]]:
    """The latency from a scheduled time, a store change and a record to the child's first instruction."""
    with running() as platform:
        diary = platform.home / "start_pipe"
        script = f'#!/bin/bash\necho "${{HEADWORKS_RUN%#*}} $EPOCHREALTIME" >> {diary}\n'
        child = platform.home / "child"
        child.write_text(script)
        child.chmod(0o755)
        units = [task(f"t{n}", [str(child)], triggers=(Every(1.0, offset_s=n / STARTS),)) for n in range(STARTS)]
        platform.apply(*units)
        while not diary.exists() or diary.read_text().count("\n") < 2 * STARTS:
            time.sleep(0.1)
        begun_at = time.time()
        time.sleep(seconds)
        platform.apply(task("waits", [str(child)], triggers=(StoreChange("/user/x"),)))
        lines = [line.split() for line in diary.read_text().splitlines()]
        lines = [(name, at) for name, at in lines if begun_at <= float(at) < begun_at + seconds]
        late_s = [(float(at) - int(name.rpartition("t")[2]) / STARTS) % 1.0 for name, at in lines]

        def change(number: int) -> None:
            status, answer = platform.call("PUT", "/v1/store/user/x/entry", {"value": number})
            assert status < 300, answer

        changed = spread(_answered(diary, change))
        with Log.open(platform.home) as log:
            log.create("x")
            platform.apply(task("waits", [str(child)], triggers=(Data("x"),)))
            time.sleep(SETTLE_S)  # a trigger starts at the end of an existing topic

            def append(number: int) -> None:
                now_ms = int(time.time() * 1000)
                log.partition("x").write([Record(None, b"%d" % number, (), now_ms)], now_ms=now_ms)
                log.flush()

            appended = spread(_answered(diary, append))
        return {
            "timer": {"fired": len(late_s) / seconds, **spread(late_s)}, "change": changed, "append": appended,
        }  # fmt: skip


def _answered(diary: Path, act: Callable[[int], None]) -> list[float]:
    """The seconds from each of fifty events to the first instruction of the child that it triggers."""
    late_s = []
    for number in range(50):
        before = diary.stat().st_size
        done_at = time.time()
        act(number)
        while diary.stat().st_size == before:
            if time.time() > done_at + CHANGE_S_MAX:
                raise TimeoutError(f"nothing was started for act {number}")
            time.sleep(0.0005)
        late_s.append(float(diary.read_text().splitlines()[-1].split()[1]) - done_at)
    return late_s


# --- the table


def apart(*words: object, path: str = "") -> dict[str, Any]:
    """Run a measurement in its own process, to isolate its memory."""
    environment = {**os.environ, "PYTHONPATH": path}
    done = subprocess.run(
        [sys.executable, __file__, *map(str, words)], capture_output=True, env=environment, check=False
    )
    if done.returncode:
        raise RuntimeError(done.stderr.decode().strip().splitlines()[-1])
    answer: dict[str, Any] = json.loads(done.stdout)
    return answer


def row(name: str, found: dict[str, float]) -> str:
    """Format a table row."""
    cells = []
    for key, form in (("load_s", "{:.1f} s"), ("memory_mb", "{:.0f} MB"), ("fired", "{:.0f} /s"),
                      ("p50_ms", "{:.1f} ms"), ("p99_ms", "{:.1f} ms")):  # fmt: skip
        cells.append(form.format(found[key]) if key in found else "")
    return f"| {name} | {' | '.join(cells)} |"


def main() -> None:
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("--schedules", type=int, default=1_000_000)
    options.add_argument("--each", type=int, default=20, help="schedules of one task")
    options.add_argument("--seconds", type=float, default=8.0)
    options.add_argument("--only", choices=("ours", "theirs"), help=argparse.SUPPRESS)
    given = options.parse_args()
    if given.only:
        results = (
            ours(given.schedules, given.each, given.seconds)
            if given.only == "ours"
            else theirs(given.schedules, given.seconds)
        )
        print(json.dumps(results))
        return
    print(
        f"{machine.describe()}\n\n| | loaded in | memory | fired | late, p50 | late, p99 |\n|---|---|---|---|---|---|"
    )
    how = ("--seconds", given.seconds)
    many = apart("--only", "ours", "--schedules", given.schedules, "--each", given.each, *how)
    tasks = given.schedules // given.each
    print(row(f"{given.schedules:,} schedules of {tasks:,} tasks", many), flush=True)
    single = apart("--only", "ours", "--schedules", PEER_JOBS, "--each", 1, *how)
    print(row(f"{PEER_JOBS:,} tasks with one each", single), flush=True)
    try:
        with tempfile.TemporaryDirectory() as folder:
            install = [sys.executable, "-m", "pip", "install", "--quiet", "--target", folder, "apscheduler<4"]
            subprocess.run(install, check=True, capture_output=True, timeout=300)
            peer = apart("--only", "theirs", "--schedules", PEER_JOBS, *how, path=folder)
        print(row(f"APScheduler, {PEER_JOBS:,} jobs", peer), flush=True)
    except (RuntimeError, subprocess.SubprocessError) as error:
        print(f"| APScheduler: {error} | | | | | |")
    children = starts(given.seconds)
    print(row(f"schedule → process start, {STARTS} per second", children["timer"]))
    print(row("store change → process start", children["change"]))
    print(row("topic record → process start", children["append"]))


if __name__ == "__main__":
    main()
