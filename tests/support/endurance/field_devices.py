"""Devices that send one record at a time: an instrument on a TCP port, and a Sparkplug node."""

import socket
import threading
from collections.abc import Callable
from contextlib import suppress

from paho.mqtt.client import Client
from paho.mqtt.enums import CallbackAPIVersion

from support.sparkplug import message, metric

STRING = 12  # a data type of Sparkplug


class Instrument:
    """Sends its lines to whoever is connected. Not thread-safe."""

    def __init__(self, port: int) -> None:
        self._server = socket.create_server(("127.0.0.1", port))
        self._server.setblocking(False)
        self._connections: list[socket.socket] = []

    def send(self, line: bytes) -> None:
        with suppress(BlockingIOError):
            while True:
                self._connections.append(self._server.accept()[0])
        for connection in list(self._connections):
            try:
                connection.sendall(line + b"\n")
            except OSError:
                connection.close()
                self._connections.remove(connection)

    def close(self) -> None:
        for connection in (self._server, *self._connections):
            connection.close()


class SparkplugNode:
    """The node `g/n`, with the metric `record`. It is born only on request."""

    def __init__(self, port: int, now: Callable[[], float]) -> None:
        self._now = now
        self._lock = threading.Lock()
        self._sequence = 0
        self._client = Client(CallbackAPIVersion.VERSION2)
        self._client.on_message = lambda *_: self._publish("NBIRTH", b"")
        self._client.connect("127.0.0.1", port)
        self._client.subscribe("spBv1.0/g/NCMD/n")
        self._client.loop_start()

    def send(self, text: bytes) -> None:
        self._publish("NDATA", text)

    def _publish(self, kind: str, text: bytes) -> None:
        with self._lock:
            self._sequence = 0 if kind == "NBIRTH" else (self._sequence + 1) % 256
            entry = metric(name="record", type=STRING, text=text)
            sent = message(kind, "n", self._sequence, entry, at_ms=round(1000 * self._now()))
            self._client.publish((sent.key or b"").decode(), sent.value)

    def close(self) -> None:
        self._client.disconnect()
        self._client.loop_stop()
