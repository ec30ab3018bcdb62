"""The loop of the collector, in this process and without signals of writes: what it moves, and how long it rests."""

from __future__ import annotations

import os
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from hwboot import collector
from hwboot.fifos import ERR, OUT, PAIR_REST_S, SUFFIXES, TARGET


class NoMarks:
    """Signals would reach pytest."""

    def ask(self, fd: int) -> None:
        """None will come."""

    def read(self) -> tuple[list[int], bool]:
        return [], False


class Stepped(collector.Collector):
    """Instead of each rest it takes the next step of a test, and it ends after the last."""

    def __init__(self, path: Path, runs: int, closing: ExitStack) -> None:
        self.path, self.names, self.rests = path, [str(number) for number in range(runs)], list[float]()
        self.writers = {}
        for name in self.names:
            for stream, suffix in enumerate(SUFFIXES):
                os.mkfifo(path / f"{name}{suffix}")
                (path / f"{name}{suffix}{TARGET}").symlink_to(f"log{name}{suffix}")
                self.writers[name, stream] = closing.enter_context((path / f"{name}{suffix}").open("r+b", buffering=0))
        super().__init__(os.open(path, os.O_PATH | os.O_DIRECTORY), -1, NoMarks())  # type: ignore[arg-type]
        closing.callback(self._close_all)

    def take(self, *steps: Callable[[], object]) -> None:
        self._steps = iter(steps)
        with suppress(StopIteration):
            self.run(self.names)

    def _rest(self, rest_s: float) -> None:
        self.rests.append(rest_s)
        next(self._steps)()

    def _close_all(self) -> None:
        self.close()
        for fd in (*self._streams, *self._copies[OUT], *self._copies[ERR], self._nothing, self._folder):
            os.close(fd)


@pytest.fixture
def closing(monkeypatch: pytest.MonkeyPatch) -> Iterator[ExitStack]:
    """Beside a boot that lives and says nothing."""
    with ExitStack() as stack:
        own, _ = map(stack.enter_context, socket.socketpair())
        monkeypatch.setattr(collector, "BOOT", own.fileno())
        yield stack


def test_a_silent_stream_is_read_again_when_epoll_names_it(tmp_path: Path, closing: ExitStack) -> None:
    stepped = Stepped(tmp_path, 1, closing)
    stepped.writers["0", OUT].write(b"one\n")
    stepped.take(lambda: stepped.writers["0", ERR].write(b"two\n"))
    assert [(tmp_path / f"log0{suffix}").read_bytes() for suffix in SUFFIXES] == [b"one\n", b"two\n"]


@pytest.mark.parametrize(("runs", "rest_s"), [(2, collector.REST_S_MAX), (100, 100 * PAIR_REST_S)])
def test_a_look_at_many_programs_allows_a_longer_rest(
    tmp_path: Path, closing: ExitStack, monkeypatch: pytest.MonkeyPatch, runs: int, rest_s: float
) -> None:
    monkeypatch.setattr(collector, "REST_SHARE", 1e9)  # as if each look took long
    stepped = Stepped(tmp_path, runs, closing)
    for name in stepped.names:
        stepped.writers[name, OUT].write(b"line\n")
    stepped.take()
    assert stepped.rests == [pytest.approx(rest_s)]
