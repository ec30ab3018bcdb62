"""The machines on which conda packages run."""

import platform
import sys

SUBDIRS = {"x86_64": "linux-64", "aarch64": "linux-aarch64"}  # the channel's directories, by architecture


def architecture() -> str:
    """A key of `SUBDIRS`, or else a description of this machine.

    The kernel's architecture is not enough: a 32-bit Raspberry Pi OS runs on a 64-bit kernel.
    """
    machine = platform.machine()
    if machine in SUBDIRS and sys.maxsize < 2**32:
        return f"a 32-bit system on {machine}"
    return machine if platform.libc_ver()[0] == "glibc" else f"{machine} without glibc"
