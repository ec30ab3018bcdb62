"""The ICMP errors of an unconnected UDP socket. Only Linux names the destination that has caused one."""

import errno
import socket
import sys
from contextlib import suppress

from headworks.native import IS_LINUX

_IP_RECVERR = 11
_DETAILS_BYTES = 256


def collect_errors(udp: socket.socket) -> None:
    """An error then fails the next call, and the socket stays readable until `refused_destinations` is called."""
    if sys.platform == "linux" and IS_LINUX:
        udp.setsockopt(socket.IPPROTO_IP, _IP_RECVERR, 1)


def refused_destinations(udp: socket.socket) -> list[tuple[str, int]]:
    """Remove all errors from a non-blocking socket, and return the addresses at which nothing listens."""
    destinations = list[tuple[str, int]]()
    if sys.platform == "linux" and IS_LINUX:
        with suppress(OSError):
            while True:
                _, details, _, destination = udp.recvmsg(1, _DETAILS_BYTES, socket.MSG_ERRQUEUE)
                if any(int.from_bytes(data[:4], sys.byteorder) == errno.ECONNREFUSED for _, _, data in details):
                    destinations.append(destination)
    return destinations
