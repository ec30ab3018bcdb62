"""Terminal I/O: enters raw mode, draws lines, reads keys, and restores the terminal however the view ends.

Only changed lines are sent. Input is read one key at a time, so anything typed after `q` is left for the next prompt.
Ctrl-C and Ctrl-Z arrive as keys; for other signals, see `live_view.py`.
"""

# ruff: noqa: TID251 (needs Linux)

import fcntl
import os
import re
import struct
import sys
import termios
from collections.abc import Mapping, Sequence
from contextlib import suppress

from headworks.cli.top.inbox import Waker
from headworks.cli.top.keys import next_key
from headworks.native import polling

# Switch to the alternate screen, disable line wrapping and hide the cursor.
ENTER_ALT_SCREEN = "\x1b[?1049h\x1b[?7l\x1b[?25l\x1b[2J"
LEAVE_ALT_SCREEN = "\x1b[0m\x1b[?25h\x1b[?7h\x1b[?1049l"
ESCAPE_TIMEOUT_S = 0.05  # a terminal sends the rest of a key's sequence within this time
COLUMNS_MAX, LINES_MAX = 1000, 500
_UTF8 = re.compile(r"utf-?8", re.IGNORECASE)


class Screen:
    """The terminal of this process, as a context manager."""

    def __init__(self) -> None:
        self._in, self._out = sys.stdin.fileno(), sys.stdout.fileno()
        self._encoding = sys.stdout.encoding or "utf-8"
        self._saved_termios = termios.tcgetattr(self._in)
        self._last_frame: list[str] = []
        self._input_buffer = b""

    def __enter__(self) -> Screen:
        self.take()
        return self

    def __exit__(self, *_: object) -> None:
        self.restore()

    def take(self) -> None:
        """Enter raw mode and the alternate screen, and force a full redraw."""
        settings = termios.tcgetattr(self._in)
        settings[0] &= ~(termios.IXON | termios.ICRNL | termios.INLCR | termios.ISTRIP)
        settings[3] &= ~(termios.ECHO | termios.ICANON | termios.ISIG | termios.IEXTEN)
        settings[6][termios.VMIN], settings[6][termios.VTIME] = 1, 0
        termios.tcsetattr(self._in, termios.TCSADRAIN, settings)
        self._write(ENTER_ALT_SCREEN)
        self._last_frame = []

    def restore(self) -> None:
        """Restore the terminal."""
        with suppress(OSError, termios.error):  # it may be gone
            self._write(LEAVE_ALT_SCREEN)
            termios.tcsetattr(self._in, termios.TCSADRAIN, self._saved_termios)

    def redraw(self) -> None:
        """Force a full redraw, in case another program has written to the terminal."""
        self._last_frame = []

    @property
    def size(self) -> tuple[int, int]:
        """Columns and lines. A terminal without a size, such as a serial line, counts as 80 × 24."""
        lines, columns, _, _ = struct.unpack("HHHH", fcntl.ioctl(self._out, termios.TIOCGWINSZ, b"\0" * 8))
        return min(columns or 80, COLUMNS_MAX), min(lines or 24, LINES_MAX)

    def draw(self, lines: Sequence[str]) -> None:
        """Show these lines."""
        if text := differences(self._last_frame, lines):
            self._write(text)
        self._last_frame = list(lines)

    def _write(self, text: str) -> None:
        sys.stdout.flush()
        data = memoryview(text.encode(self._encoding, "replace"))
        while data:
            try:
                data = data[os.write(self._out, data) :]
            except BlockingIOError:  # an earlier program left the terminal non-blocking
                polling.ready(write=[self._out], timeout_s=None)

    def next_key(self) -> str | None:
        """The next pending key, whose name may be empty, or None. Raises EOFError if the terminal is gone."""
        while True:
            if self._input_buffer:
                key, size = next_key(self._input_buffer)
                if not size and not polling.is_readable(self._in, ESCAPE_TIMEOUT_S):
                    key, size = next_key(self._input_buffer, is_all=True)
                if size:
                    self._input_buffer = self._input_buffer[size:]
                    return key
            elif not polling.is_readable(self._in):
                return None
            try:
                data = os.read(self._in, 1)
            except OSError:
                data = b""
            if not data:
                raise EOFError
            self._input_buffer += data

    def wait(self, other: Waker, timeout_s: float) -> None:
        """Wait until a key is pressed, `other` is readable, or the timeout expires."""
        polling.ready([self._in, other], timeout_s=timeout_s)


def differences(before: Sequence[str], after: Sequence[str]) -> str:
    """The escape sequences that update the screen from `before` to `after`. An empty `before` clears it first."""
    text = [] if before else ["\x1b[0m\x1b[2J"]
    for number, line in enumerate(after):
        if number >= len(before) or before[number] != line:
            text.append(f"\x1b[{number + 1};1H\x1b[2K{line}\x1b[0m")
    text += [f"\x1b[{number + 1};1H\x1b[2K" for number in range(len(after), len(before))]
    return "".join(text)


def can_draw(environment: Mapping[str, str]) -> bool:
    """Whether the terminal can move its cursor."""
    return environment.get("TERM", "") not in ("", "dumb", "unknown")


def is_ascii(environment: Mapping[str, str]) -> bool:
    """Whether to draw only ASCII: the locale is not UTF-8, or this is the Linux console.

    Without any locale, as in a container, Unicode support is assumed.
    """
    locale = next((environment[name] for name in ("LC_ALL", "LC_CTYPE", "LANG") if environment.get(name)), "")
    return environment.get("TERM") == "linux" or bool(locale and not _UTF8.search(locale))
