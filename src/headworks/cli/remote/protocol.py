"""Carries byte streams and JSON messages over the stdin and stdout of `ssh`.

Each channel has its own window, so unread input never delays a signal. See docs/contributors/formats/remote.md.
"""

import json
import os
import struct
import threading
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import IO, Any
lazy import socket

GREETING = b"headworks-remote "
VERSION = 1
MESSAGE, DATA, ACK, END, STOP = range(5)
STDIN, STDOUT, STDERR, REQUESTS, FIRST_TUNNEL = range(5)
HEADER = struct.Struct(">BII")  # kind, channel, length
CHUNK_BYTES = 64 * 1024
MESSAGE_BYTES_MAX = 4 * 1024**2
UPLOAD_BYTES_MAX = 1024**3
WINDOW_FRAMES = 32
CHANNELS_MAX = 128
HEARTBEAT_S = 10.0
TERMINAL_VARIABLES = ("TERM", "COLORTERM", "NO_COLOR")


class FrameChannel:
    """A byte stream in each direction, for one reading and one writing thread."""

    def __init__(self, link: FrameLink, number: int) -> None:
        self.link = link
        self.number = number
        self.on_stop: Callable[[], object] = lambda: None
        self._changed = threading.Condition()
        self._chunks: deque[bytes] = deque()
        self._credit = WINDOW_FRAMES
        self._has_ended = self._is_stopped = False

    def read(self) -> bytes:
        """The next chunk; empty at the end."""
        with self._changed:
            self._changed.wait_for(lambda: self._chunks or self._has_ended)
            if not self._chunks:
                return b""
            chunk = self._chunks.popleft()
        self.link.send(ACK, self.number)
        return chunk

    def write(self, data: bytes) -> None:
        """Blocks while the window is full. Raises BrokenPipeError if the peer no longer reads."""
        for start in range(0, len(data), CHUNK_BYTES):
            with self._changed:
                self._changed.wait_for(lambda: self._credit or self._is_stopped)
                if self._is_stopped:
                    raise BrokenPipeError
                self._credit -= 1
            self.link.send(DATA, self.number, data[start : start + CHUNK_BYTES])

    def fill(self, read: Callable[[int], bytes]) -> None:
        """Send everything from a source, then the end of the stream."""
        with suppress(OSError):
            while data := read(CHUNK_BYTES):
                self.write(data)
        self.link.send(END, self.number)

    def drain(self, write: Callable[[bytes], object]) -> OSError | None:
        """Pass on everything that arrives. If that fails, stop the sender and return the error."""
        try:
            while data := self.read():
                write(data)
        except OSError as error:
            self.link.send(STOP, self.number)
            return error
        return None

    def receive(self, kind: int, data: bytes = b"") -> None:
        """Take a frame without blocking. Raises ValueError if the peer ignores the window."""
        with self._changed:
            if kind == DATA:
                if len(self._chunks) >= WINDOW_FRAMES or not 0 < len(data) <= CHUNK_BYTES:
                    raise ValueError("window exceeded")
                self._chunks.append(data)
            self._credit += kind == ACK
            self._has_ended |= kind == END
            self._is_stopped |= kind == STOP
            self._changed.notify_all()
        if kind == STOP:
            self.on_stop()


class FrameLink:
    """One end of the connection. Any thread may send, and one thread iterates over `messages`."""

    def __init__(self, source: IO[bytes], output_fd: int) -> None:
        self._source = source
        self._output_fd = output_fd
        self._sending = threading.Lock()
        self.is_listening = True
        self.channels = {number: FrameChannel(self, number) for number in range(FIRST_TUNNEL)}

    def send(self, kind: int, channel: int, data: bytes = b"") -> None:
        """Errors are ignored, because the reader detects a lost connection."""
        with self._sending, suppress(OSError):
            write_fully(self._output_fd, HEADER.pack(kind, channel, len(data)) + data)

    def send_message(self, **fields: Any) -> None:
        """Send a JSON object."""
        self.send(MESSAGE, 0, json.dumps(fields).encode())

    def messages(self) -> Iterator[dict[str, Any]]:
        """Yield messages and feed the channels, until the connection is lost or the peer violates the protocol.

        The channels do not end then: truncated input must not look complete.
        """
        with suppress(OSError, ValueError, TypeError, RecursionError, struct.error):
            while True:
                kind, number, length = HEADER.unpack(self._source.read(HEADER.size))
                if length > MESSAGE_BYTES_MAX or len(data := self._source.read(length)) < length:
                    return
                if not self.is_listening:
                    return
                if kind == MESSAGE:
                    yield dict(json.loads(data))
                elif channel := self.channels.get(number):
                    channel.receive(kind, data)

    def open_channel(self, number: int) -> FrameChannel | None:
        """None if the number is taken or too many are open."""
        if number in self.channels or len(self.channels) >= CHANNELS_MAX:
            return None
        self.channels[number] = FrameChannel(self, number)
        return self.channels[number]


def splice(channel: FrameChannel, connection: socket.socket) -> None:
    """Connect a channel to a socket until both directions have ended."""
    with connection:
        sender = in_thread(channel.fill, connection.recv)
        channel.drain(connection.sendall)
        with suppress(OSError):
            connection.shutdown(socket.SHUT_WR)
        sender.join()
    del channel.link.channels[channel.number]


def in_thread(function: Callable[..., object], *arguments: Any) -> threading.Thread:
    """Start a daemon thread."""
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


def write_fully(fd: int, data: bytes) -> None:
    """Write all bytes. `ssh` can make a descriptor that it shares non-blocking."""
    while data:
        try:
            data = data[os.write(fd, data) :]
        except BlockingIOError:
            threading.Event().wait(0.01)
