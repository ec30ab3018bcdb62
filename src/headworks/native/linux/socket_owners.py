"""Looks up a single connection with sock_diag(7).

After the peer closes its socket, the kernel still lists the connection, but with owner root and inode 0. If there is
no such connection, it returns any listener on the peer's port instead, although the peer may be another machine.
"""

import socket
import struct
import sys

assert sys.platform == "linux"

NETLINK_SOCK_DIAG, SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST = 4, 20, 1
ALL_STATES, LISTENING = 0xFFFFFFFF, 10
_HEAD = struct.Struct("=IHHII")  # nlmsghdr: size, kind, flags, number, sender
_REQUEST = struct.Struct("=BBBxI2s2s16s16sIII")  # inet_diag_req_v2
_OWNER = struct.Struct("=II")  # the last fields of the inet_diag_msg response: uid and inode
_STATE_AT = _HEAD.size + 1
_OWNER_AT = _HEAD.size + 4 + 48 + 12  # after state, addresses, timers and queues
End = tuple[str, int]


def owner_of(family: int, peer: End, local: End) -> int | None:
    """Raises OSError if the kernel has no such socket, or lacks the module."""
    hosts = [socket.inet_pton(family, host).ljust(16, b"\0") for host, _ in (peer, local)]
    ports = [port.to_bytes(2, "big") for _, port in (peer, local)]
    request = _REQUEST.pack(family, socket.IPPROTO_TCP, 0, ALL_STATES, *ports, *hosts, 0, 0xFFFFFFFF, 0xFFFFFFFF)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC, NETLINK_SOCK_DIAG) as kernel:
        kernel.settimeout(1.0)
        kernel.send(_HEAD.pack(_HEAD.size + len(request), SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST, 1, 0) + request)
        reply = kernel.recv(4096)
    if _HEAD.unpack_from(reply)[1] != SOCK_DIAG_BY_FAMILY:  # an error: no such local socket, or no kernel module
        raise OSError("the kernel returned no information about this connection")
    uid, inode = _OWNER.unpack_from(reply, _OWNER_AT)
    return int(uid) if inode and reply[_STATE_AT] != LISTENING else None
