"""collector.py <directory>: the process that moves the output of runs from their FIFOs into files.

Boot starts and supervises it. `pipes` describes the directory, and `collector_client` the protocol. If boot is killed,
the collector keeps running until the last program exits or the next boot's collector replaces it.

A program blocks while its FIFO is full, so a full FIFO is enlarged and read again at once. The others are read after a
short pause, which batches several lines into one read.

Read next: `fifos` (moving bytes), `write_order` (ordering stdout and stderr), `look_queue` (hundreds of busy writers),
`collector_standby` (crash recovery), `extra_collector` (the descriptor limit).
"""

from __future__ import annotations

import fcntl
import math
import os
import resource
import select
import signal
import sys
import time
from collections.abc import Callable
from contextlib import suppress

sys.path[0] = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))  # the parent directory of the package

from hwboot import proc
from hwboot.collector_standby import Standby
from hwboot.extra_collector import ExtraCollector
from hwboot.fifos import ENDED, PING, PIPE_BYTES_MAX, SUFFIXES, TARGET, Pair, names
from hwboot.look_queue import LookQueue
from hwboot.write_order import ERR, MARK_S_MAX, NONE, OUT
from hwboot.write_packets import PACKET_BYTES_MAX
from hwboot.write_signals import START, Marks

BOOT = 0  # the descriptor of the socket to boot
PAUSE_FACTOR = 3  # the pause after a pass, as a multiple of its duration
PAUSE_S_MAX = 0.03
STEADY_PASSES, STEADY_PAUSE_S = 8, 0.01  # the minimum pause after this many back-to-back passes
READS_PER_S, WAIT_S_MAX = 1000, 1.0  # for steady writers
SHORT_PAUSE_S = 0.00005  # while the order is uncertain
BEHIND_S_MAX = 0.3  # after a lost mark, each write takes the next one's mark until the program pauses
READ_BYTES = 1 << 16  # a larger buffer would need a fresh allocation for each read
RETRY_S, DISCARD_S = 0.1, 1.0  # on a full disk
DESCRIPTORS_MAX = 1 << 17  # if the limit allows
OWN_DESCRIPTORS = 32  # reserved for purposes other than FIFOs


