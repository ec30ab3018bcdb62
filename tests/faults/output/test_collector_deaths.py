"""The collector is killed before each line of its code in turn, and its standby keeps the order of the output.

A kill from outside hits the gap between two given lines once in thousands of tries. Here the test is boot and the
program, and the collector kills itself.
"""

import fcntl
import os
import signal
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack
from itertools import accumulate, count
from pathlib import Path

import psutil
import pytest

import hwboot
from headworks.host.output.stream_order import in_write_order
from hwboot.collector_standby import QUICK_DEATHS_MAX, QUICK_S
from hwboot.fifos import SUFFIXES, TARGET
from support.boot import PYTHON
from support.processes import started
from support.waiting import TIMEOUT_S, wait_for

pytestmark = pytest.mark.slow

# After SIGUSR2, counts lines from the call given in the file `death`, and prints "rests" if it survives.
# At SIGHUP it loses a mark.
MORTAL = """
import os, signal, sys
sys.path.insert(0, sys.argv[1])
from hwboot import collector

def arm(*_):
    begin, lines = open(sys.argv[2] + "/death").read().split()
    pid, left, counts = os.getpid(), int(lines), False

    def trace(frame, event, _):
        nonlocal left, counts
        counts |= frame.f_code.co_name == begin
        if os.getpid() != pid or counts and frame.f_code.co_name == "_pause":
            sys.settrace(None)
            if os.getpid() == pid:
                os.write(0, b"rests\\n")
        elif frame.f_code.co_filename.endswith(("collector.py", "collector_standby.py", "fifos.py")):
            left -= counts and event == "line"
            if left < 0:
                os.write(0, b"dies %s:%d\\n" % (frame.f_code.co_name.encode(), frame.f_lineno))
                os.kill(pid, signal.SIGKILL)
            return trace

    sys.settrace(trace)

signal.signal(signal.SIGUSR2, arm)
signal.signal(signal.SIGHUP, lambda *_: signal.sigwait({signal.SIGRTMIN}))
collector.main(sys.argv[2])
"""


class Run:
    """One pair of FIFOs, and the collectors that read it."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self._folder, self._files = folder, [folder / "stdout", folder / "stderr"]
        self._fifos: list[int] = []
        self._written: list[int] = []  # the stream of each line
        for suffix, file in zip(SUFFIXES, self._files, strict=True):
            file.touch()
            os.mkfifo(folder / f"1{suffix}")
            os.symlink(file, folder / f"1{suffix}{TARGET}")
            self._fifos.append(os.open(folder / f"1{suffix}", os.O_RDWR))
            stack.callback(os.close, self._fifos[-1])
            fcntl.fcntl(self._fifos[-1], fcntl.F_SETFL, os.O_DIRECT)
        ours, peer = map(stack.enter_context, socket.socketpair())
        ours.settimeout(TIMEOUT_S)
        self._said = stack.enter_context(ours.makefile())
        argv = [*PYTHON, "-c", MORTAL, str(Path(hwboot.__file__).parents[1]), str(folder)]
        stack.enter_context(started(argv, stdin=peer))
        self.await_collector()

    def hear(self) -> list[str]:
        return self._said.readline().split()

    def await_collector(self) -> None:
        word, pid = self.hear()
        assert word == "up"
        self.collector = int(pid)

    def standby(self) -> int:
        return int(Path(f"/proc/{self.collector}/task/{self.collector}/children").read_text())

    def arm(self, pid: int, begin: str, lines: int) -> None:
        (self._folder / "death").write_text(f"{begin} {lines}")
        os.kill(pid, signal.SIGUSR2)

    def write(self, streams: str) -> None:
        """A numbered line to each: 1 is stdout, 2 is stderr."""
        for stream in (int(digit) - 1 for digit in streams):
            os.write(self._fifos[stream], b"%d\n" % len(self._written))
            self._written.append(stream)

    def is_moved(self) -> bool:
        size = sum(len(f"{number}\n") for number in range(len(self._written)))
        return sum(file.stat().st_size for file in self._files) >= size

    def check(self, when: object) -> None:
        """Wait until the collector is idle, then check that each line appears once and in order."""
        wait_for(self.is_moved, "all output")
        wait_for(lambda: psutil.Process(self.collector).status() == psutil.STATUS_SLEEPING, "the end of the look")
        entries = []
        for stream, file in enumerate(self._files):
            lines = file.read_bytes().splitlines(keepends=True)
            entries += [(stream, end, int(line)) for end, line in zip(accumulate(map(len, lines)), lines, strict=True)]
        assert in_write_order(entries, self._files[0]) == list(range(len(self._written))), when


@pytest.fixture
def run(tmp_path: Path) -> Iterator[Run]:
    with ExitStack() as stack:
        yield Run(tmp_path, stack)


def turns() -> Iterator[int]:
    """0, 1, 2 …, with pauses: standbys give up when too many die quickly in a row."""
    for turn in count():
        if turn % (QUICK_DEATHS_MAX // 2) == 0:
            time.sleep(QUICK_S)
        yield turn


@pytest.mark.parametrize("streams", ["121", *(pytest.param(more, marks=pytest.mark.slow) for more in ("1", "2112"))])
def test_a_collector_crash_during_a_poll_keeps_line_order(run: Run, streams: str) -> None:
    places = set()
    for lines in turns():
        os.kill(run.collector, signal.SIGSTOP)
        run.write(streams)
        run.arm(run.collector, "_collect", lines)
        os.kill(run.collector, signal.SIGCONT)
        word, *position = run.hear()
        if word == "rests":
            break
        run.write("12121")
        run.await_collector()
        run.check(position)
        places.add(position[0].partition(":")[0])
    assert places >= {"_snapshot", "record_order", "note", "_splice"}


def test_a_collector_crash_during_a_takeover_keeps_line_order(run: Run) -> None:
    """From the moment at which the standby has a standby of its own."""
    places = set()
    for lines in turns():
        os.kill(run.collector, signal.SIGSTOP)
        run.write("2112")
        run.arm(run.standby(), "inherit", lines)
        os.kill(run.collector, signal.SIGKILL)
        while (reply := run.hear())[0] == "up":
            pass
        if reply == ["rests"]:
            break
        run.write("12121")
        run.await_collector()
        run.check(reply)
        places.add(reply[1].partition(":")[0])
    assert places >= {"inherit", "add", "begin_count", "note"}


def test_a_lost_mark_does_not_shift_the_lines_of_a_steady_program_for_ever(run: Run) -> None:
    os.kill(run.collector, signal.SIGSTOP)
    run.write("1")
    os.kill(run.collector, signal.SIGHUP)
    os.kill(run.collector, signal.SIGCONT)

    def keeps_up() -> bool:
        if not (is_moved := run.is_moved()):
            run.write("1")
        return is_moved

    wait_for(keeps_up, "a line that does not wait for the next one")
    run.write("12121")
    run.check("after a lost mark")
