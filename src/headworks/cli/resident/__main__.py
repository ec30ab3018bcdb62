"""The resident process. Its argument is the home, and stdin is the listening socket. It exits when idle."""

# ruff: noqa: TID251 (needs Linux)
import gc
import importlib
import io
import json
import os
import signal
import socket
import sys
import threading
import time
import traceback
from contextlib import suppress
from pathlib import Path
from typing import Any, NoReturn

from headworks import GARBAGE_OBJECTS
from headworks.cli.context import CliContext
from headworks.cli.main import main
from headworks.cli.resident.messages import FINISHED, PRINTING, READY, Invocation
from headworks.exit_codes import Exit
from headworks.native import connections, polling
from headworks.native.files import open_descriptor

IDLE_S, REAP_S = 120.0, 1.0
CLEANUP_S = 5.0  # for a cancelled command to remove its temporary files
COMMANDS_MAX = 16  # at a time; further callers run theirs by themselves
PRELOADED = (
    "headworks.cli.commands.query",
    "headworks.cli.commands.report",
    "headworks.cli.query_output",
    "headworks.historian.queries.engine",
    "headworks.historian.reports.documents",
    "headworks.historian.reports.sending",
    "headworks.historian.reports.running",
)


class ResidentContext(CliContext):
    """The caller has already chosen the platform, and switched to its user."""

    def __init__(self, home: Path, switched_user: str) -> None:
        super().__init__()
        self._home = home
        self.switched_user = switched_user

    @property
    def home(self) -> Path:
        return self._home


class AnnouncedOutput(io.FileIO):
    """Stdout, which notifies the caller before the first write."""

    def __init__(self, connection: socket.socket) -> None:
        super().__init__(1, "w", closefd=False)
        self._connection: socket.socket | None = connection

    def write(self, data: Any) -> int:
        if self._connection is not None:
            self._connection.sendall(PRINTING)
            self._connection = None
        return super().write(data)


class Command:
    """Runs in a fork."""

    def __init__(self, connection: socket.socket, home: Path) -> None:
        self._connection, self._home = connection, home
        self._is_cancelled = False

    def run(self) -> None:
        """Receive the invocation, run it, and send its exit status."""
        self._connection.sendall(READY)
        _, streams, _, _ = socket.recv_fds(self._connection, 1, 3)
        if not (line := self._connection.makefile("rb").readline()):  # the caller has stopped waiting
            return
        invocation: Invocation = json.loads(line)
        self._adopt(invocation, streams)
        signal.signal(signal.SIGTERM, self._cancel)
        threading.Thread(target=self._watch_caller, daemon=True).start()
        try:
            status = main(invocation["arguments"], cli=ResidentContext(self._home, invocation["switched_user"]))
        except Exception:
            traceback.print_exc()
            status = 1
        with suppress(OSError):
            sys.stdout.flush()
        if not self._is_cancelled:
            self._connection.sendall(FINISHED + bytes([status]))

    def _adopt(self, invocation: Invocation, streams: list[int]) -> None:
        os.chdir(invocation["directory"])
        os.umask(invocation["umask"])
        os.nice(max(0, invocation["niceness"] - os.nice(0)))
        os.environ.clear()
        os.environ.update(invocation["environment"])
        time.tzset()
        for number, stream in enumerate(streams):
            os.dup2(stream, number)
            os.close(stream)
        of_stdout, of_stderr = invocation["encodings"]
        output = io.BufferedWriter(AnnouncedOutput(self._connection))
        sys.stdout = io.TextIOWrapper(output, *of_stdout, line_buffering=output.isatty())
        sys.stderr = io.TextIOWrapper(io.FileIO(2, "w", closefd=False), *of_stderr, line_buffering=True)

    def _watch_caller(self) -> NoReturn:
        with suppress(OSError):
            self._connection.recv(1)
        _discard_output()
        signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGTERM)
        time.sleep(CLEANUP_S)
        os._exit(Exit.TERMINATED)

    def _cancel(self, *_: object) -> NoReturn:
        """The caller has exited, or the console is stopping."""
        self._is_cancelled = True
        _discard_output()
        sys.exit(Exit.TERMINATED)


def _discard_output() -> None:
    _redirect_to_null(1, 2)


def _redirect_to_null(*descriptors: int) -> None:
    null = open_descriptor(os.devnull, os.O_RDWR)
    for descriptor in descriptors:
        os.dup2(null, descriptor)
    os.close(null)


def serve(listener: socket.socket, home: Path) -> None:
    """Fork for each caller, until none has been active for `IDLE_S`."""
    children, active_at = set[int](), time.monotonic()
    while children or time.monotonic() - active_at < IDLE_S:
        has_caller = polling.ready([listener], timeout_s=REAP_S if children else IDLE_S)
        if children or has_caller:
            active_at = time.monotonic()
        children = {pid for pid in children if not os.waitpid(pid, os.WNOHANG)[0]}
        with suppress(BlockingIOError), listener.accept()[0] as connection:
            peer = connections.peer(connection)
            if peer is not None and peer.uid == os.geteuid() and len(children) < COMMANDS_MAX:
                children.add(_fork(listener, connection, home))


def _fork(listener: socket.socket, connection: socket.socket, home: Path) -> int:
    if pid := os.fork():
        return pid
    try:
        listener.close()
        connection.setblocking(True)
        Command(connection, home).run()
    finally:
        os._exit(0)


def _take_listener() -> socket.socket:
    listener = socket.socket(fileno=os.dup(0))
    listener.setblocking(False)
    _redirect_to_null(0)
    return listener


if __name__ == "__main__":
    gc.set_threshold(10 * GARBAGE_OBJECTS)
    for name in PRELOADED:
        importlib.import_module(name)
    gc.freeze()  # or a collection in a fork would copy the pages of all modules
    serve(_take_listener(), Path(sys.argv[1]))