class Collector:
    """`folder` is a descriptor, because the home may move. All collectors of a home share `lock`."""

    def __init__(self, folder: int, lock: int, marks: Marks, standby: Standby | None = None) -> None:
        self._folder, self._lock, self._marks, self._standby = folder, lock, marks, standby
        self._streams_max = streams_max()
        self._extra: ExtraCollector | None = None
        self._pairs: dict[str, Pair] = {}
        self._streams: dict[int, tuple[Pair, int]] = {}  # by descriptor
        self._poll = select.epoll()
        self._devnull = os.open(os.devnull, os.O_WRONLY)
        self._copies = os.pipe2(os.O_CLOEXEC), os.pipe2(os.O_CLOEXEC)  # for peeking into FIFOs with `tee`
        self._copy_bytes = self._enlarge_copies()
        self._boot_alive = True
        self._control_input = b""
        self._stuck: set[Pair] = set()
        self._queue = LookQueue(READS_PER_S, WAIT_S_MAX)
        self._written: set[int] = set()  # descriptors with new marks; epoll does not report a blocked write

    def _enlarge_copies(self) -> int:
        """Enlarge the peek pipes and return their capacity. Linux denies large pipes to a user with many."""
        with suppress(OSError):
            for copy in self._copies:
                fcntl.fcntl(copy[0], fcntl.F_SETPIPE_SZ, PIPE_BYTES_MAX)
        return min(fcntl.fcntl(copy[0], fcntl.F_GETPIPE_SZ) for copy in self._copies)

    def close(self) -> None:
        """Close the epoll instance. The standby inherits or closes all other descriptors."""
        with suppress(OSError):  # a standby that died while taking over has already closed it
            self._poll.close()

    def _spares(self) -> list[str]:
        """The pairs that no run uses yet. A killed collector may not have reported them to boot as open."""
        files = set(os.listdir(f"/proc/self/fd/{self._folder}"))
        return [name for name in names(self._folder) if name + SUFFIXES[OUT] + TARGET not in files]

    def run(self, names: list[str]) -> bool:
        """Collect from these pairs and later ones, until boot is gone and the last program has exited.

        Returns True in the standby, after the collector was killed.
        """
        self._poll.register(BOOT, select.EPOLLIN)
        self._initial_names = set(names)  # boot may also announce some of them
        count = self._streams_max // len(SUFFIXES)
        if names[count:]:
            self._start_extra(names[count:])
        for name in names[:count]:
            self._add(name)
        if self._standby:
            self._standby.close_unclaimed()
            self._assign_marks(self._standby.left())
            if self._maintain_standby(self._standby):
                return True
            write_pid(self._lock)
            self.send(f"up {os.getpid()}", *self._spares())
        due: set[Pair] = set()
        passes, resumed_at = 0, 0.0
        while self._boot_alive or self._pairs or self._extra:
            if self._standby and self._maintain_standby(self._standby):
                return True
            ready = self._poll.poll(0 if due else self._idle_s())
            began_at = time.monotonic()
            passes = passes + 1 if began_at - resumed_at < STEADY_PAUSE_S else 0
            due = self._collect(due | self._stuck | self._due_pairs(ready, began_at))
            if not due:
                min_s = max(STEADY_PAUSE_S, self._queue.wait_s) if passes >= STEADY_PASSES else 0.0
                self._pause(min(max(min_s, PAUSE_FACTOR * (time.monotonic() - began_at)), PAUSE_S_MAX))
                resumed_at = time.monotonic()
            elif since := min(pair.ambiguous_since for pair in due):
                time.sleep(min(max(SHORT_PAUSE_S, time.monotonic() - since), PAUSE_S_MAX))
        return False

    def _idle_s(self) -> float | None:
        """The epoll timeout; None to wait indefinitely."""
        idle_s = min(self._queue.first() - time.monotonic(), RETRY_S if self._stuck else math.inf)
        return max(0.0, idle_s) if idle_s < math.inf else None

    def _due_pairs(self, ready: list[tuple[int, int]], now: float) -> set[Pair]:
        """Handle epoll events, and return the pairs that are due to be read."""
        due: set[Pair] = set()
        self._read_marks()
        for fd, event in ready:
            if fd in self._streams:
                pair, stream = self._streams[fd]
                pair.silent[stream] = False
                if event & select.EPOLLHUP:
                    pair.hung_up[stream] = True
                if self._queue.postpone(pair.name, now):
                    self._written.add(fd)
                else:
                    due.add(pair)
            elif fd == BOOT:
                due.update(self._read_boot())
            elif self._extra and fd == self._extra.fileno():
                self._read_extra(self._extra)
        until = now if self._boot_alive else math.inf  # flush the queue if a successor may come: see `main`
        due.update(self._pairs[name] for name in self._queue.take(until))
        return due.union(self._urgent_pairs())

    def _urgent_pairs(self) -> list[Pair]:
        """The queued pairs that have written more and can no longer wait for their turn."""
        written, self._written = self._written, set()
        streams = filter(None, map(self._streams.get, written))
        return [pair for pair, stream in streams if pair.name in self._queue and pair.is_urgent(stream)]

    def _collect(self, pairs: set[Pair]) -> set[Pair]:
        """Move the output of these pairs, and return those that must be read again at once."""
        self._read_marks()
        return {pair for pair in pairs if self._try_move(pair)}

    def _pause(self, pause_s: float) -> None:
        """Let output accumulate, but wake up for boot, because a start may be waiting for its FIFOs."""
        if self._boot_alive:
            select.select([BOOT], [], [], pause_s)
        else:
            time.sleep(pause_s)

    def _maintain_standby(self, standby: Standby) -> bool:
        """Keep a standby running and in sync. Returns True in the standby, after the collector has died."""
        if not standby.lives() and standby.start(BOOT, self._pairs.values()):
            return True
        if not standby.agrees:
            standby.resync_counts(self._read_marks)
        return False

    def _read_boot(self) -> list[Pair]:
        """Open newly announced pairs. Returns the pairs of ended runs, whose last lines boot is waiting for."""
        data = b""
        with suppress(ConnectionError):
            data = os.read(BOOT, 65536)
        if not data:
            self._boot_alive = False
            self._poll.unregister(BOOT)
            # Linux reports a hang-up only if the FIFO has had a writer since we opened it.
            for fd, (pair, stream) in self._streams.items():
                if pair.has_writer(stream):  # otherwise already reported, and a second mark would count as a write
                    os.close(os.open(f"/proc/self/fd/{fd}", os.O_WRONLY | os.O_NONBLOCK))
            if self._extra:
                self._extra.leave()
        *lines, self._control_input = (self._control_input + data).split(b"\n")
        opened, ended = [], []
        for name in map(bytes.decode, lines):
            if name == PING:
                (self._extra.announce if self._extra else self.send)(PING)
                continue
            if name.startswith(ENDED):
                if ended_pair := self._pairs.get(name.removeprefix(ENDED)):
                    ended.append(ended_pair)
                elif self._extra:
                    self._extra.announce(name)
                continue
            if name not in self._initial_names and len(self._streams) + len(SUFFIXES) > self._streams_max:
                (self._extra or self._start_extra([])).announce(name)
                continue
            if name not in self._initial_names:
                self._add(name)
            opened.append(name)
        self.send(*opened)
        return ended

    def _start_extra(self, names: list[str]) -> ExtraCollector:
        if self._standby:
            self._standby.end()  # it could not take over our child processes
        self._extra = ExtraCollector(
            lambda: Collector(self._folder, self._lock, Marks()).run(names), self._folder, self._lock
        )
        self._poll.register(self._extra, select.EPOLLIN)
        return self._extra

    def _read_extra(self, extra: ExtraCollector) -> None:
        lines = extra.receive()
        if lines is None and self._boot_alive:
            sys.exit("an additional output collector exited")  # boot starts all of them again
        if lines is None:
            self._extra = None
        self.send(*(lines or ()))

    def send(self, *lines: str) -> None:
        """Send lines to boot."""
        with suppress(OSError):  # boot is dead
            os.write(BOOT, b"".join(line.encode() + b"\n" for line in lines))

    def _add(self, name: str) -> None:
        pair = Pair(self._folder, name, self._standby.opened if self._standby else {})
        for stream, fd in pair.ends():
            self._pairs[name] = pair
            self._streams[fd] = (pair, stream)
            self._marks.ask(fd)
            self._poll.register(fd, select.EPOLLIN | select.EPOLLET)
        pair.fresh = any(map(pair.waiting, (OUT, ERR)))  # written while there was no collector
        if self._standby:
            self._standby.add(pair)

    def _try_move(self, pair: Pair) -> bool:
        """Contain errors, so that they stop neither this program's output nor that of the others."""
        try:
            return self._move(pair)
        except Exception as error:
            sys.excepthook(type(error), error, error.__traceback__)
            should_retry, pair.simple = not pair.simple, True
            return should_retry

    def _move(self, pair: Pair) -> bool:
        """Move a program's output. Returns whether the pair must be read again at once."""
        self._queue.looked(pair.name, time.monotonic())
        if any(pair.hung_up) and not any(map(pair.waiting, (OUT, ERR))):
            self._stuck.discard(pair)
            self._close(pair)
            return False
        pair.begin()
        marks = len(pair.order.marks)
        turns = self._turns(pair) if pair.move() else []
        pair.record_order(turns)
        pair.note_room(marks)
        if self._standby:
            self._standby.note(pair)
        waited = bool(turns) and pair.order.waits_for != NONE
        if waited:
            self._make_room(pair)
        if not pair.move():
            self._stuck.add(pair)
            if time.monotonic() - pair.stuck_since > DISCARD_S:
                pair.give_up(self._devnull)
            return False
        self._stuck.discard(pair)
        if turns:
            self._read_marks()
            pair.order.moved([0 if pair.silent[stream] else pair.waiting(stream) for stream in (OUT, ERR)])
        if not pair.ambiguous_since and any(pair.hung_up):
            self._close(pair)
        return waited or pair.ambiguous_since > 0

    def _make_room(self, pair: Pair) -> None:
        """Enlarge the FIFOs while their program is blocked."""
        if self._copy_bytes < PIPE_BYTES_MAX:
            self._copy_bytes = self._enlarge_copies()
        if min(pair.pages) * PACKET_BYTES_MAX < self._copy_bytes:
            self._resize(pair, (1 - pair.order.waits_for, pair.order.waits_for))

    def _resize(self, pair: Pair, streams: tuple[int, int]) -> None:
        """Try to resize the FIFOs to the capacity of a peek pipe."""
        before = list(pair.pages)
        for stream in streams:
            pair.resize(stream, self._copy_bytes)
        if pair.pages != before:
            pair.order.resized(pair.pages)

    def _read_marks(self) -> None:
        fds, lost = self._marks.read()
        if not fds and not lost:
            return
        self._assign_marks(fds)
        self._written.update(self._streams if lost else fds)
        for pair in self._pairs.values() if lost else ():
            pair.fresh = True
        if self._standby:
            self._standby.received(len(fds), lost)

    def _assign_marks(self, marks: list[int]) -> None:
        for fd in marks:
            if fd in self._streams:
                pair, stream = self._streams[fd]
                pair.order.marks.append(stream)
            elif fd == START and self._standby:
                self._standby.begin_count(self._pairs.values())

    def _turns(self, pair: Pair) -> list[tuple[int, int]]:
        """The segments to move, in order. Empty while the order is uncertain, in which case the caller retries."""
        both = min(pair.fds) >= 0
        if both and max(pair.pages) * PACKET_BYTES_MAX > self._copy_bytes:  # a peek would be incomplete
            self._resize(pair, (OUT, ERR))
        if pair.simple or not both or max(pair.pages) * PACKET_BYTES_MAX > self._copy_bytes:
            pair.order.drop_marks()
            pair.ambiguous_since = 0.0
            return [(stream, size) for stream in (OUT, ERR) if (size := pair.waiting(stream))]
        packets = self._snapshot(pair)
        now = time.monotonic()
        seen = packets and (len(pair.order.marks), *map(len, packets))
        if not (seen and pair.ambiguous_since and seen == pair.seen):
            pair.earlier_quiet_s = pair.earlier_quiet_s + pair.quiet_s if pair.ambiguous_since else 0.0
            pair.seen, pair.ambiguous_since = seen, now
        pair.quiet_s = now - pair.ambiguous_since
        if not packets:
            return []
        if pair.fresh:
            pair.order.drop_old_marks(packets)
        lacks_marks = pair.fresh or (pair.quiet_s > 0 and pair.earlier_quiet_s > BEHIND_S_MAX)
        turns = pair.order.turns(packets, MARK_S_MAX if lacks_marks else pair.quiet_s)
        pair.fresh = False
        if sum(size for _, size in turns) == sum(map(len, packets[OUT] + packets[ERR])):
            pair.ambiguous_since = 0.0
        return turns

    def _snapshot(self, pair: Pair) -> tuple[list[bytes], list[bytes]] | None:
        """Peek at the pending packets. Returns None if the program has written since the marks were last read."""
        count = len(pair.order.marks)
        sizes = [pair.copy(OUT, self._copies[OUT][1]), pair.copy(ERR, self._copies[ERR][1])]
        ended = [stream for stream in (OUT, ERR) if all(sizes) and not pair.has_writer(stream)]
        self._read_marks()
        if len(pair.order.marks) == count:
            for stream in ended:
                pair.order.drop_hang_up(stream)
            return self._packets(OUT, sizes[OUT]), self._packets(ERR, sizes[ERR])
        for stream in (OUT, ERR):
            while sizes[stream] > 0:
                sizes[stream] -= os.splice(self._copies[stream][0], self._devnull, sizes[stream])
        return None

    def _packets(self, stream: int, missing: int) -> list[bytes]:
        """Read a peek pipe, preserving the packet boundaries."""
        packets = []
        while missing > 0:
            packets.append(os.read(self._copies[stream][0], READ_BYTES))
            missing -= len(packets[-1])
        return packets

    def _close(self, pair: Pair) -> None:
        for stream, fd in enumerate(pair.fds):
            if pair.hung_up[stream] and fd >= 0 and not pair.waiting(stream):
                fcntl.fcntl(fd, fcntl.F_SETFL, os.O_NONBLOCK)
                self._read_marks()  # the hang-up's mark must not count for the next FIFO with this descriptor
                pair.order.drop_marks()  # a single stream needs no ordering
                if self._standby:
                    self._standby.drop(pair, fd)
                self._poll.unregister(fd)
                del self._streams[fd]
                pair.close(stream)
        if max(pair.fds) < 0:
            del self._pairs[pair.name]
            self._queue.forget(pair.name)


