"""Runs a command as if the kernel lacked some system calls: `python older_kernel.py ERRNO NUMBER,… command…`.

A seccomp filter makes those calls fail with ERRNO in this process and its descendants, as on Linux before 5.3 and in
some containers. It needs no privileges and affects nothing else. It supports x86-64 and arm64, where the pidfd calls
have the same numbers.
"""

import ctypes
import os
import struct
import sys

PIDFD_CALLS = "424,434,438"  # pidfd_send_signal, pidfd_open, pidfd_getfd: the same on every architecture
_NO_NEW_PRIVS, _SECCOMP, _FILTER = 38, 22, 2
_LOAD, _EQUAL, _RETURN = 0x20, 0x15, 0x06  # classic BPF: the number of the call, a comparison, the verdict
_ALLOW, _ERRNO = 0x7FFF0000, 0x00050000


class _Program(ctypes.Structure):
    _fields_ = (("length", ctypes.c_ushort), ("steps", ctypes.c_void_p))


def deny(error: int, calls: list[int]) -> None:
    """From now on these calls fail with this error, here and in every child."""
    steps = [(_LOAD, 0, 0, 0)]
    steps += [(_EQUAL, len(calls) - position, 0, call) for position, call in enumerate(calls)]
    steps += [(_RETURN, 0, 0, _ALLOW), (_RETURN, 0, 0, _ERRNO | error)]
    text = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    libc, program = ctypes.CDLL(None, use_errno=True), _Program(len(steps), ctypes.addressof(text))
    for call in ((_NO_NEW_PRIVS, 1, 0, 0, 0), (_SECCOMP, _FILTER, ctypes.byref(program), 0, 0)):
        if libc.prctl(*call) != 0:
            sys.exit(f"cannot filter system calls: {os.strerror(ctypes.get_errno())}")


if __name__ == "__main__":
    deny(int(sys.argv[1]), [int(number) for number in sys.argv[2].split(",")])
    os.execvp(sys.argv[3], sys.argv[3:])
