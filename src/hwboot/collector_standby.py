"""The standby: a sleeping fork of the collector that takes over when the collector is killed.

The order of pending lines is known only from queued signals (see `write_signals`), which die with their process. So
each signal goes to both processes. The standby shares the collector's descriptor table, including the FIFOs of later
runs, so Linux keeps signalling while nothing reads. It wakes only to drain its signal queue, or when the collector
dies. Shared memory records the collector's progress.

A collector that exits by itself, for example after an error, kills its standby, and boot starts a new one.
"""

from __future__ import annotations

import mmap
import os
import select
import signal
import time
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import suppress

from hwboot import linux
from hwboot.fifos import NOT_BEGUN, SUFFIXES, Pair, names, opened
from hwboot.write_signals import START, Marks

WAKE = signal.SIGUSR1  # sent by the collector, or by Linux when the collector dies
QUEUE_MAX = 500  # signals that may queue up before the standby is woken
RETRY_S = 1.0  # the minimum interval between standby starts
QUICK_S, QUICK_DEATHS_MAX = 0.05, 10  # after this many in a row, exit and leave the restart to boot, which backs off
COUNTS = 1  # the index of the sync state in `_used`; low descriptors are never FIFOs
DIFFERENT, AGREED, NOTHING_USED = 0, 1, 2
FD, USED, SETTLED = 0, 1, 2  # indices into `_write_ahead`