def descriptors_max() -> int:
    """The descriptor limit of one collector."""
    return min(resource.getrlimit(resource.RLIMIT_NOFILE)[0], DESCRIPTORS_MAX)


def streams_max() -> int:
    return descriptors_max() - OWN_DESCRIPTORS


def acquire_lock(path: str, prepare: Callable[[], None]) -> int:
    """Take the home's collector lock, killing any collector that an earlier boot left behind.

    `prepare` is called before the kill. Extra collectors share the returned lock, so it is free only when all have
    exited.
    """
    prepared = False
    lock = os.open(path + "/lock", os.O_RDWR | os.O_CREAT, 0o600)
    while True:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            break
        except BlockingIOError:
            if not prepared:
                prepare()
            prepared = True
            fields = os.pread(lock, 100, 0).split()
            if len(fields) == 2:
                proc.signal_all([(int(fields[0]), int(fields[1]))], signal.SIGKILL)
            time.sleep(0.002)
    return lock


def write_pid(lock: int) -> None:
    """Write our PID and start time to the lock file."""
    os.truncate(lock, 0)
    os.pwrite(lock, b"%d %d" % (os.getpid(), proc.stat(os.getpid())[3]), 0)


def main(path: str) -> None:
    directory, marks = os.open(path, os.O_PATH | os.O_DIRECTORY), Marks()
    standby = Standby(marks, descriptors_max())

    def prepare() -> None:
        """Start receiving marks before the old collector is killed, and give it time to move older output."""
        standby.open(directory, streams_max() // len(SUFFIXES))
        time.sleep(2 * PAUSE_S_MAX)

    lock = acquire_lock(path, prepare)
    collector = Collector(directory, lock, marks, standby)
    try:
        while collector.run(names(directory)):
            collector.close()
            standby.inherit(directory, lock)
            collector = Collector(directory, lock, marks, standby)
    finally:
        standby.end()


if __name__ == "__main__":
    main(sys.argv[1])
