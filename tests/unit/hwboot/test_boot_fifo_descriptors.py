"""Boot holds any number of FIFOs, whatever the limit of its open files."""

import os
import select
import signal
from collections.abc import Iterator

import pytest

from hwboot import fifo_descriptors, linux
from hwboot.fifo_descriptors import FifoDescriptors
from support.waiting import wait_for

OPEN_FILES = 160
BATCH = OPEN_FILES // 8 // 2


@pytest.fixture
def readers() -> Iterator[list[int]]:
    """The read ends of the held FIFOs."""
    descriptors: list[int] = []
    yield descriptors
    for reader in descriptors:
        os.close(reader)


def hold(held: FifoDescriptors, name: str, readers: list[int]) -> None:
    reader, writer = os.pipe()
    readers.append(reader)
    held.add(name, writer)


def has_writer(reader: int) -> bool:
    poll = select.poll()
    poll.register(reader, 0)
    return not poll.poll(0)


def test_older_descriptors_leave_the_main_table_and_stay_open(readers: list[int]) -> None:
    held, before = FifoDescriptors(OPEN_FILES), len(os.listdir("/proc/self/fd"))
    for number in range(10 * BATCH):
        hold(held, str(number), readers)
        held.hand_over((str(number),))
        assert len(os.listdir("/proc/self/fd")) - before - len(readers) <= BATCH
        assert held.here(str(number)), "this one was needed here"
    assert all(str(number) in held and has_writer(readers[number]) for number in range(10 * BATCH))
    held.call("0", lambda descriptors: os.write(descriptors[0], b"x"))
    assert os.read(readers[0], 10) == b"x"
    for number in range(10 * BATCH):
        held.close(str(number))
        held.close_left()
        wait_for(lambda number=number: not has_writer(readers[number]))
        assert str(number) not in held
        assert all(map(has_writer, readers[number + 1 :]))


def test_signals_never_reach_a_thread_that_cannot_wake_the_loop(readers: list[int]) -> None:
    """Each would log a traceback, and delay the detection of a child's exit."""
    held = FifoDescriptors(OPEN_FILES)
    for number in range(2 * BATCH):
        hold(held, str(number), readers)
    held.hand_over(())
    assert not held.here("0"), "a thread has it"
    blocked = held.call("0", lambda _: signal.pthread_sigmask(signal.SIG_BLOCK, []))
    assert {signal.SIGCHLD, signal.SIGTERM, signal.SIGINT, signal.SIGHUP} <= blocked
    assert signal.SIGCHLD not in signal.pthread_sigmask(signal.SIG_BLOCK, [])
    for number in range(2 * BATCH):
        held.close(str(number))


def test_thread_creation_is_retried_after_a_failure(readers: list[int], monkeypatch: pytest.MonkeyPatch) -> None:
    def refused() -> None:
        raise RuntimeError("can't start new thread")

    held = FifoDescriptors(OPEN_FILES)
    with monkeypatch.context() as crowded:
        crowded.setattr(fifo_descriptors, "Thread", refused)
        for number in range(2 * BATCH):
            hold(held, str(number), readers)
            held.hand_over(())
        assert held.here("0") and not held.full
    held.hand_over(())
    assert not held.here("0") and all(map(has_writer, readers))
    for number in range(2 * BATCH):
        held.close(str(number))
    held.close_left()


def test_descriptors_are_limited_without_per_thread_tables(readers: list[int], monkeypatch: pytest.MonkeyPatch) -> None:
    def forbidden() -> None:
        raise PermissionError(1, "Operation not permitted")

    monkeypatch.setattr(linux, "unshare_files", forbidden)
    held = FifoDescriptors(OPEN_FILES)
    for number in range(OPEN_FILES // 4):
        assert not held.full
        hold(held, str(number), readers)
        held.hand_over(())
    assert held.full and all(map(has_writer, readers))
    held.close("0")
    assert not held.full
