"""Receives a real-time signal (a *mark*) for each write to a FIFO. Linux queues these signals in order.

They go to the collector's whole process group, which includes its `collector_standby`. They stay blocked, and are read
through a signalfd.
"""

from __future__ import annotations

import ctypes
import fcntl
import os
import select
import signal

from hwboot import linux

MARK = signal.SIGRTMIN
NOTICE_NUMBERS, NOTICE_FD = 32, 5  # struct signalfd_siginfo: its size in ints, and the index of the descriptor
NOTICES_MAX = 64  # read at once
START = 0  # the mark that `restart` sends; descriptor 0 is boot's socket, never a FIFO

libc = ctypes.CDLL(None, use_errno=True)


class Marks:
    def __init__(self) -> None:
        if os.getpgrp() != os.getpid():
            os.setpgid(0, 0)  # these signals would kill any other process in the group
        signals = {MARK, signal.SIGIO}  # SIGIO is sent instead when the queue overflows
        signal.pthread_sigmask(signal.SIG_BLOCK, signals)
        self.fd = libc.signalfd(-1, linux.signal_set(signals), os.O_NONBLOCK | os.O_CLOEXEC)
        self._poll = select.poll()
        self._poll.register(self.fd, select.POLLIN)

    @staticmethod
    def ask(fd: int) -> None:
        """Request a signal for each write to this FIFO."""
        fcntl.fcntl(fd, fcntl.F_SETOWN, -os.getpgrp())
        fcntl.fcntl(fd, fcntl.F_SETSIG, MARK)
        fcntl.fcntl(fd, fcntl.F_SETFL, os.O_NONBLOCK | os.O_ASYNC)

    @staticmethod
    def restart() -> None:
        """Send `START` to all readers of marks, as a common starting point for their counts."""
        os.killpg(os.getpgrp(), MARK)

    def read(self) -> tuple[list[int], bool]:
        """The descriptors that were written to, in order, and whether any marks were lost."""
        fds: list[int] = []
        lost = False
        count = NOTICES_MAX
        while count == NOTICES_MAX and self._poll.poll(0):  # polling is cheaper than the exception of an empty read
            numbers = memoryview(os.read(self.fd, 4 * NOTICE_NUMBERS * NOTICES_MAX)).cast("i")
            new = numbers[NOTICE_FD::NOTICE_NUMBERS].tolist()
            count = len(new)
            if signal.SIGIO in (kinds := numbers[::NOTICE_NUMBERS].tolist()):
                lost = True
                new = [fd for fd, kind in zip(new, kinds, strict=True) if kind != signal.SIGIO]
            fds += new
        return fds, lost
