"""Adds the functions that Python builds such as conda's lack, and that 0.1.0 needs.

`platform_versions.py` copies this module into the package `hwboot` of that release, with the current `linux.py`.
"""

import ctypes
import os
import signal

from hwboot import current_linux

_libc = ctypes.CDLL(None)
_original_spawn = os.posix_spawn


def _pidfd_open(pid, flags=0):
    if (pidfd := current_linux.open_process(pid)) is None:
        raise OSError("no pidfd is available")
    return pidfd


def _posix_spawn(path, argv, env, **options):
    if not options.get("setsid"):
        return _original_spawn(path, argv, env, **options)
    files = {child_fd: parent_fd for _, parent_fd, child_fd in options["file_actions"]}
    return current_linux.start_session_directly(path, argv, env, files, options["setsigdef"])


os.pidfd_open = _pidfd_open
os.posix_spawn = _posix_spawn
os.MFD_CLOEXEC = 1
os.memfd_create = lambda name, flags: _libc.memfd_create(name.encode(), flags)
signal.pidfd_send_signal = current_linux.signal_process
