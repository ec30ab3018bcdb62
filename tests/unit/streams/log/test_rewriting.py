"""Files are read while a compaction replaces them: no reader sees damage or misses records, in any order of steps.

A reader is paused before one of its system calls, the writer takes some steps, and the reader resumes.
"""

import shutil
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from types import FrameType
from typing import Any

import pytest

from headworks.streams.log.committed_reader import CommittedReader
from headworks.streams.log.compaction_jobs import due_compaction
from headworks.streams.log.log import Log
from headworks.streams.log.log_cleaner import replace_segments
from headworks.streams.log.partition import Partition
from headworks.streams.log.record_batch import Record
from headworks.streams.log.recovery.damage_search import check_topics
from support.log_batches import NOW_MS

MODULES = {"posix", "io", "_io"}
CALLS = {"open", "stat", "listdir", "scandir", "replace", "rename", "unlink", "fsync"}
RECORDS, KEYS = 40, 7
STRIDE = 13  # between two calls at which the writer has its turn; each of its steps meets other ones
Plan = list[tuple[int, ...]]


class _Dead(BaseException):
    """Interrupts the writer."""


def stepping(call: Callable[[int], None]) -> Callable[[FrameType, str, Any], None]:
    """For `sys.setprofile`: `call` gets the number of each call that touches a name in the file system."""
    count = 0

    def hook(_frame: FrameType, event: str, function: Any) -> None:
        nonlocal count
        if event == "c_call" and function.__name__ in CALLS and function.__module__ in MODULES:
            count += 1
            call(count)

    return hook


def write(folder: Path, plan: Plan, steps: int) -> bool:
    """Run the first `steps` of installing the compacted files, and return whether that completed."""
    ended: list[bool] = []

    def stop(step: int) -> None:
        if step > steps:
            raise _Dead

    def work() -> None:
        sys.setprofile(stepping(stop))
        try:
            replace_segments(folder, plan)
            ended.append(True)
        except _Dead:
            pass
        finally:
            sys.setprofile(None)

    thread = threading.Thread(target=work)
    thread.start()
    thread.join()
    return bool(ended)


def read(home: Path, seen: Callable[[Path], object], at: int, write_now: Callable[[], object]) -> tuple[object, bool]:
    """Read, letting the writer run before call number `at`. Also return whether that call was reached."""
    reached: list[bool] = []

    def turn(step: int) -> None:
        if step == at:
            reached.append(True)
            write_now()

    sys.setprofile(stepping(turn))
    try:
        observed = seen(home)
    finally:
        sys.setprofile(None)
    return observed, bool(reached)


def followed(home: Path) -> dict[bytes | None, bytes | None]:
    """The newest value of each key, as data triggers see them."""
    values: dict[bytes | None, bytes | None] = {}
    with CommittedReader(home / "data" / "t-0") as follower:
        offset = 0
        while (chunk := follower.read(offset, 1500))[1] > offset:
            values |= {record.key: record.value for record in chunk[0]}
            offset = chunk[1]
    return values


NEWEST = {b"%d" % (number % KEYS): b"%d" % number + b"." * 50 for number in range(RECORDS)}
READERS: dict[str, tuple[Callable[[Path], object], object]] = {
    "doctor": (lambda home: check_topics(home, lambda: False).damaged, []),
    "trigger": (followed, NEWEST),
}


@pytest.fixture(scope="module")
def compacted(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, Plan]:
    """A home in which a compaction has written its files and has not put them in place."""
    home = tmp_path_factory.mktemp("home")
    with Log.open(home) as log:
        log.create("t", configs={"cleanup.policy": "compact", "segment.bytes": "1500"})
        partition = log.partition("t")
        assert isinstance(partition, Partition)
        for number in range(RECORDS):
            partition.write([Record(b"%d" % (number % KEYS), b"%d" % number + b"." * 50, (), NOW_MS)], now_ms=NOW_MS)
        log.flush()
        log.configure("t", {"segment.bytes": "100000"})
        job = due_compaction(partition, NOW_MS + 1000)
        assert job is not None
        job.run()
        partition.snapshot()
        partition.state.save(partition.high_watermark)
        aside = home.with_name("aside")
        shutil.copytree(home, aside)
    plan = [merged.bases for merged in job.cleaning.merged]
    assert len(plan[0]) > 2
    return aside, plan


@pytest.mark.parametrize("name", READERS)
def test_a_reader_never_mistakes_compaction_for_corruption(
    compacted: tuple[Path, Plan], tmp_path: Path, name: str
) -> None:
    origin, plan = compacted
    seen, expected = READERS[name]
    over = list[bool]()

    def look(steps: int, at: int) -> bool:
        home = shutil.copytree(origin, tmp_path / f"{steps}-{at}")
        observed, reached = read(home, seen, at, lambda: over.append(write(home / "data" / "t-0", plan, steps)))
        assert observed == expected, f"{steps} steps of the writer before call {at} of the reader"
        return reached

    steps = 0
    while not any(over):  # the writer gets one step further each time
        at = 1 + steps % STRIDE
        while look(steps, at):
            at += STRIDE
        steps += 1
    assert steps > 10
