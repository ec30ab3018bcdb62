"""A real Mosquitto broker on the loopback interface."""

import getpass
import signal
import socket
import subprocess
import threading
import uuid
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from paho.mqtt import publish
from paho.mqtt.client import Client
from paho.mqtt.enums import CallbackAPIVersion

from support import conda
from support.ports import free_port
from support.waiting import TIMEOUT_S, wait_for


class Mosquitto:
    """Saves its sessions at a clean shutdown only. `config`: additional lines."""

    def __init__(self, directory: Path, config: str) -> None:
        self._directory, self.port = directory, free_port()
        self.url = f"mqtt://127.0.0.1:{self.port}"
        (directory / "mosquitto.conf").write_text(
            f"user {getpass.getuser()}\nlistener {self.port} 127.0.0.1\nallow_anonymous true\npersistence true\n"
            f"max_queued_messages 1000000\nlog_type error\nset_tcp_nodelay true\n{config}\n"
        )

    def start(self) -> None:
        program = conda.installed("mosquitto=2").parent / "sbin" / "mosquitto"
        self.process = subprocess.Popen([program, "-c", "mosquitto.conf"], cwd=self._directory)
        wait_for(lambda: socket.create_connection(("127.0.0.1", self.port)), "Mosquitto").close()

    def stop(self, how: int = signal.SIGTERM) -> None:
        self.process.send_signal(how)
        self.process.wait(TIMEOUT_S)

    def publish(self, topic: str, payloads: Iterable[bytes | int], qos: int = 1, *, retain: bool = False) -> None:
        """Returns when the broker has acknowledged all messages."""
        publish.multiple([(topic, payload, qos, retain) for payload in payloads], "127.0.0.1", self.port)

    @contextmanager
    def subscribed(self, topics: str) -> Iterator[list[tuple[str, bytes]]]:
        """The growing list of topics and payloads. The session survives a clean restart of the broker."""
        received, ready = list[tuple[str, bytes]](), threading.Event()
        client = Client(CallbackAPIVersion.VERSION2, uuid.uuid4().hex, clean_session=False)
        client.on_message = lambda _client, _data, message: received.append((message.topic, message.payload))
        client.on_subscribe = lambda *_: ready.set()
        client.reconnect_delay_set(1, 1)
        client.connect("127.0.0.1", self.port)
        client.subscribe(topics, qos=1)
        client.loop_start()
        try:
            assert ready.wait(TIMEOUT_S)
            yield received
        finally:
            client.disconnect()
            client.loop_stop()


@contextmanager
def mosquitto(directory: Path, config: str = "") -> Iterator[Mosquitto]:
    server = Mosquitto(directory, config)
    server.start()
    try:
        yield server
    finally:
        server.stop(signal.SIGKILL)
