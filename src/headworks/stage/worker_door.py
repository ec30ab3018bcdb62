"""The worker's end of a door, through which a shell hands over its stage without starting an interpreter.

A shell cannot pass descriptors, so the worker takes its variables and its stderr from /proc.
Read next: `host/placeholder_shell.py`, for the protocol.
"""

# ruff: noqa: TID251 (needs Linux)
import os
from collections import deque
from collections.abc import Callable
from contextlib import ExitStack, suppress
from typing import NamedTuple, Self

from headworks.host.placeholder_shell import CRASHES_VARIABLE, RUN_VARIABLES, has_crashed_too_often, note_worker_exit
from headworks.host.stage_workers import RESTARTS_VARIABLE
from headworks.native import processes

KNOCKS_BYTES_MAX = 65536  # the capacity of a FIFO


class ShellConnection:
    """The FIFOs of one shell, with the methods of the socket that an interpreter would have. Raises OSError."""

    def __init__(self, door: str, pid: int) -> None:
        self.pid = pid
        with ExitStack() as opened:

            def open_file(path: str, flags: int) -> int:
                descriptor = os.open(path, flags | os.O_NONBLOCK | os.O_NOCTTY)
                opened.callback(os.close, descriptor)
                os.set_blocking(descriptor, True)
                return descriptor

            def take_fifo(suffix: str, flags: int) -> int:
                descriptor = open_file(f"{door}/{pid}.{suffix}", flags)
                os.unlink(f"{door}/{pid}.{suffix}")
                return descriptor

            self._replies = take_fifo("replies", os.O_WRONLY)  # first, because it fails if the shell has exited
            self._requests = take_fifo("requests", os.O_RDONLY)
            lifeline = take_fifo("lifeline", os.O_RDONLY)
            stderr = open_file(f"/proc/{pid}/fd/2", os.O_RDWR | os.O_APPEND)
            environment = _environment_of(pid)
            exit_line = note_worker_exit(environment)
            if has_crashed_too_often(environment):
                raise ConnectionRefusedError("the stage must run in its own process")
            _write_unless_full(stderr, exit_line)
            self.variables = {name: environment.get(name, "") for name in RUN_VARIABLES}
            self.counts = f"{self.variables[RESTARTS_VARIABLE]} {environment.get(CRASHES_VARIABLE, '')}"
            self.descriptors = [lifeline, stderr]  # the caller closes these
            opened.pop_all()

    def fileno(self) -> int:
        return self._requests

    def recv(self, size_bytes: int) -> bytes:
        return os.read(self._requests, size_bytes)

    def sendall(self, line: bytes) -> None:
        os.write(self._replies, line)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        os.close(self._requests)
        os.close(self._replies)


def _environment_of(pid: int) -> dict[str, str]:
    if not (variables := processes.environment(pid)):
        raise ProcessLookupError(f"cannot read the environment of {pid}")
    return {os.fsdecode(name): os.fsdecode(value) for name, value in variables.items()}


def _write_unless_full(descriptor: int, text: str) -> None:
    """The log of one stage must not block the worker's main thread."""
    os.set_blocking(descriptor, False)
    with suppress(OSError):
        os.write(descriptor, text.encode(errors="backslashreplace"))
    os.set_blocking(descriptor, True)


class DoorFiles(NamedTuple):
    """A door, with the non-blocking descriptors of its FIFOs `in` and `out`."""

    path: str
    knocks: int
    answers: int


class Door:
    """The door that a worker serves, once a placeholder has brought one. Only `adopt` is thread-safe."""

    def __init__(self) -> None:
        self._files: DoorFiles | None = None
        self._replacements = deque[DoorFiles]()

    @property
    def descriptors(self) -> list[int]:
        """They become readable when a shell knocks."""
        return [self._files.knocks] if self._files else []

    def adopt(self, files: DoorFiles) -> None:
        """Serve this door from the next `accept` on."""
        self._replacements.append(files)

    def accept(self, has_room: Callable[[], bool]) -> ShellConnection | None:
        """Answer the shell that is waiting, if any. Returns its connection unless it was refused."""
        while self._replacements:
            if self._files is not None:
                os.close(self._files.knocks)
                os.close(self._files.answers)
            self._files = self._replacements.popleft()
        if self._files is None:
            return None
        try:
            pid = int(os.read(self._files.knocks, KNOCKS_BYTES_MAX).split()[-1])  # earlier ones were killed
        except BlockingIOError:
            return None
        connection = None
        with suppress(OSError):  # the shell then starts an interpreter
            if has_room():
                connection = ShellConnection(self._files.path, pid)
        answer = f"{pid} {os.getpid()} {connection.counts}\n" if connection else f"{pid} 0\n"
        os.write(self._files.answers, answer.encode())
        return connection
