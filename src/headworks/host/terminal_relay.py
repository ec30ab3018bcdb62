"""terminal_relay.py PROGRAM [ARGUMENT…]: the first program of a unit with `tty: true`.

It opens a pseudo terminal, leaves a relay behind at its master side, and becomes the unit's program. So that program
keeps the pid of the run: signals, exit codes, sockets and `sd_notify` work as without a terminal.

The relay copies the terminal to the run's output, and the run's input to the terminal. It is a process of the run, and
so outlives boot and the collector. It blocks all signals, and ends when the terminal is closed and boot has asked it
to. So no last line is lost, and it is always one of the processes that boot finds left (`core/fold.py` subtracts it).

It uses only the standard library of Python 3.8. Who starts it: `system/runs/spawn_request.py`.
"""

from __future__ import annotations

import fcntl
import os
import select
import signal
import struct
import sys
import termios
from contextlib import suppress

SIZE = (24, 80)  # lines, columns
TERM = b"xterm"
PART_BYTES = 65_536
LINE_BYTES_MAX = 4000  # Linux drops what a line has beyond 4095 bytes, unless the program reads single keys
LOCK_FD = 63  # as in `hwboot/spawn.py`: each process of a run holds it
CLOSED_S = 1.0  # how often a closed terminal is tried: a program may open /dev/tty again
CANNOT_START = 127


def open_terminal() -> tuple[int, int]:
    """Master and slave. Input is not echoed, and lines end with a line feed alone, as in the output of other units."""
    master, slave = os.openpty()
    settings = termios.tcgetattr(slave)
    settings[1] &= ~termios.ONLCR
    settings[3] &= ~termios.ECHO
    termios.tcsetattr(slave, termios.TCSANOW, settings)
    fcntl.ioctl(slave, termios.TIOCSWINSZ, struct.pack("HHHH", *SIZE, 0, 0))
    return master, slave


def with_long_lines_whole(master: int, typed: bytes, column: int) -> tuple[bytes, int]:
    """What to type so that nothing of a long line is dropped, and the length of the line after it. Ctrl-D within a line
    hands its beginning to the program, and is no end of input. `column`: the length of the line so far.
    """
    settings = termios.tcgetattr(master)
    if not settings[3] & termios.ICANON:
        return typed, 0
    hand_over, made = settings[6][termios.VEOF], bytearray()
    for line in typed.splitlines(keepends=True):
        rest = line
        while column + len(rest.rstrip(b"\r\n")) > LINE_BYTES_MAX:
            made += rest[: LINE_BYTES_MAX - column] + hand_over
            rest, column = rest[LINE_BYTES_MAX - column :], 0
        made += rest
        column = 0 if rest.endswith((b"\n", b"\r", hand_over)) else column + len(rest)
    return bytes(made), column


def relay(master: int) -> None:
    """Copy in both directions. Input that the program does not read holds up no output."""
    os.set_blocking(master, False)
    os.set_blocking(0, False)  # in an upgrade another run reads the same FIFO, and may be faster
    typed, column, inputs = b"", 0, [0]
    while True:
        reading, writing = ([master], [master]) if typed else ([master, *inputs], [])
        readable, writable, _ = select.select(reading, writing, [])  # noqa: TID251 (this process has few files)
        if 0 in readable:
            with suppress(BlockingIOError):
                typed, column = with_long_lines_whole(master, os.read(0, PART_BYTES), column)
                inputs = inputs if typed else []
        if writable:
            with suppress(OSError):
                typed = typed[os.write(master, typed) :]
        try:
            output = os.read(master, PART_BYTES)
        except BlockingIOError:
            continue
        except OSError:  # all that was written has been read, and no process has the terminal open
            if signal.sigtimedwait(signal.valid_signals() - {signal.SIGCONT}, CLOSED_S):
                return
            continue
        while output:
            output = output[os.write(1, output) :]


def start_relay(master: int, slave: int) -> None:
    """As a grandchild in a process group of its own: the program neither waits for it nor signals it."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    if (child := os.fork()) == 0:
        os.setpgid(0, 0)
        if os.fork() == 0:
            os.close(slave)
            os.dup2(master, 3)
            os.closerange(4, LOCK_FD)  # sockets, and the descriptor of `ready:`
            relay(3)
        os._exit(0)
    os.waitpid(child, 0)
    signal.pthread_sigmask(signal.SIG_SETMASK, before)


def given_environment() -> dict[bytes, bytes]:
    """As boot gave it: Python adds variables of its own."""
    with open("/proc/self/environ", "rb") as file:
        entries = [entry.partition(b"=") for entry in file.read().split(b"\0") if entry]
    return {b"TERM": TERM, **{name: value for name, _, value in entries}}


def main(argv: list[str]) -> int:
    """Returns only when the program cannot be started."""
    for number in (signal.SIGINT, signal.SIGPIPE, signal.SIGXFSZ):  # Python has changed them
        signal.signal(number, signal.SIG_DFL)
    try:
        master, slave = open_terminal()
        start_relay(master, slave)
        fcntl.ioctl(slave, termios.TIOCSCTTY, 0)
        for stream in (0, 1, 2):
            os.dup2(slave, stream)
        os.execvpe(argv[0], argv, given_environment())
    except OSError as error:
        print(f"cannot start {argv[0]} on a terminal: {error.strerror}", file=sys.stderr)
    return CANNOT_START


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