class Standby:
    """The state shared by a collector and its standby. All FIFO descriptors are below `descriptors_max`."""

    def __init__(self, marks: Marks, descriptors_max: int) -> None:
        signal.pthread_sigmask(signal.SIG_BLOCK, {WAKE})
        self._marks = marks
        self._used = _shared_array(descriptors_max)  # consumed marks, by descriptor
        self._settled = _shared_array(descriptors_max)  # bytes with a settled order, by descriptor
        self._write_ahead = _shared_array(3)  # a write-ahead copy of both numbers for one descriptor
        self._pid = self._queued = self._quick_deaths = 0
        self._started_at = 0.0
        self._unused_marks: list[int] = []
        self._passed: Counter[int] = Counter()
        self._complete = False
        self.opened: dict[str, int] = {}  # FIFOs, by file name
        self._inherited = False  # they come from a dead collector

    def lives(self) -> bool:
        if self._pid and os.waitpid(self._pid, os.WNOHANG) != (0, 0):
            self._pid = 0
        return self._pid > 0

    def start(self, boot: int, pairs: Iterable[Pair]) -> bool:
        """Fork a standby, unless boot has closed its socket `boot`.

        Returns True in the standby, after the collector has died.
        """
        standby = False
        while time.monotonic() - self._started_at >= RETRY_S and not _hung_up(boot):
            self._started_at = time.monotonic()
            self._used[COUNTS] = NOTHING_USED
            collector = os.getpid()
            self._pid = linux.fork_with_descriptors()
            if self._pid:
                break
            if not standby:
                self._unused_marks = [pair.fds[stream] for pair in pairs for stream in pair.order.marks]
            self._wait(collector)
            standby = True  # it now needs a standby of its own
        if self._pid < 0:
            self._pid, self._started_at = 0, float("inf")
        return standby

    def end(self) -> None:
        """Kill the standby and start no other."""
        if self.lives():
            os.kill(self._pid, signal.SIGKILL)
            os.waitpid(self._pid, 0)
        self._pid, self._started_at = 0, float("inf")

    # Called by the collector

    @property
    def agrees(self) -> bool:
        """Whether both processes count the same marks."""
        return self._used[COUNTS] == AGREED or not self._pid

    def resync_counts(self, hear_marks: Callable[[], None]) -> None:
        """Resynchronise: both processes restart their counts when they read `START`."""
        self._marks.restart()
        hear_marks()
        if not self.agrees:  # the signal queue overflowed, so the collector continues without `START`
            self._used[COUNTS] = DIFFERENT

    def begin_count(self, pairs: Iterable[Pair]) -> None:
        """Restart the counts, after the collector has read `START`."""
        for pair in pairs:
            pair.order.used = [0, 0]
            for stream, fd in pair.ends():
                self._used[fd] = -pair.order.marks.count(stream)  # the standby has not seen these
        self._used[COUNTS] = AGREED

    def note(self, pair: Pair) -> None:
        """Share a pair's progress, after its order is on disk and just before its bytes are moved.

        The two numbers of a stream must change atomically, or a kill would leave lines without their marks. So they are
        written ahead, and the standby completes an interrupted update.
        """
        for stream, fd in pair.ends():
            if pair.order.used[stream] or self._settled[fd] != pair.settled[stream]:
                self._write_ahead[USED] = self._used[fd] + pair.order.used[stream]
                self._write_ahead[SETTLED] = pair.settled[stream]
                self._write_ahead[FD] = fd
                self._finish_note()
        pair.order.used = [0, 0]

    def _finish_note(self) -> None:
        if fd := self._write_ahead[FD]:
            self._used[fd] = self._write_ahead[USED]
            self._settled[fd] = self._write_ahead[SETTLED]
            self._write_ahead[FD] = 0

    def drop(self, pair: Pair, fd: int) -> None:
        """Reset a descriptor that the collector is closing, since its number may be reused."""
        self.note(pair)
        self._settled[fd] = NOT_BEGUN

    def received(self, count: int, lost: bool) -> None:
        """Count the marks that are also queued for the standby, and wake it when there are too many."""
        if lost:
            self._used[COUNTS] = DIFFERENT
        self._queued += count
        if self._queued > QUEUE_MAX and self._pid:
            self._queued = 0
            os.kill(self._pid, WAKE)

    # Run by the standby

    def _wait(self, collector: int) -> None:
        """Track marks until the collector dies."""
        linux.set_parent_death_signal(WAKE)
        self._complete, dead = True, False
        self._passed.clear()
        kept = 0
        while not dead:
            dead = os.getppid() != collector  # checked first, so that the read below is final
            if dead:
                self._finish_note()
            self._read()
            if dead or len(self._unused_marks) >= 2 * kept:  # amortised: a paused collector leaves thousands of marks
                self._drop_used()
                kept = len(self._unused_marks)
            if not dead:
                signal.sigwait({WAKE})
        self._complete = self._complete and self._used[COUNTS] != DIFFERENT
        quick = time.monotonic() - self._started_at < QUICK_S
        self._quick_deaths = self._quick_deaths + 1 if quick else 0
        if self._quick_deaths > QUICK_DEATHS_MAX:
            os._exit(1)
        self._started_at, self._queued, self._inherited = 0.0, 0, True

    def _read(self) -> None:
        """Append newly queued marks to the unconsumed ones."""
        new, lost = self._marks.read()
        if lost:
            self._complete, self._used[COUNTS] = False, DIFFERENT
        marks = self._unused_marks + new
        if START in new:
            before = len(marks) - 1 - marks[::-1].index(START)
            self._passed.clear()
            self._passed.subtract(marks[:before])
            marks = [fd for fd in marks if fd != START]
            self._complete = not lost
        self._unused_marks = marks

    def _drop_used(self) -> None:
        """Drop the marks that the collector has consumed."""
        marks = self._unused_marks
        counts = Counter(marks) if self._used[COUNTS] == AGREED else None
        if counts and all(self._passed[fd] + count <= self._used[fd] for fd, count in counts.items()):
            self._passed.update(counts)  # quicker than one by one
            marks = []
        self._unused_marks = []
        for fd in marks:
            if counts and self._passed[fd] < self._used[fd]:
                self._passed[fd] += 1
            else:
                self._unused_marks.append(fd)

    # Used while taking over

    def inherit(self, folder: int, *kept: int) -> None:
        """Close the dead collector's descriptors, except `kept` and the FIFOs in this directory."""
        self.opened = opened(folder)
        linux.close_others({0, 1, 2, self._marks.fd, folder, *kept, *self.opened.values()})

    def open(self, folder: int, pairs_max: int) -> None:
        """Open FIFOs that another collector still reads, so that the order is known when we replace it."""
        for file in [name + suffix for name in names(folder)[:pairs_max] for suffix in SUFFIXES]:
            with suppress(FileNotFoundError):
                self.opened[file] = os.open(file, os.O_RDONLY | os.O_NONBLOCK, dir_fd=folder)
                self._marks.ask(self.opened[file])

    def close_unclaimed(self) -> None:
        """Close the FIFOs whose runs have ended in the meantime."""
        while self.opened:
            os.close(self.opened.popitem()[1])

    def add(self, pair: Pair) -> None:
        """Register a pair that the collector starts reading, and restore its progress if it was inherited."""
        before = [self.opened.pop(pair.name + suffix, None) for suffix in SUFFIXES]
        if not self._inherited or before == [None, None]:
            self.note(pair)
            pair.fresh = pair.fresh or before != [None, None]
            return
        for stream, fd in pair.ends():
            pair.settled[stream] = self._settled[fd]
        if self._complete and NOT_BEGUN not in pair.settled:
            pair.fresh = False

    def left(self) -> list[int]:
        """Take the marks that the dead collector had not consumed, as descriptors."""
        marks, self._unused_marks = self._unused_marks, []
        return marks if self._complete else []


def _shared_array(count: int) -> memoryview:
    """An array of integers that is shared with forked processes."""
    return memoryview(mmap.mmap(-1, 8 * count)).cast("q")


def _hung_up(fd: int) -> bool:
    poll = select.poll()
    poll.register(fd, 0)
    return bool(poll.poll(0))
