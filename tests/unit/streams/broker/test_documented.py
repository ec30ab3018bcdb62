"""Every advertised request type has a handler, and an entry in the Kafka reference page."""

import os
import re
import socket
import struct
from pathlib import Path

import pytest

from headworks.streams.broker.broker import unanswered
from headworks.streams.broker.server.connection import SocketConnection
from headworks.streams.broker.server.event_loop import EventLoop
from headworks.streams.broker.server.peer_user import Peer
from headworks.streams.protocol.api import Api
from headworks.streams.protocol.registry import APIS
from headworks.streams.protocol.topics import CreateTopics

PAGE = Path(__file__).parents[4] / "docs/topics/kafka-clients.md"


def test_the_documented_api_versions_match_the_advertised_versions() -> None:
    named = re.findall(r"^\| (\w+) \| (\d+)–(\d+) \|$", PAGE.read_text(encoding="utf-8"), re.MULTILINE)
    assert named == [(kind.name, str(kind.first), str(kind.last)) for kind in APIS.values()]


def test_disconnect_reasons_are_logged_as_documented(capsys: pytest.CaptureFixture[str]) -> None:
    ours, other_end = socket.socketpair()
    loop = EventLoop()
    with ours, other_end:
        peer = Peer("127.0.0.1", os.getuid(), ("127.0.0.1", 9092))
        connection = SocketConnection(ours, loop, memoryview(bytearray(1024)), lambda request: None, peer)
        request = struct.pack(">hhih", CreateTopics.key, 1, 7, -1)
        other_end.sendall(struct.pack(">i", len(request)) + request)
        loop.turn()
        assert connection.closed and other_end.recv(1) == b""
    loop.close()
    output = capsys.readouterr().err
    assert output and f"```text\n{output}```" in PAGE.read_text(encoding="utf-8")


def test_a_request_without_a_handler_is_detected() -> None:
    """Importing `broker.py` would then fail."""

    class NewRequest(Api, key=99, versions=(0, 0)):
        """A request type without a handler."""

    assert unanswered([*APIS.values(), NewRequest]) == ["NewRequest"]
