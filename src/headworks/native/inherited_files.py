"""Passing open files to a child process. Windows passes handles, from which the child makes descriptors."""

import os
import subprocess
import sys
from collections.abc import Sequence
from typing import Any

__all__ = ["descriptor_of", "number_of", "popen_options", "take_stdin"]

if sys.platform == "win32":
    import msvcrt

    def number_of(fd: int) -> int:
        return msvcrt.get_osfhandle(fd)

    def popen_options(numbers: Sequence[int]) -> dict[str, Any]:
        for handle in numbers:
            os.set_handle_inheritable(handle, True)
        return {"startupinfo": subprocess.STARTUPINFO(lpAttributeList={"handle_list": list(numbers)})}

    def descriptor_of(number: int) -> int:
        return msvcrt.open_osfhandle(number, os.O_NOINHERIT)

else:

    def number_of(fd: int) -> int:
        """The number by which a child refers to this file."""
        return fd

    def popen_options(numbers: Sequence[int]) -> dict[str, Any]:
        """The arguments of `programs.popen` that pass these files. On Windows, their locks stay with the parent."""
        return {"pass_fds": numbers}

    def descriptor_of(number: int) -> int:
        """In the child: a descriptor for a passed file, which must not be closed."""
        return number


def take_stdin() -> int:
    """Move stdin to a new descriptor. On Windows, a pending read of descriptor 0 can block the loading of libraries."""
    fd = os.dup(0)
    with open(os.devnull, "rb") as null:
        os.dup2(null.fileno(), 0)
    return fd
