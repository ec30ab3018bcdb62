"""The broker keeps running log maintenance, whatever the outcome of the previous pass, and stops it with the log."""

import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from headworks.streams.broker import maintenance
from headworks.streams.broker.server.event_loop import EventLoop
from headworks.streams.log import log_cleaner
from headworks.streams.log.compaction_jobs import MaintenanceJob
from headworks.streams.log.log import Log
from headworks.streams.log.record_batch import Record
from support.waiting import TIMEOUT_S, wait_for


class _Compaction:
    def __init__(self) -> None:
        self.finished = False

    def run(self, *, gently: bool) -> None:
        self.ran_with = gently, sys.getswitchinterval()

    def cancel(self) -> None:
        raise AssertionError("the job has finished")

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


def test_closing_the_log_stops_a_running_compaction(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The thread would otherwise write to the partition without the lock, and wake a closed event loop."""
    threads: list[threading.Thread] = []
    may_end = threading.Event()
    scan = log_cleaner.scan

    def scan_endlessly(*arguments: object) -> Iterator[object]:
        batch = next(scan(*arguments))
        threads.append(threading.current_thread())
        while not may_end.wait(0.001):
            yield batch

    monkeypatch.setattr(maintenance, "BETWEEN_MS", 0)
    monkeypatch.setattr(log_cleaner, "scan", scan_endlessly)
    with Log.open(tmp_path) as log:
        log.create("state", configs={"cleanup.policy": "compact", "segment.bytes": "1024"})
        for _ in range(20):
            log.partition("state").write([Record(b"key", b"." * 200)], now_ms=EventLoop.wall_ms())
    watchdog = threading.Timer(TIMEOUT_S, may_end.set)
    watchdog.start()
    try:
        with closing(EventLoop()) as loop, Log.open(tmp_path, wake=loop.wake) as log:
            maintenance.Maintenance(log, loop, [])
            loop.turn()
            wait_for(lambda: threads, "the compaction")
        assert not threads[0].is_alive()
        assert not may_end.is_set(), "the log waited for the whole compaction"
    finally:
        watchdog.cancel()
        may_end.set()
