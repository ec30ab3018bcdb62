"""The process of a stage that runs in a shared worker: it hands the stage over, and then waits as a small shell.

To the boot process this is an ordinary run, so PIDs, signals, logs, exit statuses and leases need no special case.

    placeholder → worker   a length with descriptors (lifeline, stderr, listeners, door), then the variables of the run
    worker → placeholder   its PID, or 0 if it is full
    shell → worker         "start", once it handles signals; "stop" for each SIGTERM or SIGINT
    worker → shell         the exit status; or "restart" and the reason before the worker exits on purpose

If the connection ends without a status, the shell executes the stage's command again, which finds or starts another
worker. Both ends always run the same code, so the protocol has no versions.

The first stage of a worker comes this way, and so does one with listeners. The others join through the door that the
first has brought (`host/placeholder_shell.py`).

Read next: `worker.py`.
"""

# ruff: noqa: TID251 (needs Linux)
import os
import socket
import struct
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
lazy import subprocess

import headworks
from headworks.host import installed_code
from headworks.host.placeholder_shell import (
    CRASHES_MAX,
    CRASHES_S,
    DOOR_LOCK_FD,
    DOOR_VARIABLE,
    RUN_VARIABLES,
    has_crashed_too_often,
    note_worker_exit,
    shared_environment,
    wait_script,
    worker_name,
)
from headworks.host.stage_workers import WORKER_ARGUMENT, inherited_listeners
from headworks.native import connections
from headworks.native.locks import lock_file, open_lock
lazy from headworks.stage.worker_door import ShellConnection

NUMBER = struct.Struct("!I")
START, RESTART = b"start\n", b"restart %b\n"
LIFELINE_FD = 62
ATTEMPTS_MAX = 5  # failed handovers
WORKERS_MAX = 100  # for one environment
RESPONSE_S = 60.0


def become_placeholder(directory: str) -> str:
    """Hand the stage to a worker. Returns only if that is impossible, with the reason."""
    print(note_worker_exit(os.environ), end="", file=sys.stderr, flush=True)
    with _new_door() as (door, door_fds):
        if has_crashed_too_often(os.environ):
            return f"the shared worker has crashed {CRASHES_MAX} times within {CRASHES_S / 60:.0f} minutes"
        return _join_worker(directory, door, door_fds)


@contextmanager
def _new_door() -> Iterator[tuple[str, Sequence[int]]]:
    """Replace the FIFOs of the door whose lock the shell has passed on, if any. `exec` releases the lock too."""
    with ExitStack() as held:
        descriptors = list[int]()
        if door := os.environ.pop(DOOR_VARIABLE, ""):
            os.set_inheritable(DOOR_LOCK_FD, False)
            held.callback(os.close, DOOR_LOCK_FD)
            try:
                for name in os.listdir(door):
                    os.unlink(f"{door}/{name}")
                for name in ("out", "in"):  # a shell knocks only if `in` exists
                    os.mkfifo(f"{door}/{name}", 0o600)
                    descriptors.append(os.open(f"{door}/{name}", os.O_RDWR | os.O_NONBLOCK))
                    held.callback(os.close, descriptors[-1])
            except OSError:  # the next stage starts an interpreter too
                door = ""
        yield door, descriptors if door else ()


def _join_worker(directory: str, door: str, door_fds: Sequence[int]) -> str:
    environment = shared_environment(os.environ)
    name = worker_name((sys.executable, headworks.__path__[0], installed_code.file_versions()), ".", environment)
    number, failures, reason = 0, 0, "all workers are full"
    while number < WORKERS_MAX and failures < ATTEMPTS_MAX:
        try:
            with _connect(f"{directory}/{name}-{number}", environment) as connection:
                _hand_over(connection, door, door_fds)
            number += 1
        except OSError as error:  # also when the worker exits just now, because its last stage has stopped
            failures, reason = failures + 1, f"cannot start a shared worker: {error.strerror or error}"
    return reason


def _connect(path: str, environment: Mapping[str, str]) -> socket.socket:
    """Connect to a worker, which is started if necessary."""
    directory = os.path.dirname(path)
    os.makedirs(directory, 0o700, exist_ok=True)
    lock = open_lock(directory)
    try:
        lock_file(lock)
        with suppress(FileNotFoundError, ConnectionRefusedError):
            return connections.connect(path, RESPONSE_S)
        _remove_stale_sockets(directory)
        with connections.listen(path) as listener:
            connection = connections.connect(path, RESPONSE_S)  # first, because a worker without a stage exits
            _start_worker(listener, environment)
        return connection
    finally:
        os.close(lock)


def _remove_stale_sockets(directory: str) -> None:
    for name in os.listdir(directory):
        with suppress(OSError):
            try:
                connections.connect(f"{directory}/{name}", RESPONSE_S).close()
            except ConnectionRefusedError:
                os.unlink(f"{directory}/{name}")


def _start_worker(listener: socket.socket, environment: Mapping[str, str]) -> None:
    """The worker must not count as a process of this run, so it gets neither its session nor its parent."""
    if child := os.fork():
        os.waitpid(child, 0)
        return
    try:
        subprocess.Popen(
            [sys.executable, "-m", "headworks.stage.worker"],
            env={"MALLOC_ARENA_MAX": "2", **environment},  # otherwise each thread keeps its own free memory
            stdin=listener.fileno(),
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
    finally:
        os._exit(0)


def _hand_over(connection: socket.socket, door: str, door_fds: Sequence[int]) -> None:
    """Become the shell. Returns if the worker is full."""
    variables = {name: os.environ.get(name, "") for name in RUN_VARIABLES} | {DOOR_VARIABLE: door}
    request = b"\0".join(os.fsencode(f"{name}={value}") for name, value in variables.items())
    read_end, write_end = os.pipe()
    try:
        socket.send_fds(connection, [NUMBER.pack(len(request))], [read_end, 2, *inherited_listeners(), *door_fds])
        connection.sendall(request)
        (worker,) = NUMBER.unpack(receive_exactly(connection, NUMBER.size))
        if worker:
            connection.setblocking(True)
            os.dup2(connection.fileno(), 0)
            os.dup2(write_end, LIFELINE_FD)
            command = [sys.executable, "-m", "headworks.stage"]
            os.execv("/bin/sh", ["sh", "-c", wait_script(), f"{WORKER_ARGUMENT}{worker}", *command])
    finally:
        os.close(read_end)
        os.close(write_end)


def receive_exactly(connection: socket.socket | ShellConnection, size_bytes: int) -> bytes:
    """Raises OSError if the connection ends earlier."""
    data = b""
    while len(data) < size_bytes:
        if not (more := connection.recv(size_bytes - len(data))):
            raise ConnectionError("the connection was closed")
        data += more
    return data
