"""Standby: a sleeping copy of the collector, which takes its place when it is killed.

The order of lines that wait in FIFOs is known from signals (see `write_signals`), and signals end with their process.
So each goes to two processes. The standby shares the collector's open files, also those of later runs, so Linux sends
signals while nothing reads. It sleeps until the collector is dead, and only empties its queue of signals now and then.
Shared memory tells it what the collector has done already.

A collector that ends by itself, as after a mistake, ends its standby too: then boot starts a new one.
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

WAKE = signal.SIGUSR1  # from the collector, and from Linux when that one is dead
QUEUE_MAX = 500  # signals; so many wait for the standby before it is woken
RETRY_S = 1.0  # between two standbys, when they are killed
QUICK_S, QUICK_DEATHS_MAX = 0.05, 10  # after so many in a row boot has to start the collector, which waits longer
COUNTS = 1  # the place of one of these numbers: the first descriptors are no FIFOs
DIFFERENT, AGREED, NOTHING_USED = 0, 1, 2
FD, USED, SETTLED = 0, 1, 2  # places in `_noting`


class Standby:
    """`descriptors_max`: every FIFO has a lower one."""

    def __init__(self, marks: Marks, descriptors_max: int) -> None:
        signal.pthread_sigmask(signal.SIG_BLOCK, {WAKE})
        self._marks = marks
        self._used = _shared(descriptors_max)  # so many marks of each descriptor
        self._settled = _shared(descriptors_max)  # so many bytes of each stream
        self._noting = _shared(3)  # both numbers of a descriptor, while they change
        self._pid = self._waiting = self._quick_deaths = 0
        self._started_at = 0.0
        self._left: list[int] = []
        self._passed: Counter[int] = Counter()
        self._complete = False
        self.opened: dict[str, int] = {}  # FIFOs, by file name
        self._inherited = False  # they were a dead collector's

    def lives(self) -> bool:
        if self._pid and os.waitpid(self._pid, os.WNOHANG) != (0, 0):
            self._pid = 0
        return self._pid > 0

    def start(self, boot: int, pairs: Iterable[Pair]) -> bool:
        """Start one, if boot lives, which speaks on this descriptor. True: this process *is* the standby, and the
        collector is dead.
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
                self._left = [pair.fds[stream] for pair in pairs for stream in pair.order.marks]
            self._wait(collector)
            standby = True  # and the first thing that it needs is another one
        if self._pid < 0:
            self._pid, self._started_at = 0, float("inf")
        return standby

    def end(self) -> None:
        """The collector ends by itself, or goes on without."""
        if self.lives():
            os.kill(self._pid, signal.SIGKILL)
            os.waitpid(self._pid, 0)
        self._pid, self._started_at = 0, float("inf")

    # What the collector tells

    @property
    def agrees(self) -> bool:
        """Whether both processes count the same marks."""
        return self._used[COUNTS] == AGREED or not self._pid

    def count_anew(self, hear_marks: Callable[[], None]) -> None:
        """Both begin when they read `START`."""
        self._marks.restart()
        hear_marks()
        if not self.agrees:  # too many signals wait, and the collector goes on without that one
            self._used[COUNTS] = DIFFERENT

    def begin_count(self, pairs: Iterable[Pair]) -> None:
        """The collector has read `START`."""
        for pair in pairs:
            pair.order.used = [0, 0]
            for stream, fd in pair.ends():
                self._used[fd] = -pair.order.marks.count(stream)  # the standby does not know these
        self._used[COUNTS] = AGREED

    def note(self, pair: Pair) -> None:
        """The order of what is moved next is on disk: the last step before it is moved.

        The two numbers of a stream change together, or a kill would leave lines without their marks. So they are
        written ahead, and the standby finishes the change.
        """
        for stream, fd in pair.ends():
            if pair.order.used[stream] or self._settled[fd] != pair.settled[stream]:
                self._noting[USED] = self._used[fd] + pair.order.used[stream]
                self._noting[SETTLED] = pair.settled[stream]
                self._noting[FD] = fd
                self._finish_note()
        pair.order.used = [0, 0]

    def _finish_note(self) -> None:
        if fd := self._noting[FD]:
            self._used[fd] = self._noting[USED]
            self._settled[fd] = self._noting[SETTLED]
            self._noting[FD] = 0

    def drop(self, pair: Pair, fd: int) -> None:
        """The collector closes one of its descriptors, which may get a new meaning."""
        self.note(pair)
        self._settled[fd] = NOT_BEGUN

    def received(self, count: int, lost: bool) -> None:
        """The collector has read so many marks, which wait for the standby as well."""
        if lost:
            self._used[COUNTS] = DIFFERENT
        self._waiting += count
        if self._waiting > QUEUE_MAX and self._pid:
            self._waiting = 0
            os.kill(self._pid, WAKE)

    # What the standby does

    def _wait(self, collector: int) -> None:
        """Return when the collector is dead."""
        linux.wake_at_end_of_parent(WAKE)
        self._complete, dead = True, False
        self._passed.clear()
        kept = 0
        while not dead:
            dead = os.getppid() != collector  # first, so that nothing follows what is read now
            if dead:
                self._finish_note()
            self._read()
            if dead or len(self._left) >= 2 * kept:  # a resting collector leaves thousands: do not sift them each time
                self._drop_used()
                kept = len(self._left)
            if not dead:
                signal.sigwait({WAKE})
        self._complete = self._complete and self._used[COUNTS] != DIFFERENT
        quick = time.monotonic() - self._started_at < QUICK_S
        self._quick_deaths = self._quick_deaths + 1 if quick else 0
        if self._quick_deaths > QUICK_DEATHS_MAX:
            os._exit(1)
        self._started_at, self._waiting, self._inherited = 0.0, 0, True

    def _read(self) -> None:
        """Add the marks that wait to those that are left."""
        new, lost = self._marks.read()
        if lost:
            self._complete, self._used[COUNTS] = False, DIFFERENT
        marks = self._left + new
        if START in new:
            before = len(marks) - 1 - marks[::-1].index(START)
            self._passed.clear()
            self._passed.subtract(marks[:before])
            marks = [fd for fd in marks if fd != START]
            self._complete = not lost
        self._left = marks

    def _drop_used(self) -> None:
        """Keep the marks that the collector has not used."""
        marks = self._left
        counts = Counter(marks) if self._used[COUNTS] == AGREED else None
        if counts and all(self._passed[fd] + count <= self._used[fd] for fd, count in counts.items()):
            self._passed.update(counts)  # quicker than one by one
            marks = []
        self._left = []
        for fd in marks:
            if counts and self._passed[fd] < self._used[fd]:
                self._passed[fd] += 1
            else:
                self._left.append(fd)

    # What it knows when it has become the collector

    def inherit(self, folder: int, *kept: int) -> None:
        """Close what the dead collector had open, except for these and the FIFOs in this folder."""
        self.opened = opened(folder)
        linux.close_others({0, 1, 2, self._marks.fd, folder, *kept, *self.opened.values()})

    def open(self, folder: int, pairs_max: int) -> None:
        """Another collector still reads from these FIFOs. We shall go on, and need to know the order by then."""
        for file in [name + suffix for name in names(folder)[:pairs_max] for suffix in SUFFIXES]:
            with suppress(FileNotFoundError):
                self.opened[file] = os.open(file, os.O_RDONLY | os.O_NONBLOCK, dir_fd=folder)
                self._marks.ask(self.opened[file])

    def close_rest(self) -> None:
        """Their runs have ended meanwhile."""
        while self.opened:
            os.close(self.opened.popitem()[1])

    def add(self, pair: Pair) -> None:
        """The collector reads from this pair from now on. Or is it one that it has inherited?"""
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
        """The marks that the dead collector has not used, as descriptors."""
        left, self._left = self._left, []
        return left if self._complete else []


def _shared(count: int) -> memoryview:
    """So many numbers, which a forked process sees too."""
    return memoryview(mmap.mmap(-1, 8 * count)).cast("q")


def _hung_up(fd: int) -> bool:
    poll = select.poll()
    poll.register(fd, 0)
    return bool(poll.poll(0))
