"""Decides which users of this machine may use one of the platform's listeners without a credential.

Every listener admits root, the platform's user and the users of its units, and those in its own `allow_users`. TCP
carries no credentials, so the kernel is asked who owns the socket at the other end. A local client that cannot be
identified is refused. Clients on other machines are left to the listener's address and credential.

The broker gives other users limited access instead of refusing them: see `streams/broker/authorizer.py`.
"""

import errno
import socket
import struct
from collections.abc import Collection, Iterator
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import Any

from headworks.errors import Denied
from headworks.foundation import files
from headworks.foundation.addresses import is_loopback
from headworks.foundation.procfs import tcp_sockets
from headworks.home import Layout
from headworks.native import connections
from headworks.native.accounts import account_named, account_of, owner_uid, real_uid
from headworks.native.socket_owners import owner_of

ROOT = 0
EVERYONE = "*"
ALLOW_VARIABLE = "HEADWORKS_ALLOW_USERS"  # the default of `--allow-users`
_IP_FAMILIES = (socket.AF_INET, socket.AF_INET6)
_NOT_OURS = (errno.EADDRNOTAVAIL, errno.ENETUNREACH, errno.EINVAL)

End = tuple[str, int]


class Caller:
    """The client of an accepted connection. It is identified at most once, and only on demand."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection

    @cached_property
    def is_remote(self) -> bool:
        """Whether it is certain that the client is on another machine."""
        with suppress(OSError):
            return self._connection.family in _IP_FAMILIES and not _is_own_address(self._connection.getpeername())
        return False

    @cached_property
    def uid(self) -> int | None:
        """See `owner`."""
        if self._connection.family in _IP_FAMILIES:
            return owner(self._connection)
        with suppress(OSError):
            if peer := connections.peer(self._connection):
                return peer.uid
        return None


class LocalUsers:
    """The users that one listener admits. `setting` shows how to allow another, with `{}` for the name."""

    def __init__(self, home: Path, allowed: Collection[str], setting: str) -> None:
        self._home, self._allowed, self._setting = home, allowed, setting

    def check(self, caller: Caller) -> None:
        """Raise Denied for a client on this machine whose user is not admitted."""
        if EVERYONE in self._allowed or caller.is_remote:
            return
        if caller.uid is None:
            hint = f"to admit all local users, add {self._setting.format(EVERYONE)}"
            raise Denied("cannot identify the local user of this connection", hint=hint)
        if caller.uid not in self._admitted_uids():
            name = user_name(caller.uid)
            raise Denied(f"the local user {name} is not allowed", hint=f"add {self._setting.format(name)}")

    def _admitted_uids(self) -> Iterator[int]:
        """Lazy, because most clients are the first two. The others are read each time, so changes apply at once."""
        yield ROOT
        yield real_uid()
        with suppress(OSError):
            yield owner_uid(self._home.stat())
        yield from uids_of([*self._allowed, *files.lines_of(self._home / Layout.UNIT_USERS)])


def listed_users(text: str) -> list[str]:
    """Split the value of `allow_users` in an address or on a command line."""
    return text.replace(",", " ").split()


def uids_of(users: Collection[str]) -> Iterator[int]:
    """Resolve names and numeric IDs. A name without an account is skipped."""
    for user in users:
        with suppress(KeyError, ValueError):
            yield int(user) if user.isdecimal() else account_named(user).pw_uid


def owner(connection: socket.socket) -> int | None:
    """The UID of a TCP peer, or None if the peer is remote, has closed its socket or cannot be looked up."""
    try:
        peer, local = connection.getpeername()[:2], connection.getsockname()[:2]
    except OSError:  # already disconnected
        return None
    with suppress(OSError, struct.error):
        return owner_of(connection.family, peer, local)
    with suppress(OSError, ValueError, IndexError):
        return _listed_owner(connection.family, peer, local)
    return None


def _listed_owner(family: int, peer: End, local: End) -> int | None:
    """The fallback on Linux. /proc/net lists a connection that the peer has closed with owner root and inode 0."""
    endpoints = (*_format_endpoint(family, peer), *_format_endpoint(family, local))
    return next((entry.uid for entry in tcp_sockets() if entry[:4] == endpoints and entry.inode), None)


def _format_endpoint(family: int, end: End) -> End:
    """Format an endpoint as in `TcpSocket`."""
    packed = socket.inet_pton(family, end[0])
    words = struct.unpack(f">{len(packed) // 4}I", packed)
    return "".join(struct.pack("=I", word).hex().upper() for word in words), end[1]


def _is_own_address(address: tuple[Any, ...]) -> bool:
    """Whether a socket address belongs to this machine. Sends nothing. Raises OSError if that is unknown."""
    host, port, *scope = address
    if "." in host:  # a socket on `[::]` reports IPv4 clients as `::ffff:127.0.0.1`
        host = host.removeprefix("::ffff:")
        scope = []
    if is_loopback(host):
        return True
    with socket.socket(socket.AF_INET6 if scope else socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.bind((host, 0, *scope))
            probe.connect((host, port, *scope))  # with `ip_nonlocal_bind`, only this fails
        except OSError as error:
            if error.errno in _NOT_OURS:
                return False
            raise
    return True


def user_name(uid: int) -> str:
    """The number itself if it has no account, as is common in containers."""
    try:
        return account_of(uid).pw_name
    except KeyError:
        return str(uid)
