"""Inotify: Linux reports writes in folders. Python lacks it, so this goes through ctypes.

An event only means "check the files soon", so a lost or repeated event does no harm. Users: the output of units
(`output/output.py`, `output/follower.py`), the watcher of data triggers, and dropped archives.
"""

from __future__ import annotations

import ctypes
import os
import struct
from pathlib import Path

_IN_ATTRIB, _IN_MOVED_FROM, _IN_DELETE = 0x4, 0x40, 0x200
_IN_MODIFY, _IN_MOVED_TO, _IN_CREATE, _IN_Q_OVERFLOW, _IN_IGNORED = 0x2, 0x80, 0x100, 0x4000, 0x8000
_IN_ONLYDIR = 0x01000000
_EVENT = struct.Struct("iIII")
_READ_BYTES, _EVENT_BYTES_MAX = 65536, _EVENT.size + 256
_libc = ctypes.CDLL(None, use_errno=True)
_libc.inotify_add_watch.argtypes = [ctypes.c_int, ctypes.c_char_p, ctypes.c_uint32]


class Inotify:
    """Events for writes in folders. If the machine has no free inotify instance, every `watch` fails."""

    def __init__(self) -> None:
        self.fd: int = _libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
        self.deleted_in: set[int] = set()  # those of the last `read` in which a file was deleted; needs `touched`
        if self.fd < 0:
            self.fd = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)  # never readable, and cannot watch

    def watch(self, folder: str | Path, *, touched: bool = False) -> int:
        """Begin to notice new files in `folder`, and writes to files there; with `touched` also when their times or
        rights are set, or they go. Returns the number that `read` will give for it. OSError when not possible.
        """
        events = _IN_MODIFY | _IN_MOVED_TO | _IN_CREATE | _IN_ONLYDIR
        events |= _IN_ATTRIB | _IN_MOVED_FROM | _IN_DELETE if touched else 0
        number = int(_libc.inotify_add_watch(self.fd, os.fsencode(folder), events))
        if number < 0:
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
        return number

    def unwatch(self, number: int) -> None:
        _libc.inotify_rm_watch(self.fd, number)

    def read(self) -> set[int]:
        """The numbers of folders written to since the last call; -1 among them: some notices were lost, look at all."""
        found: set[int] = set()
        self.deleted_in = set()
        while True:
            try:
                data = os.read(self.fd, _READ_BYTES)
            except BlockingIOError:
                return found
            at = 0
            while at < len(data):
                number, mask, _, size = _EVENT.unpack_from(data, at)
                at += _EVENT.size + size
                if mask & _IN_DELETE:
                    self.deleted_in.add(number)
                if not mask & _IN_IGNORED:
                    found.add(-1 if mask & _IN_Q_OVERFLOW else number)
            if len(data) + _EVENT_BYTES_MAX <= _READ_BYTES:  # there was room for another one
                return found

    def close(self) -> None:
        os.close(self.fd)
