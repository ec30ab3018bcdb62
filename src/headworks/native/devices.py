"""Differences in how serial ports and the sockets of device drivers are opened."""

import errno
import os
import socket
import sys

__all__ = ["SerialSettingsError", "error_text", "high_socket", "is_port_busy"]

SELECT_FILES_MAX = 1024

if sys.platform == "win32":
    import ctypes

    SerialSettingsError = OSError

    def error_text(number: int, /) -> str:
        """`os.strerror` does not know the errors of sockets."""
        return ctypes.FormatError(number) if number >= errno.WSABASEERR else os.strerror(number)

    def is_port_busy(error: OSError) -> bool:
        """A COM port can be opened only once. pyserial reports the denial as text."""
        return "PermissionError" in str(error)

    def high_socket(family: int) -> socket.socket:
        """Any socket will do, because Winsock's `select` accepts all handles."""
        return socket.socket(family)

else:
    import fcntl
    from termios import error as SerialSettingsError

    error_text = os.strerror

    def is_port_busy(error: OSError) -> bool:
        """Whether pyserial failed to open a port because another process has locked it."""
        return error.errno == errno.EWOULDBLOCK

    def high_socket(family: int) -> socket.socket:
        """A TCP socket that leaves the low descriptors to neighbours whose drivers use select(2)."""
        with socket.socket(family) as low:
            try:
                return socket.socket(fileno=fcntl.fcntl(low, fcntl.F_DUPFD_CLOEXEC, SELECT_FILES_MAX))
            except OSError:  # the limit is lower
                return low.dup()
