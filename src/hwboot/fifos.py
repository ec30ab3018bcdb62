"""Fifos: the two FIFOs of one run, as the collector sees them, and the files into which their bytes are moved.

Each stream has a file of its own. Where a program changes from one stream to the other, a record in `<file of
stdout>.order` says how long both files are there: time, bytes of stdout, bytes of stderr (`dQQ`). It is written before
the bytes behind it are moved, so a reader of those bytes can know their order.

`splice` moves bytes within the kernel: when the collector is killed they are in the FIFO or in the file, never in both
and never in neither. The next collector learns from the records which order its predecessor had settled.

A full disk ends no program, and makes it wait for a second at most: then what waits is given up, and the file goes on
behind a hole of that size, which takes no room and tells how much is missing.
"""

from __future__ import annotations

import errno
import fcntl
import os
import select
import struct
import time
from array import array
from collections.abc import Iterator, Mapping
from contextlib import suppress
from operator import lt

from hwboot import linux
from hwboot.write_order import ERR, NONE, OUT, WriteOrder
from hwboot.write_packets import PACKET_BYTES_MAX

SUFFIXES = (".out", ".err")
TARGET, ORDER = ".to", ".order"
ENDED = "ended "  # before the name of a pair, from boot to the collector
RECORD = struct.Struct("dQQ")
BLOCK_BYTES = 4096  # of a disk
PIPE_BYTES_MAX = 1 << 20  # what Linux allows without privileges
FIONREAD = 0x541B
NOT_BEGUN = -1
FULL_SHARE = 0.75  # of a FIFO: then it is read at once, so that its program need not wait


