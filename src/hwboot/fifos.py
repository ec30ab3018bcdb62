"""The collector's view of a run's two FIFOs, and of the files that receive their bytes.

Each stream has its own file. Whenever a program switches streams, a record in `<stdout file>.order` stores the time and
the lengths of both files (`dQQ`). It is written before the following bytes are moved, so a reader of those bytes can
always determine their order.

`splice` moves bytes within the kernel, so after a kill each byte is either in the FIFO or in the file, never in both or
neither. The next collector recovers the settled order from the records.

A full disk kills no program, and blocks it for at most a second. Pending output is then discarded, and the file
continues after a hole of that size, which takes no space and shows how much is missing.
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
ENDED = "ended "  # prefix of a pair's name in a message from boot to the collector
PING = "ping"  # a message from boot, which the last collector sends back
RECORD = struct.Struct("dQQ")
BLOCK_BYTES = 4096  # of a disk
PIPE_BYTES_MAX = 1 << 20  # what Linux allows without privileges
FIONREAD = 0x541B
NOT_BEGUN = -1
FULL_SHARE = 0.75  # a FIFO this full is read at once, so that its program does not block


def blocks(size: int) -> int:
    """Round a size up to a multiple of the disk block size."""
    return -(-size // BLOCK_BYTES) * BLOCK_BYTES


def pending_bytes(fifo: int) -> int:
    """How many bytes are in the FIFO with this descriptor."""
    count = array("i", [0])  # with `bytes`, Python would raise and catch an exception first
    fcntl.ioctl(fifo, FIONREAD, count)
    return count[0]


def names(folder: int) -> list[str]:
    """The names of all pairs in this directory."""
    files = os.listdir(f"/proc/self/fd/{folder}")
    return sorted({name.removesuffix(SUFFIXES[OUT]) for name in files if name.endswith(SUFFIXES[OUT])})


def opened(folder: int) -> dict[str, int]:
    """The FIFOs in this directory that this process has open for reading: {file name: descriptor}."""
    directory, fifos = os.readlink(f"/proc/self/fd/{folder}"), {}
    for fd in map(int, os.listdir("/proc/self/fd")):
        with suppress(OSError):  # the listing's own descriptor is already closed
            path, _, file = os.readlink(f"/proc/self/fd/{fd}").rpartition("/")
            mode = fcntl.fcntl(fd, fcntl.F_GETFL) & os.O_ACCMODE
            if path == directory and file.endswith(SUFFIXES) and mode == os.O_RDONLY:
                fifos[file] = fd
    return fifos


class Pair:
    """The stdout and stderr FIFOs of one run. `opened` has descriptors that are already open, by file name.

    While `fresh`, some writes may lack marks. With `simple`, ordering has been abandoned.
    """

    def __init__(self, folder: int, name: str, opened: Mapping[str, int]) -> None:
        self.name, self._directory = name, folder
        self.fds = [NONE, NONE]  # NONE for a merged stream, or one without writers
        for stream, suffix in enumerate(SUFFIXES):
            if (file := name + suffix) in opened:
                self.fds[stream] = opened[file]
                continue
            with suppress(FileNotFoundError):
                self.fds[stream] = os.open(file, os.O_RDONLY | os.O_NONBLOCK, dir_fd=folder)
        self.pages = [fcntl.fcntl(fd, fcntl.F_GETPIPE_SZ) // PACKET_BYTES_MAX if fd >= 0 else 0 for fd in self.fds]
        self.order = WriteOrder(self.pages)
        self.ambiguous_since = 0.0  # since when pending output has had an uncertain order
        self.seen: tuple[int, ...] | None = None  # the counts of marks and packets since then
        self.quiet_s = self.earlier_quiet_s = 0.0  # how long they were stable, and earlier waits since a full move
        self.fresh = self.simple = False
        self._marks_max = 0.0  # the number of writes, sized as in the last read, that nearly fills a FIFO
        self.stuck_since = 0.0  # since when the disk has been full
        self.silent = [False, False]  # empty at the last read, with no epoll event since
        self.hung_up = [False, False]  # it has no writer left
        self._sizes = [0, 0]  # of the files
        self.settled = [NOT_BEGUN, NOT_BEGUN]  # the sizes once all bytes with a settled order are moved
        self._recorded = [0, 0]  # the last record of an earlier collector
        self._lost = [False, False]  # the file must continue after a hole
        self._last = NONE  # the stream of the last byte whose order is settled
        self._begun = False

    def ends(self) -> Iterator[tuple[int, int]]:
        """Yield each open stream with its descriptor."""
        return ((stream, fd) for stream, fd in enumerate(self.fds) if fd >= 0)

    def _target(self, stream: int) -> str:
        return self.name + SUFFIXES[stream] + TARGET

    def begin(self) -> None:
        """On first use, recover the position at which an earlier collector stopped."""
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
                self._sizes[stream] = os.stat(self._target(stream), dir_fd=self._directory).st_size
            known = self._recorded[stream] if self.settled[stream] == NOT_BEGUN else self.settled[stream]
            self.settled[stream] = max(self._sizes[stream], known)

    def _open_order(self, flags: int) -> int:
        path = os.readlink(self._target(OUT), dir_fd=self._directory) + ORDER
        return os.open(path, flags, 0o640, dir_fd=self._directory)

    def record_order(self, turns: list[tuple[int, int]]) -> None:
        """Record the order of the bytes that are moved next, given as (stream, size) pairs."""
        records = []
        for stream, size in turns:
            if stream != self._last and any(self.settled) and not self._is_recorded():
                records.append(RECORD.pack(time.time(), *self.settled))
            self._last = stream
            self.settled[stream] += size
        if records:
            with suppress(OSError):  # a full disk loses the order, not the output
                order = self._open_order(os.O_WRONLY | os.O_CREAT)
                try:
                    count = os.fstat(order).st_size // RECORD.size  # overwrites a partial record left by a full disk
                    os.pwrite(order, b"".join(records), count * RECORD.size)
                finally:
                    os.close(order)

    def note_room(self, marks: int) -> None:
        """Estimate how many writes fill a FIFO, from the number of marks in the last read."""
        if share := self.order.fill_ratio:
            self._marks_max = marks * FULL_SHARE / share

    def is_urgent(self, stream: int) -> bool:
        """Whether delaying the read could block the program or lose the order of its lines.

        A write takes one page of the FIFO plus its whole pages, so marks and bytes together bound the fill level.
        """
        if len(self.order.marks) >= self._marks_max or self.fresh or self.hung_up[stream]:
            return True
        return self.waiting(stream) >= self.pages[stream] * PACKET_BYTES_MAX * (1 - FULL_SHARE)

    def _is_recorded(self) -> bool:
        """Whether an earlier collector recorded this position just before it was killed."""
        return self.settled == self._recorded or any(map(lt, self.settled, self._recorded))

    def waiting(self, stream: int) -> int:
        """How many bytes are in a FIFO."""
        if self.fds[stream] < 0:
            return 0
        return pending_bytes(self.fds[stream])

    def has_writer(self, stream: int) -> bool:
        """Whether the FIFO has a writer now. In contrast, `hung_up` reflects an earlier epoll event."""
        poll = select.poll()
        poll.register(self.fds[stream], 0)
        return not poll.poll(0)

    def copy(self, stream: int, pipe: int) -> int:
        """Copy a FIFO's content into a pipe without consuming it, and return the size.

        Most programs use one stream. The other is skipped while it is silent and has no mark: a write that has just
        begun there comes after all others, and epoll will report it.
        """
        if self.silent[stream] and not self.fresh and stream not in self.order.marks:
            return 0
        size = max(0, linux.tee(self.fds[stream], pipe, PIPE_BYTES_MAX, os.SPLICE_F_NONBLOCK))
        self.silent[stream] = not size
        return size

    def move(self) -> bool:
        """Move the bytes whose order is settled. Returns False if the disk rejects them.

        The FIFO on which the program is blocked is drained last, so that no write can come in between.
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
        file = os.open(self._target(stream), os.O_WRONLY | os.O_CREAT, 0o640, dir_fd=self._directory)
        try:
            while (missing := self.settled[stream] - self._sizes[stream]) > 0:
                if self._lost[stream]:  # continue after a hole, and terminate the truncated line
                    offset = blocks(self._sizes[stream])
                    os.pwrite(file, b"\n", offset)
                    self.settled[stream] += offset + 1 - self._sizes[stream]
                    self._sizes[stream], self._lost[stream] = offset + 1, False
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
        except OSError as error:
            if error.errno != errno.EINVAL:
                raise
        # A few file systems do not support splice. There, a kill between the read and the write loses one chunk.
        return os.pwrite(file, os.read(self.fds[stream], min(missing, BLOCK_BYTES)), end)

    def give_up(self, devnull: int) -> None:
        """Discard the content of the FIFOs into `devnull` (/dev/null), and account for its size."""
        for stream in (OUT, ERR):
            if size := self.waiting(stream):
                size = os.splice(self.fds[stream], devnull, size, flags=os.SPLICE_F_NONBLOCK)
                self._sizes[stream] += size
                self._lost[stream] = True
            self.settled[stream] = self._sizes[stream]
        self.order.drop_marks()

    def resize(self, stream: int, size: int) -> None:
        """Try to set a FIFO's capacity in bytes."""
        with suppress(OSError):
            self.pages[stream] = fcntl.fcntl(self.fds[stream], fcntl.F_SETPIPE_SZ, size) // PACKET_BYTES_MAX

    def close(self, stream: int) -> None:
        """Close a stream that has no writers left and whose bytes are all moved or discarded."""
        if self._lost[stream]:
            with suppress(OSError):
                path = f"/proc/self/fd/{self._directory}/{self._target(stream)}"
                os.truncate(path, blocks(self._sizes[stream]))
        os.close(self.fds[stream])
        self.fds[stream] = NONE
