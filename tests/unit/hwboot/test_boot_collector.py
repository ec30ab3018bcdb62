"""The collector's loop, in-process and without signals: when it moves output, and how long it sleeps."""

import fcntl
import os
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest

from hwboot import collector
from hwboot.fifos import ERR, OUT, SUFFIXES, TARGET
from hwboot.look_queue import STEADY_READS, LookQueue


class ListedMarks:
    """Signals would reach pytest."""

    def __init__(self) -> None:
        self.fds: list[int] = []
        self.lost = False

    def ask(self, fd: int) -> None:
        """`Stepped.write` creates the marks."""

    def read(self) -> tuple[list[int], bool]:
        taken, self.fds, self.lost = (self.fds, self.lost), [], False
        return taken


class Stepped(collector.Collector):
    """Runs the next test step instead of sleeping, and exits after the last."""

    def __init__(self, path: Path, runs: int, closing: ExitStack) -> None:
        self.path, self.names, self.rests = path, [str(number) for number in range(runs)], list[float]()
        self.writers = {}
        own, self.boot = map(closing.enter_context, socket.socketpair())  # the test acts as a live boot
        closing.enter_context(pytest.MonkeyPatch.context()).setattr(collector, "BOOT", own.fileno())
        for name in self.names:
            for stream, suffix in enumerate(SUFFIXES):
                os.mkfifo(path / f"{name}{suffix}")
                (path / f"{name}{suffix}{TARGET}").symlink_to(f"log{name}{suffix}")
                self.writers[name, stream] = closing.enter_context((path / f"{name}{suffix}").open("r+b", buffering=0))
                fcntl.fcntl(self.writers[name, stream], fcntl.F_SETFL, os.O_DIRECT)
        super().__init__(os.open(path, os.O_PATH | os.O_DIRECTORY), -1, ListedMarks())  # type: ignore[arg-type]
        closing.callback(self._close_all)

    def write(self, name: str, line: bytes = b"line\n") -> None:
        """A line on stdout, with its mark if the collector has opened the FIFO."""
        self.writers[name, OUT].write(line)
        if name in self._pairs:
            self._marks.fds.append(self._pairs[name].fds[OUT])

    def take(self, *steps: Callable[[], object]) -> None:
        self._steps = iter(steps)
        with suppress(StopIteration):
            self.run(self.names)

    def _pause(self, pause_s: float) -> None:
        self.rests.append(pause_s)
        next(self._steps)()

    def _close_all(self) -> None:
        self.close()
        for fd in (*self._streams, *self._copies[OUT], *self._copies[ERR], self._devnull, self._folder):
            os.close(fd)


@pytest.fixture
def closing() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


def test_an_idle_stream_is_read_again_after_an_epoll_event(tmp_path: Path, closing: ExitStack) -> None:
    stepped = Stepped(tmp_path, 1, closing)
    stepped.writers["0", OUT].write(b"one\n")
    stepped.take(lambda: stepped.writers["0", ERR].write(b"two\n"))
    assert [(tmp_path / f"log0{suffix}").read_bytes() for suffix in SUFFIXES] == [b"one\n", b"two\n"]


def test_the_pause_after_a_long_poll_is_bounded(
    tmp_path: Path, closing: ExitStack, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(collector, "PAUSE_FACTOR", 1e9)
    stepped = Stepped(tmp_path, 100, closing)
    for name in stepped.names:
        stepped.write(name)
    stepped.take()
    assert stepped.rests == [collector.PAUSE_S_MAX]


@pytest.fixture
def crowd(tmp_path: Path, closing: ExitStack, monkeypatch: pytest.MonkeyPatch) -> Stepped:
    """Three programs, with a one-hour delay for steady writers."""
    monkeypatch.setattr(collector, "WAIT_S_MAX", 3600.0)
    monkeypatch.setattr(LookQueue, "wait_s", 3600.0)
    return Stepped(tmp_path, 3, closing)


def lines_moved(crowd: Stepped, *steps: Callable[[], object]) -> int:
    """The lines moved for the steady writer "0" after one more write. Program "1" wakes the collector."""
    crowd.write("1")

    def waking(step: Callable[[], object]) -> Callable[[], object]:
        return lambda: (step(), crowd.boot.fileno() < 0 or crowd.boot.sendall(b"ended 1\n"))

    crowd.take(*[partial(crowd.write, "0")] * (STEADY_READS + 1), *map(waking, steps))
    return (crowd.path / "log0.out").read_bytes().count(b"\n") - STEADY_READS


def test_only_frequent_writers_are_deferred(crowd: Stepped) -> None:
    assert lines_moved(crowd, partial(crowd.write, "2")) == 0
    assert (crowd.path / "log2.out").read_bytes() == b"line\n"


def test_a_deferred_read_happens_without_another_write(crowd: Stepped, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(LookQueue, "wait_s", 0.2)
    crowd.write("1")
    crowd.take(*[partial(crowd.write, "0")] * (STEADY_READS + 1), lambda: None)
    assert (crowd.path / "log0.out").read_bytes() == b"line\n" * (STEADY_READS + 1)


@pytest.mark.parametrize(("more", "moved"), [(10, 0), (11, 12)])
def test_a_frequent_writer_is_read_before_its_fifo_fills(crowd: Stepped, more: int, moved: int) -> None:
    assert lines_moved(crowd, lambda: [crowd.write("0") for _ in range(more)]) == moved


@pytest.mark.parametrize(("size", "moved"), [(16_000, 0), (16_384, 2)])
def test_a_large_write_is_read_immediately_without_an_epoll_event(crowd: Stepped, size: int, moved: int) -> None:
    """This happens when the write blocks on a full pipe."""

    def write() -> None:
        crowd._poll.modify(crowd._pairs["0"].fds[OUT], 0)
        crowd.write("0", b"x" * size + b"\n")

    assert lines_moved(crowd, write) == moved


def test_output_is_not_deferred_when_marks_are_lost(crowd: Stepped) -> None:
    assert lines_moved(crowd, lambda: setattr(crowd._marks, "lost", True)) == 1


def test_the_final_output_of_a_run_is_not_deferred(crowd: Stepped) -> None:
    assert lines_moved(crowd, lambda: crowd.boot.sendall(b"ended unknown\nended 0\n")) == 1


def test_output_is_not_deferred_once_boot_is_dead(crowd: Stepped) -> None:
    assert lines_moved(crowd, crowd.boot.close) == 1


def test_output_in_a_fifo_without_a_writer_is_not_deferred(crowd: Stepped) -> None:
    assert lines_moved(crowd, crowd.writers["0", OUT].close) == 1


def test_a_closed_fifo_pair_leaves_the_poll_queue(crowd: Stepped) -> None:
    lines_moved(crowd, lambda: [crowd.writers["0", stream].close() for stream in (OUT, ERR)])
    assert crowd._queue.looked_at("0") < 0 < crowd._queue.looked_at("1")


def test_an_extra_collector_is_notified_when_its_runs_end(crowd: Stepped) -> None:
    received = []
    crowd._extra = SimpleNamespace(announce=received.append)
    lines_moved(crowd, lambda: crowd.boot.sendall(b"ended other\nended 0\n"))
    assert received == ["ended other"]
