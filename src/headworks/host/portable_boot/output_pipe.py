"""Copies a unit's output into its raw file, which is continued in a new part every few megabytes.

The system process deletes each part that it has read (`output/drain.py`), which takes the place of hole punching.
Programs never wait for it: beyond the backlog limit, or on a full disk, output is dropped and a line reports that.
"""

import os
import threading
from collections import deque
from contextlib import suppress

from headworks.host.output.files import part_path
from headworks.host.output.lines import text_of_drop
from headworks.native.files import open_descriptor

PART_BYTES = 4 << 20
READ_BYTES = 1 << 16
LINE_ENDING = os.linesep.encode()


def open_for_appending(path: str) -> int:
    """Create or open a private log."""
    return open_descriptor(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)


class OutputPipe:
    """A pipe with a thread that empties it. The caller closes `write_end`."""

    def __init__(self, path: str, backlog_bytes: int) -> None:
        self._path = path
        self._parts_max = max(2, backlog_bytes // PART_BYTES)
        self._part = self._part_bytes = self._dropped_bytes = 0
        self._marker_excess = 0  # the bytes that this part's markers stand for, less their own length
        self._represented: deque[int] = deque()  # for each recent part, the bytes that it holds or reports as dropped
        self._is_mid_line = False
        self._file = open_for_appending(path)
        read_end, self.write_end = os.pipe()
        self._thread = threading.Thread(target=self._copy, args=(read_end,), daemon=True)
        self._thread.start()

    @property
    def is_drained(self) -> bool:
        """Whether all writers have closed the pipe, and their output is in the files."""
        return not self._thread.is_alive()

    def _copy(self, read_end: int) -> None:
        held = b""  # the first half of a CRLF
        with open(read_end, "rb", buffering=0) as pipe:
            while chunk := pipe.read(READ_BYTES):
                data = held + chunk
                held = LINE_ENDING[:-1] if data.endswith(LINE_ENDING[:-1]) else b""
                self._store(data.removesuffix(held).replace(LINE_ENDING, b"\n"))
        self._append(held)
        os.close(self._file)

    def _store(self, data: bytes) -> None:
        """A part ends with a complete line, unless that line is longer than a part."""
        end = data.find(b"\n") + 1
        if self._part_bytes >= (PART_BYTES if end else 2 * PART_BYTES):
            self._append(data[:end])
            data = data[end:]
            with suppress(OSError):  # a full disk, or the oldest part is already deleted
                self._begin_part()
        self._append(data)

    def _begin_part(self) -> None:
        previous, self._file = self._file, open_for_appending(part_path(self._path, self._part + 1))
        os.close(previous)
        self._part += 1
        self._represented.append(self._part_bytes + self._marker_excess)
        self._part_bytes = self._marker_excess = 0
        if self._part >= self._parts_max:
            size = self._represented.popleft()
            os.unlink(part_path(self._path, self._part - self._parts_max))
            self._dropped_bytes += size

    def _append(self, data: bytes) -> None:
        with suppress(OSError):
            if self._dropped_bytes:
                marker = b"\n" * self._is_mid_line + text_of_drop(self._dropped_bytes) + b"\n"
                self._marker_excess += self._dropped_bytes - self._write(marker)
                self._dropped_bytes = 0
            while data:
                data = data[self._write(data) :]
        self._dropped_bytes += len(data)

    def _write(self, data: bytes) -> int:
        size = os.write(self._file, data)
        self._part_bytes += size
        self._is_mid_line = data[size - 1 : size] != b"\n"
        return size
