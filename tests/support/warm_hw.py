"""Runs `hw` without its startup cost, by forking a process that has already imported the commands.

    done = call(["ps", "--json"], env, folder, timeout_s)    None when the caller has to start the program itself

Startup takes 0.3 s of CPU time, mostly for imports, and the tests call `hw` thousands of times. Each fork runs the same
entry point with the given arguments, directory, environment and streams. It cannot detect a missing import, so
`Site.starts` selects the tests that start the real program.

`python -m support.warm_hw 5` is the process that forks; 5 is its end of the socket.
"""

import gc
import importlib
import json
import os
import pkgutil
import signal
import socket
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from headworks import GARBAGE_OBJECTS
from headworks.cli.entry_point import end_quickly
from headworks.cli.main import run
from headworks.native import polling

REQUEST_MAX = 100_000
IMPORTED = ("headworks.cli", "headworks.client", "headworks.config")
AT_START = ("LANG", "LC_", "PYTHON")  # variables that Python reads only when it starts

_lock = threading.Lock()
_servers = list[tuple[socket.socket, subprocess.Popen[bytes]]]()  # none or one


def call(
    words: Sequence[str], env: Mapping[str, str], folder: Path, timeout_s: float, *, merge_stderr: bool = False
) -> subprocess.CompletedProcess[bytes] | None:
    """Run `hw` and wait, like `subprocess.run`, until all writers have closed its output."""
    request = json.dumps([list(words), dict(env), str(folder), merge_stderr]).encode()
    if len(request) > REQUEST_MAX or not _lock.acquire(blocking=False):  # another thread waits for its call
        return None
    try:
        if not _servers:
            _servers.append(_start(env))
        code, out, err = _exchange(_servers[0][0], request, time.monotonic() + timeout_s)
        return subprocess.CompletedProcess(["hw", *words], code, out, err)
    except TimeoutError:
        control, process = _servers.pop()
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        control.close()
        raise subprocess.TimeoutExpired(["hw", *words], timeout_s) from None
    finally:
        _lock.release()


def _start(env: Mapping[str, str]) -> tuple[socket.socket, subprocess.Popen[bytes]]:
    """Start the fork server and return it with its socket. It exits when the socket closes."""
    control, other = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with other:
        process = subprocess.Popen(
            [sys.executable, "-m", __name__, str(other.fileno())],
            cwd=Path(__file__).parents[1],
            env={name: value for name, value in env.items() if name == "PATH" or name.startswith(AT_START)},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            pass_fds=[other.fileno()],
            start_new_session=True,
        )
    return control, process


def _exchange(control: socket.socket, request: bytes, deadline: float) -> tuple[int, bytes, bytes]:
    """One call: its exit code and its output."""
    pipes = [os.pipe() for _ in range(2)]
    try:
        socket.send_fds(control, [request], [to for _, to in pipes])
    finally:
        for _, to in pipes:
            os.close(to)
    texts = {number: b"" for number, _ in pipes}
    left = [*texts, control.fileno()]
    code = b""
    try:
        while left:
            ready = polling.ready(left, timeout_s=deadline - time.monotonic())
            if not ready:
                raise TimeoutError
            for number in ready:
                if number == control.fileno():
                    code = control.recv(16)
                    left.remove(number)
                elif data := os.read(number, 1 << 16):
                    texts[number] += data
                else:
                    left.remove(number)
    finally:
        for number in texts:
            os.close(number)
    out, err = texts.values()
    return int(code), out, err


def serve(control: socket.socket) -> None:
    """Fork for each request. Returns only in the children."""
    for name in IMPORTED:
        package = importlib.import_module(name)
        for module in pkgutil.walk_packages(package.__path__, f"{name}."):
            uses_arrow = ".cli.query_output" in module.name or module.name.endswith(
                ".archive_scan"
            )  # which starts threads
            if not module.name.endswith("__main__") and not uses_arrow:
                with suppress(ImportError):  # of an extra that is not installed
                    importlib.import_module(module.name)
    _compile(importlib.import_module("headworks.config.schema.section").Section)
    gc.freeze()  # else a collection in a fork copies the pages of all modules
    gc.set_threshold(10 * GARBAGE_OBJECTS)  # as the entry point
    while True:
        request, streams, *_ = socket.recv_fds(control, 2 * REQUEST_MAX, 2)
        if not request:
            sys.exit()
        if not (pid := os.fork()):
            control.close()
            _become(request, streams)
            return
        for number in streams:
            os.close(number)
        control.send(b"%d" % os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))


def _compile(model: type[Any]) -> None:
    """Precompile the sections of platform.yaml, which would take half the time of `hw up` in each fork."""
    for section in model.__subclasses__():
        section.model_rebuild()
        _compile(section)


def _become(request: bytes, streams: Sequence[int]) -> None:
    """Adopt the caller's process settings."""
    words, env, folder, merge_stderr = json.loads(request)
    for number, given in enumerate(streams, 1):
        os.dup2(given, number)
        os.close(given)
    if merge_stderr:
        os.dup2(1, 2)
    os.chdir(folder)
    os.environ.clear()
    os.environ.update(env)
    time.tzset()
    sys.argv = [str(Path(sys.executable).with_name("hw")), *words]


def _run() -> int:
    """Run the command and return its exit status."""
    try:
        run()
    except SystemExit as ended:
        return ended.code if isinstance(ended.code, int) else 1
    except BaseException:
        traceback.print_exc()
        return 1


if __name__ == "__main__":
    serve(socket.socket(fileno=int(sys.argv[1])))
    ended_with = _run()
    end_quickly(ended_with)
    sys.exit(ended_with)
