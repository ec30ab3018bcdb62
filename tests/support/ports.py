"""Ports for programs that tests start, and homes whose broker has a port of its own.

Tests run in parallel processes, so another test could take a free port before its program listens, or while it
restarts. Each process therefore reserves a port by locking its byte in a shared file. The kernel releases the lock when
the process exits.
"""

import fcntl
import os
import socket
import tempfile
from functools import cache
from itertools import count
from pathlib import Path

from headworks.streams.address import first_port

FIRST, PORTS = 10_000, 10_000
OF_DOCS = (18_480, 18_481)  # examples of the manual listen there
UNSAFE = 10_080  # the only one of these to which browsers refuse to connect
_asked = count(os.getpid() * 40)


def free_port() -> int:
    """Reserve an unused port, below the range of brokers and the kernel's ephemeral range."""
    for _ in range(PORTS):
        port = FIRST + next(_asked) % PORTS
        if port not in (*OF_DOCS, UNSAFE) and _reserve(port):
            return port
    raise AssertionError("there is no free port")


def free_ports(length: int) -> int:
    """Reserve consecutive ports, and return the first."""
    first = last = free_port()
    while last - first + 1 < length:
        port = free_port()
        first, last = first if port == last + 1 else port, port
    return first


def own_folder(home: str = ".", prefix: str = "hw-") -> Path:
    """Create a directory with a short name, and reserve the port that a broker derives from `home` in it."""
    while True:
        folder = Path(tempfile.mkdtemp(prefix=prefix))
        if _reserve(first_port(folder / home)):
            return folder
        folder.rmdir()


def _reserve(port: int) -> bool:
    """Whether no other process has reserved the port, and no program listens on it."""
    try:
        fcntl.lockf(_reservations(), fcntl.LOCK_EX | fcntl.LOCK_NB, 1, port)
        with socket.socket() as attempt:
            attempt.bind(("127.0.0.1", port))
    except OSError:
        return False
    return True


@cache
def _reservations() -> int:
    """The shared lock file. Closing it would release this process's reservations."""
    path = Path(tempfile.gettempdir(), f"headworks-test-ports-{os.getuid()}")
    return os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
