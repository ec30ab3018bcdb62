"""Passes an open connection, with a note, to another process of the home over a Unix socket.

This is how clients on other nodes reach the broker (`nodes/topic_link.py`). Only the platform's user can access these
sockets, so the receiver trusts the note.
"""

# ruff: noqa: TID251 (needs Linux)
import socket
from collections.abc import Callable, Iterator
from pathlib import Path

import msgspec

from headworks.foundation import files
from headworks.home import Layout
from headworks.native.files import set_mode
from headworks.native.socket_paths import short_address
from headworks.streams.access import OTHER_NODE, BrokerUser
from headworks.streams.broker.server.peer_user import Peer

NOTE_BYTES_MAX = 128 * 1024


class NodeClient(msgspec.Struct, frozen=True):
    """A Kafka client on another node.

    `address` is the broker's address on that node. A guest runs as neither the platform's user nor a unit's.
    `must_log_in` means that its node requires guests to authenticate.
    """

    address: tuple[str, int]
    is_guest: bool = False
    must_log_in: bool = False
    node: str = ""
    edge: BrokerUser | None = None  # the permissions of an edge node; set by the receiving link


def listen(path: Path) -> socket.socket:
    """Bind the socket that receives connections. Raises OSError."""
    inbox = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
    try:
        files.remove(path)
        set_mode(inbox.fileno(), 0o600)  # the file gets this mode
        with short_address(str(path)) as address:
            inbox.bind(address)
    except BaseException:
        inbox.close()
        raise
    return inbox


def send(path: Path, connection: socket.socket, note: bytes = b"{}") -> None:
    """Hand over a connection without blocking. The caller closes its own copy. Raises OSError."""
    if len(note) > NOTE_BYTES_MAX:
        raise OSError("the note is too long")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as outbox:
        with short_address(str(path)) as address:
            outbox.connect(address)
        socket.send_fds(outbox, [note], [connection.fileno()])


def received(inbox: socket.socket) -> Iterator[tuple[socket.socket, bytes]]:
    """The connections that have arrived, with their notes."""
    while True:
        try:
            note, descriptors, _, _ = socket.recv_fds(inbox, NOTE_BYTES_MAX, 1)
        except BlockingIOError:
            return
        for descriptor in descriptors:  # none when this process has too many open files
            connection = socket.socket(fileno=descriptor)
            connection.setblocking(False)
            yield connection, note


class NodeClients:
    """The broker's end of the handover. Passes each client to `adopt`, or drops it unless `has_room()`."""

    def __init__(self, home: Path, adopt: Callable[[socket.socket, Peer], None], has_room: Callable[[], bool]) -> None:
        self.inbox = listen(home / Layout.BROKER_SOCKET)
        self._adopt, self._has_room = adopt, has_room

    def take(self, _events: int) -> None:
        """Accept the pending connections. Called when the socket is readable."""
        for connection, note in received(self.inbox):
            if not self._has_room():
                connection.close()
                continue
            client = msgspec.json.decode(note, type=NodeClient)
            uid = None if client.is_guest else OTHER_NODE
            self._adopt(connection, Peer(client.node, uid, client.address, secure=client.must_log_in, edge=client.edge))
