"""A broker in a separate process, and a client that sends it raw frames over a socket."""

import os
import signal
import socket
import struct
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from support.broker_oracle import build, oracle
from support.waiting import TIMEOUT_S, wait_for


class Running:
    """A broker process. `address` is stable across restarts. `files_max` limits its open files."""

    def __init__(
        self, home: Path, *arguments: str, env: dict[str, str] | None = None, files_max: int | None = None
    ) -> None:
        self.home, self.arguments, self.env = home, arguments, env or {}
        self.limits = ["prlimit", f"--nofile={files_max}:{files_max}"] if files_max else []
        self.address = ""
        self.process: subprocess.Popen[str] | None = None

    def start(self) -> None:
        self.process = subprocess.Popen(
            [*self.limits, sys.executable, "-m", "headworks.streams", str(self.home), *self.arguments],
            stdout=subprocess.PIPE,
            stderr=(self.home / "broker.err").open("a"),
            text=True,
            env={**os.environ, **self.env},
        )
        assert self.process.stdout is not None
        line = self.process.stdout.readline()
        assert line.startswith("listening on "), line + self.errors()
        self.address = line.split()[-1]

    def errors(self) -> str:
        """The broker's stderr."""
        return (self.home / "broker.err").read_text()

    def end(self, how: int = signal.SIGTERM) -> int:
        """Stop the broker and return its exit status."""
        assert self.process is not None
        self.process.send_signal(how)
        code = self.process.wait(TIMEOUT_S)
        assert self.process.stdout is not None
        self.process.stdout.close()
        self.process = None
        return code

    def kill(self) -> None:
        """Send SIGKILL and restart the broker."""
        self.end(signal.SIGKILL)
        self.start()


@contextmanager
def running(home: Path, *arguments: str, files_max: int | None = None) -> Iterator[Running]:
    """Run a broker until the block exits."""
    broker = Running(home, *arguments, files_max=files_max)
    try:
        broker.start()
        yield broker
    finally:
        if broker.process:
            broker.end(signal.SIGKILL)


class Wire:
    """A connection that encodes requests and decodes responses with an independent protocol implementation."""

    def __init__(self, address: str) -> None:
        host, _, port = address.rpartition(":")
        self.socket = socket.create_connection((host, int(port)), timeout=TIMEOUT_S)
        self.correlation = 0

    def __enter__(self) -> Wire:
        return self

    def __exit__(self, *_: object) -> None:
        self.socket.close()

    def send(self, name: str, version: int, **fields: Any) -> None:
        """Send a request without waiting for the response."""
        self.correlation += 1
        request = build(f"{name}Request", version, **fields)
        request.with_header(correlation_id=self.correlation, client_id="wire")
        self.socket.sendall(request.encode(version=version, header=True, framed=True))

    def receive(self) -> bytes:
        """One whole frame; empty when the connection has ended."""
        try:
            head = self._exactly(4)
            return self._exactly(struct.unpack(">i", head)[0]) if head else b""
        except ConnectionResetError:
            return b""

    def _exactly(self, size: int) -> bytes:
        data = b""
        while len(data) < size:
            more = self.socket.recv(size - len(data))
            if not more:
                return b""
            data += more
        return data

    def answer(self, name: str, version: int) -> Any:
        """Read the next response."""
        frame = self.receive()
        assert frame, "the connection has ended"
        return oracle(f"{name}Response").decode(frame, version=version, header=True)

    def ask(self, name: str, version: int, **fields: Any) -> Any:
        """Send a request and return the response."""
        self.send(name, version, **fields)
        answer = self.answer(name, version)
        assert answer.header.correlation_id == self.correlation
        return answer


def has_ended(wire: Wire) -> bool:
    """Whether the broker has closed this connection."""
    return wait_for(lambda: not wire.receive() or None, "the end of the connection") is True


def is_alive(pid: int) -> bool:
    """Whether there is such a process."""
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True