def blocks(size: int) -> int:
    """Up to the next block of the disk."""
    return -(-size // BLOCK_BYTES) * BLOCK_BYTES


def waiting_bytes(fifo: int) -> int:
    """How many bytes are in the FIFO with this descriptor."""
    count = array("i", [0])  # with `bytes`, Python would raise and catch an exception first
    fcntl.ioctl(fifo, FIONREAD, count)
    return count[0]


def names(folder: int) -> list[str]:
    """Of all pairs in this folder."""
    here = os.listdir(f"/proc/self/fd/{folder}")
    return sorted({name.removesuffix(SUFFIXES[OUT]) for name in here if name.endswith(SUFFIXES[OUT])})


def opened(folder: int) -> dict[str, int]:
    """The FIFOs of this folder from which this process can read: {file name: descriptor}."""
    place, found = os.readlink(f"/proc/self/fd/{folder}"), {}
    for fd in map(int, os.listdir("/proc/self/fd")):
        with suppress(OSError):  # the one with which they were listed
            path, _, file = os.readlink(f"/proc/self/fd/{fd}").rpartition("/")
            how = fcntl.fcntl(fd, fcntl.F_GETFL) & os.O_ACCMODE
            if path == place and file.endswith(SUFFIXES) and how == os.O_RDONLY:
                found[file] = fd
    return found


class Pair:
    """`fresh`: there may be writes without marks. `simple`: the order was given up. `opened`: the descriptors of FIFOs
    that are open already, by file name.
    """

    def __init__(self, folder: int, name: str, opened: Mapping[str, int]) -> None:
        self.name, self._folder = name, folder
        self.fds = [NONE, NONE]  # a stream that is merged into the other, or has no writer left, has none
        for stream, suffix in enumerate(SUFFIXES):
            if (file := name + suffix) in opened:
                self.fds[stream] = opened[file]
                continue
            with suppress(FileNotFoundError):
                self.fds[stream] = os.open(file, os.O_RDONLY | os.O_NONBLOCK, dir_fd=folder)
        self.pages = [fcntl.fcntl(fd, fcntl.F_GETPIPE_SZ) // PACKET_BYTES_MAX if fd >= 0 else 0 for fd in self.fds]
        self.order = WriteOrder(self.pages)
        self.unsure_since = 0.0  # something waits, but its order is not certain yet
        self.seen: tuple[int, ...] | None = None  # since then: how many marks and packets
        self.quiet_s = self.earlier_quiet_s = 0.0  # how long that stayed so, and all before it since the last full move
        self.fresh = self.simple = False
        self._marks_max = 0.0  # so many writes like those of the last look nearly fill a FIFO
        self.stuck_since = 0.0  # bytes wait for room on the disk
        self.silent = [False, False]  # it was empty at the last look, and epoll has not named it since
        self.hung_up = [False, False]  # it has no writer left
        self._sizes = [0, 0]  # of the files
        self.settled = [NOT_BEGUN, NOT_BEGUN]  # and once all is moved whose order is settled
        self._recorded = [0, 0]  # the last record of an earlier collector
        self._lost = [False, False]  # the file has to go on behind a hole
        self._last = NONE  # the stream of the last byte whose order is settled
        self._begun = False

    def ends(self) -> Iterator[tuple[int, int]]:
        """Each stream that is open, and its descriptor."""
        return ((stream, fd) for stream, fd in enumerate(self.fds) if fd >= 0)

    def _target(self, stream: int) -> str:
        return self.name + SUFFIXES[stream] + TARGET

    def begin(self) -> None:
        """Find out where an earlier collector stopped."""
        if self._begun:
            return
        self._begun = True
        with suppress(OSError):
            order = self._open_order(os.O_RDONLY)
            try:
                if count := os.fstat(order).st_size // RECORD.size:
                    _, *self._recorded = RECORD.unpack(os.pread(order, RECORD.size, (count - 1) * RECORD.size))
            finally:
                os.close(order)
        for stream in (OUT, ERR):
            with suppress(OSError):
                self._sizes[stream] = os.stat(self._target(stream), dir_fd=self._folder).st_size
            known = self._recorded[stream] if self.settled[stream] == NOT_BEGUN else self.settled[stream]
            self.settled[stream] = max(self._sizes[stream], known)

    def _open_order(self, flags: int) -> int:
        path = os.readlink(self._target(OUT), dir_fd=self._folder) + ORDER
        return os.open(path, flags, 0o640, dir_fd=self._folder)

    def record_order(self, turns: list[tuple[int, int]]) -> None:
        """Write down the order of the bytes that are moved next: [(stream, so many bytes), …]."""
        records = []
        for stream, size in turns:
            if stream != self._last and any(self.settled) and not self._is_recorded():
                records.append(RECORD.pack(time.time(), *self.settled))
            self._last = stream
            self.settled[stream] += size
        if records:
            with suppress(OSError):  # a full disk; then the order is lost, not the output
                order = self._open_order(os.O_WRONLY | os.O_CREAT)
                try:
                    count = os.fstat(order).st_size // RECORD.size  # less than one record: a disk was full just then
                    os.pwrite(order, b"".join(records), count * RECORD.size)
                finally:
                    os.close(order)

    def note_room(self, marks: int) -> None:
        """The packets of the last look came with so many marks."""
        if share := self.order.share_taken:
            self._marks_max = marks * FULL_SHARE / share

    def is_urgent(self, stream: int) -> bool:
        """Whether a later look could make the program wait, or lose the order of its lines. A write takes a page of
        the FIFO, and more only for its whole pages: so the marks and the bytes together say whether it can be full.
        """
        if len(self.order.marks) >= self._marks_max or self.fresh or self.hung_up[stream]:
            return True
        return self.waiting(stream) >= self.pages[stream] * PACKET_BYTES_MAX * (1 - FULL_SHARE)

    def _is_recorded(self) -> bool:
        """An earlier collector was killed just after it had written this down."""
        return self.settled == self._recorded or any(map(lt, self.settled, self._recorded))

    def waiting(self, stream: int) -> int:
        """How many bytes are in a FIFO."""
        if self.fds[stream] < 0:
            return 0
        return waiting_bytes(self.fds[stream])

    def has_writer(self, stream: int) -> bool:
        """At this moment; `hung_up` is what epoll said before the look."""
        poll = select.poll()
        poll.register(self.fds[stream], 0)
        return not poll.poll(0)

    def copy(self, stream: int, pipe: int) -> int:
        """Copy what is in a FIFO into a pipe; how many bytes these are.

        Most programs use one stream. The other is passed over while it is silent and has no mark: a write that has just
        begun there follows all others, and epoll will name it.
        """
        if self.silent[stream] and not self.fresh and stream not in self.order.marks:
            return 0
        size = max(0, linux.tee(self.fds[stream], pipe, PIPE_BYTES_MAX, os.SPLICE_F_NONBLOCK))
        self.silent[stream] = not size
        return size

    def move(self) -> bool:
        """Move the bytes whose order is settled. False: the disk does not take them.

        A program that waits for room in a FIFO goes on only when all is moved: so nothing comes between.
        """
        try:
            for stream in (ERR, OUT) if self.order.waits_for == OUT else (OUT, ERR):
                if self.settled[stream] > self._sizes[stream]:
                    self._move(stream)
                    self.stuck_since = 0.0
        except OSError:
            self.stuck_since = self.stuck_since or time.monotonic()
            return False
        return True

    def _move(self, stream: int) -> None:
        file = os.open(self._target(stream), os.O_WRONLY | os.O_CREAT, 0o640, dir_fd=self._folder)
        try:
            while (missing := self.settled[stream] - self._sizes[stream]) > 0:
                if self._lost[stream]:  # go on behind a hole, with the end of the line that was cut
                    at = blocks(self._sizes[stream])
                    os.pwrite(file, b"\n", at)
                    self.settled[stream] += at + 1 - self._sizes[stream]
                    self._sizes[stream], self._lost[stream] = at + 1, False
                moved = self._splice(stream, file, missing)
                if not moved:  # another process has read from this FIFO
                    self.settled[stream] = self._sizes[stream]
                    return
                self._sizes[stream] += moved
        finally:
            os.close(file)

    def _splice(self, stream: int, file: int, missing: int) -> int:
        end = self._sizes[stream]
        try:
            return os.splice(self.fds[stream], file, missing, offset_dst=end, flags=os.SPLICE_F_NONBLOCK)
        except BlockingIOError:
            return 0
        except OSError as problem:
            if problem.errno != errno.EINVAL:
                raise
        # A rare kind of disk cannot do that. Then a death between these two lines costs one piece.
        return os.pwrite(file, os.read(self.fds[stream], min(missing, BLOCK_BYTES)), end)

    def give_up(self, nothing: int) -> None:
        """Throw away what is in the FIFOs, into the descriptor of /dev/null, and remember how much it was."""
        for stream in (OUT, ERR):
            if size := self.waiting(stream):
                size = os.splice(self.fds[stream], nothing, size, flags=os.SPLICE_F_NONBLOCK)
                self._sizes[stream] += size
                self._lost[stream] = True
            self.settled[stream] = self._sizes[stream]
        self.order.drop_marks()

    def resize(self, stream: int, size: int) -> None:
        """Let a FIFO hold so many bytes, if Linux agrees."""
        with suppress(OSError):
            self.pages[stream] = fcntl.fcntl(self.fds[stream], fcntl.F_SETPIPE_SZ, size) // PACKET_BYTES_MAX

    def close(self, stream: int) -> None:
        """It has no writer left, and all is moved or given up."""
        if self._lost[stream]:
            with suppress(OSError):
                path = f"/proc/self/fd/{self._folder}/{self._target(stream)}"
                os.truncate(path, blocks(self._sizes[stream]))
        os.close(self.fds[stream])
        self.fds[stream] = NONE
