"""Write signals: Linux tells the collector of each write to a FIFO with a signal, and signals queue in their order.

All processes in the collector's group get them: the collector and its `collector_standby`. They stay blocked, and are
read here.
"""

from __future__ import annotations

import ctypes
import fcntl
import os
import select
import signal

from hwboot import linux

MARK = signal.SIGRTMIN
NOTICE_NUMBERS, NOTICE_FD = 32, 5  # struct signalfd_siginfo: how many numbers it has, and which one is the descriptor
NOTICES_MAX = 64  # read at once
START = 0  # stands for `restart`, not for a descriptor: that one belongs to boot

libc = ctypes.CDLL(None, use_errno=True)


class Marks:
    def __init__(self) -> None:
        if os.getpgrp() != os.getpid():
            os.setpgid(0, 0)  # these signals would end any other process
        signals = {MARK, signal.SIGIO}  # SIGIO comes instead when too many wait
        signal.pthread_sigmask(signal.SIG_BLOCK, signals)
        self.fd = libc.signalfd(-1, linux.signal_set(signals), os.O_NONBLOCK | os.O_CLOEXEC)
        self._poll = select.poll()
        self._poll.register(self.fd, select.POLLIN)

    @staticmethod
    def ask(fd: int) -> None:
        """From now on each write to this FIFO is signalled."""
        fcntl.fcntl(fd, fcntl.F_SETOWN, -os.getpgrp())
        fcntl.fcntl(fd, fcntl.F_SETSIG, MARK)
        fcntl.fcntl(fd, fcntl.F_SETFL, os.O_NONBLOCK | os.O_ASYNC)

    @staticmethod
    def restart() -> None:
        """Send `START` to all that read marks: from there on they count the same ones."""
        os.killpg(os.getpgrp(), MARK)

    def read(self) -> tuple[list[int], bool]:
        """The descriptors that were written to, in order, and whether some are missing."""
        fds: list[int] = []
        lost = False
        count = NOTICES_MAX
        while count == NOTICES_MAX and self._poll.poll(0):  # asking is cheaper than the exception of an empty read
            numbers = memoryview(os.read(self.fd, 4 * NOTICE_NUMBERS * NOTICES_MAX)).cast("i")
            new = numbers[NOTICE_FD::NOTICE_NUMBERS].tolist()
            count = len(new)
            if signal.SIGIO in (kinds := numbers[::NOTICE_NUMBERS].tolist()):
                lost = True
                new = [fd for fd, kind in zip(new, kinds, strict=True) if kind != signal.SIGIO]
            fds += new
        return fds, lost
