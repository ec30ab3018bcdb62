"""A ctypes binding for inotify, which the standard library lacks."""

import ctypes
import os
import struct
import sys
from pathlib import Path

assert sys.platform == "linux"

_IN_ATTRIB, _IN_MOVED_FROM, _IN_DELETE = 0x4, 0x40, 0x200
_IN_MODIFY, _IN_MOVED_TO, _IN_CREATE, _IN_Q_OVERFLOW, _IN_IGNORED = 0x2, 0x80, 0x100, 0x4000, 0x8000
_IN_ONLYDIR = 0x01000000
_EVENT = struct.Struct("iIII")
_READ_BYTES, _EVENT_BYTES_MAX = 65536, _EVENT.size + 256
_libc = ctypes.CDLL(None, use_errno=True)
_libc.inotify_add_watch.argtypes = [ctypes.c_int, ctypes.c_char_p, ctypes.c_uint32]


class Inotify:
    """Watches directories for writes. If no inotify instance is available, every `watch` fails."""

    def __init__(self) -> None:
        self.fd: int = _libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
        self.deleted_in: set[int] = set()  # watches with a deletion in the last `read`; needs `touched`
        self.touched: set[int] = set()  # watches whose directory had its attributes changed; likewise
        if self.fd < 0:
            self.fd = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)  # never readable, and cannot watch

    def watch(self, directory: str | Path, *, touched: bool = False) -> int:
        """Watch a directory for new files and writes; with `touched`, also for attribute changes and removals.

        Returns the watch descriptor that `read` reports, or raises OSError.
        """
        events = _IN_MODIFY | _IN_MOVED_TO | _IN_CREATE | _IN_ONLYDIR
        events |= _IN_ATTRIB | _IN_MOVED_FROM | _IN_DELETE if touched else 0
        descriptor = int(_libc.inotify_add_watch(self.fd, os.fsencode(directory), events))
        if descriptor < 0:
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
        return descriptor

    def unwatch(self, number: int) -> None:
        _libc.inotify_rm_watch(self.fd, number)

    def read(self) -> set[int]:
        """The watch descriptors with events since the last call. -1 means a queue overflow: check everything."""
        changed: set[int] = set()
        self.deleted_in = set()
        self.touched = set()
        while True:
            try:
                data = os.read(self.fd, _READ_BYTES)
            except BlockingIOError:
                return changed
            offset = 0
            while offset < len(data):
                descriptor, mask, _, size = _EVENT.unpack_from(data, offset)
                offset += _EVENT.size + size
                if mask & _IN_DELETE:
                    self.deleted_in.add(descriptor)
                if mask & _IN_ATTRIB and not size:
                    self.touched.add(descriptor)
                if not mask & _IN_IGNORED:
                    changed.add(-1 if mask & _IN_Q_OVERFLOW else descriptor)
            if len(data) + _EVENT_BYTES_MAX <= _READ_BYTES:  # a short read: the queue is drained
                return changed

    def close(self) -> None:
        os.close(self.fd)
