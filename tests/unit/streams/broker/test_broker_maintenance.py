"""The broker keeps running log maintenance, whatever the outcome of the previous pass."""

import sys
import threading
from collections.abc import Callable
from pathlib import Path

import pytest

from headworks.streams.broker import maintenance
from headworks.streams.broker.server.event_loop import EventLoop
from headworks.streams.log.compaction_jobs import MaintenanceJob
from headworks.streams.log.log import Log
from support.waiting import wait_for


class _Compaction:
    def __init__(self) -> None:
        self.finished = False

    def run(self, *, gently: bool) -> None:
        self.ran_with = gently, sys.getswitchinterval()

    def finish(self) -> int:
        self.finished = True
        return 0


def test_maintenance_resumes_when_a_compaction_thread_ends_late(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    loop, job, taken = EventLoop(), _Compaction(), threading.Event()
    looks: list[int] = []
    wake = loop.wake

    def wake_and_linger() -> None:
        wake()
        taken.wait()

    def look(now_ms: int, _now: object) -> list[MaintenanceJob]:
        looks.append(now_ms)
        return [job] if len(looks) == 1 else []

    def turn_until(condition: Callable[[], bool]) -> bool:
        loop.turn()
        return condition()

    monkeypatch.setattr(maintenance, "EVERY_MS", 10)
    monkeypatch.setattr(maintenance, "BETWEEN_MS", 10)
    monkeypatch.setattr(loop, "wake", wake_and_linger)
    with Log.open(tmp_path) as log:
        monkeypatch.setattr(log, "maintain", look)
        maintenance.Maintenance(log, loop, [])
        wait_for(lambda: turn_until(lambda: job.finished), "the compaction")
        taken.set()  # only now its thread ends, and nothing else ever wakes this loop
        wait_for(lambda: turn_until(lambda: len(looks) > 1), "the next look")
    assert job.ran_with == (True, pytest.approx(maintenance.SWITCH_S, rel=0.02))
    assert sys.getswitchinterval() > 10 * maintenance.SWITCH_S
    loop.close()
