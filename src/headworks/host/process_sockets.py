"""List and shut down the sockets of another process of the same user. All functions block: call them in a thread.

Used by `system/cluster/ports/nginx_control.py` and `system/cluster/ports/dead_peers.py`.
"""

import errno
import os
import socket
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from headworks.foundation.procfs import TcpSocket, tcp_sockets
lazy from hwboot.linux import open_process, take_descriptor


class OpenSocket(NamedTuple):
    """A TCP socket and its file descriptor in a process."""

    pid: int
    fd: int
    tcp: TcpSocket

    @property
    def peer(self) -> tuple[str, int]:
        """The remote IP address and port."""
        digits = self.tcp.peer_host
        packed = b"".join(int(digits[at : at + 8], 16).to_bytes(4, sys.byteorder) for at in range(0, len(digits), 8))
        return socket.inet_ntop(socket.AF_INET if len(packed) == 4 else socket.AF_INET6, packed), self.tcp.peer_port

    @property
    def descriptor(self) -> Descriptor:
        """The socket without its addresses."""
        return Descriptor(self.pid, self.fd, self.tcp.inode)


class Descriptor(NamedTuple):
    """A socket of any family in a process."""

    pid: int
    fd: int
    inode: int

    def is_open(self) -> bool:
        """Whether the descriptor still refers to this socket."""
        with suppress(OSError):
            return os.readlink(f"/proc/{self.pid}/fd/{self.fd}") == f"socket:[{self.inode}]"
        return False


def open_sockets(pids: Iterable[int], state: str) -> list[OpenSocket]:
    """The sockets of these processes that are in a TCP state, given as in /proc."""
    by_inode = {tcp.inode: tcp for tcp in tcp_sockets() if tcp.state == state}
    return [OpenSocket(pid, fd, by_inode[inode]) for pid, fd, inode in _descriptors(pids, by_inode)]


def unix_connections(pids: Iterable[int], has_path: Callable[[str], bool]) -> list[Descriptor]:
    """The connections that these processes have accepted on Unix sockets with a matching path."""
    rows = (line.split(maxsplit=7) for line in Path("/proc/net/unix").read_bytes().splitlines())
    connected = (row for row in rows if len(row) == 8 and row[5] == b"03" and row[6].isdigit())  # see proc_net(5)
    inodes = [int(row[6]) for row in connected if has_path(os.fsdecode(row[7]))]
    return list(_descriptors(pids, inodes)) if inodes else []


def _descriptors(pids: Iterable[int], inodes: Iterable[int]) -> Iterator[Descriptor]:
    by_link = {f"socket:[{inode}]": inode for inode in inodes}
    for pid in pids:
        with suppress(OSError):  # the process has exited
            for fd in os.listdir(f"/proc/{pid}/fd"):
                with suppress(FileNotFoundError):
                    if inode := by_link.get(os.readlink(f"/proc/{pid}/fd/{fd}")):
                        yield Descriptor(pid, int(fd), inode)


def shut_down(target: Descriptor) -> None:
    """Make the socket's owner read end-of-file. Raises OSError without ptrace permission for that process."""
    if (pidfd := open_process(target.pid)) is None:
        raise OSError(errno.ENOSYS, "pidfd_open is unavailable")
    try:
        duplicate = take_descriptor(pidfd, target.fd)
    finally:
        os.close(pidfd)
    if os.fstat(duplicate).st_ino != target.inode:  # the descriptor was reused
        os.close(duplicate)
        return
    with socket.socket(fileno=duplicate) as connection, suppress(OSError):  # already disconnected
        connection.shutdown(socket.SHUT_RDWR)
