"""Runs `hw` on a pseudo-terminal.

`text` is the output since the last `until`, and `shown` is the current screen.
"""

import fcntl
import os
import pty
import struct
import termios
import time
from collections.abc import Sequence
from typing import Any

from headworks.native import polling
from support.cli import HW, Site

WAIT_S = 90.0


class Terminal:
    """A command on a pseudo-terminal. `env` adds environment variables."""

    def __init__(
        self, here: Site, *words: str, columns: int = 110, lines: int = 30, program: Sequence[str] = (HW,), **env: str
    ) -> None:
        self.pid, self._fd = pty.fork()
        if self.pid == 0:
            _set_size(0, columns, lines)
            os.chdir(here.folder)
            variables = {"TERM": "xterm-256color", "PROMPT_TOOLKIT_NO_CPR": "1", **env}
            os.execve(program[0], [*program, *words], here.environment(**variables))
        self.text, self.written = "", b""
        self._columns, self._lines = columns, lines
        self._screen: Any = None
        self._drawn = 0

    def until(self, words: str) -> None:
        """Wait until the command has written this since the last call."""
        deadline = time.monotonic() + WAIT_S
        while words not in self.text:
            assert time.monotonic() < deadline, f"waited in vain for {words!r}: {self.text[-2000:]}"
            assert self._read(), f"it ended without saying {words!r}: {self.text[-2000:]}"
        self.text = self.text.partition(words)[2]

    def until_shown(self, *words: str, but: str = "\0") -> list[str]:
        """Wait until the screen shows the expected strings and not the excluded ones. Return its lines."""
        deadline = time.monotonic() + WAIT_S
        while not all(word in self.shown for word in words) or but in self.shown:
            assert time.monotonic() < deadline, f"waited in vain for {words!r} without {but!r}:\n{self.shown}"
            assert self._read(), f"it ended without {words!r}:\n{self.shown}"
        return self.shown.split("\n")

    @property
    def shown(self) -> str:
        """The screen, as a terminal emulator draws it."""
        import pyte

        if self._screen is None:
            self._screen = pyte.Screen(self._columns, self._lines)
            self._stream = pyte.ByteStream(self._screen)
        self._stream.feed(self.written[self._drawn :])
        self._drawn = len(self.written)
        return "\n".join(line.rstrip() for line in self._screen.display)

    def resize(self, columns: int, lines: int) -> None:
        """Resize the terminal window."""
        _ = self.shown
        self._screen.resize(lines, columns)
        _set_size(self._fd, columns, lines)

    @property
    def settings(self) -> list[Any]:
        """The terminal's termios attributes."""
        return termios.tcgetattr(self._fd)

    def _read(self) -> bool:
        if polling.is_readable(self._fd, 0.2):
            try:
                data = os.read(self._fd, 65536)
            except OSError:
                return False
            self.written += data
            self.text += data.decode("utf-8", "replace")
        return True

    def type(self, keys: str) -> None:
        os.write(self._fd, keys.encode())

    def ended(self) -> int:
        """Read to EOF and return the exit status."""
        deadline = time.monotonic() + WAIT_S
        while self._read():
            assert time.monotonic() < deadline, f"it does not end: {self.text[-2000:]}"
        return os.waitstatus_to_exitcode(os.waitpid(self.pid, 0)[1])

    def hang_up(self) -> None:
        """Close the terminal's window."""
        os.close(self._fd)
        os.waitpid(self.pid, 0)


def _set_size(fd: int, columns: int, lines: int) -> None:
    fcntl.ioctl(fd, termios.TIOCSWINSZ, struct.pack("HHHH", lines, columns, 0, 0))
