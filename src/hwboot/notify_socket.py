"""Notify socket: what a program tells its supervisor as with systemd's `sd_notify`: READY, STATUS, WATCHDOG and so on.

Each run has a socket of its own, so boot knows which one speaks. The system process decides what follows from a
message; boot itself only keeps the watchdog, also while that is away. Who calls this: `runs`.
"""

from __future__ import annotations

import os
import pwd
import socket
import time
from functools import partial

from hwboot import proc
from hwboot.run_records import remove
from hwboot.run_states import LEFTOVERS, RUNNING, STOPPING, Run
from hwboot.type_hints import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any, Protocol

    from hwboot.loop import Loop

    class _Runs(Protocol):
        """What messages change in `Runs`."""

        home: str
        seq: int
        loop: Loop
        mains: dict[int, Run]
        on_hang: Callable[[Run], None]

        def ready(self, run: Run) -> None: ...
        def emit(self, run: Run, event: str, **fields: Any) -> None: ...
        def later(self, run: Run, wait_s: float, do: Callable[..., None], *args: Any) -> None: ...
        def note_pid(self, run: Run) -> None: ...
        def note_stop(self, run: Run) -> None: ...
        def watch_exit(self, run: Run) -> None: ...


EXTEND_S_MAX = 3600.0
SOCKET_PATH_BYTES_MAX = 100
MESSAGE_BYTES_MAX = 8192


def address_for(runs: _Runs) -> str:
    """The address of the next socket. One that is too long for the file system has no file."""
    path = f"{runs.home}/runtime/boot/notify/{runs.seq:x}"
    return path if len(os.fsencode(path)) <= SOCKET_PATH_BYTES_MAX else f"@headworks/{os.getuid()}/{runs.seq:x}"


def listen(runs: _Runs, run: Run) -> None:
    """Open the socket of a run. A new boot opens the same name again."""
    address = run.spec["notify"]
    sock = run.ears["notify"] = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
    try:
        sock.bind(name := "\0" + address[1:] if address.startswith("@") else address)
    except OSError:  # a killed boot has left it
        remove(address)
        sock.bind(name)
    if run.spec["user"] and not address.startswith("@"):
        os.chown(address, pwd.getpwnam(run.spec["user"]).pw_uid, -1)
    runs.loop.listen(sock, receive, runs, run, sock)


def receive(runs: _Runs, run: Run, sock: socket.socket) -> None:
    """Do what a message of a run asks for."""
    notes = parse(sock.recv(MESSAGE_BYTES_MAX))
    settled = "WATCHDOG" in notes or "READY" in notes  # else more time that it was given while loading still counts
    run.heard_at, run.misses = max(0.0 if settled else run.heard_at, time.monotonic()), 0
    if run.state == RUNNING and run.timer and 0 < run.timer[0] - time.monotonic() < 0.75 * run.spec["watchdog_s"]:
        check_watchdog(runs, run)  # boot is awake now, so the timer need not wake it
    if notes.get("READY") == "1":
        runs.ready(run)
    if "STATUS" in notes and notes["STATUS"] != run.status_text:
        runs.emit(run, "status", text=notes["STATUS"])
    for word in ("RELOADING", "STOPPING"):
        if notes.get(word) == "1":
            runs.emit(run, word.lower())
    if notes.get("WATCHDOG") == "trigger":
        runs.emit(run, "watchdog", misses=1, asked=True)
    if notes.get("EXTEND_TIMEOUT_USEC", "").isdecimal():
        extend(runs, run, int(notes["EXTEND_TIMEOUT_USEC"]) / 1e6)
    if notes.get("MAINPID", "").isdecimal():
        _new_main(runs, run, int(notes["MAINPID"]))


def parse(datagram: bytes) -> dict[str, str]:
    """What a child says on its notify socket (`sd_notify`): one NAME=value a line; the last one wins."""
    lines = datagram.decode("utf-8", "replace").split("\n")
    return {name: value for name, equals, value in (line.partition("=") for line in lines) if equals}


def extend(runs: _Runs, run: Run, seconds: float) -> None:
    """More time: until the next sign of life, or until the end of a grace."""
    seconds = min(seconds, EXTEND_S_MAX)
    run.heard_at = max(run.heard_at, time.monotonic() + seconds - run.spec["watchdog_s"])
    if run.state in (STOPPING, LEFTOVERS):
        run.until = min(max(run.until, time.monotonic() + seconds), run.asked_at + EXTEND_S_MAX)
        runs.note_stop(run)
    until = {"until_at": time.time() + seconds, "until_mono": time.monotonic() + seconds}
    runs.emit(run, "extended", seconds=seconds, **until)


def _new_main(runs: _Runs, run: Run, pid: int) -> None:
    """A daemon says which of its processes is the main one. It must be one of the run's own."""
    found = dict(proc.Processes(runs.home).of(run))
    if pid in found and pid != run.pid and run.state == RUNNING:
        runs.mains.pop(run.pid, None)
        run.pid, run.start_ticks = pid, found[pid]
        runs.mains[pid] = run
        runs.note_pid(run)
        runs.watch_exit(run)
        runs.emit(run, "mainpid", pid=pid)


def check_watchdog(runs: _Runs, run: Run) -> None:
    """The watchdog. At most one miss a look: after a sleep of the machine no program is taken for hanging."""
    wait_s = run.heard_at + run.spec["watchdog_s"] - time.monotonic()
    if wait_s <= 0:
        run.misses += 1
        runs.emit(run, "watchdog", misses=run.misses)
        runs.on_hang(run)
    if run.state == RUNNING:
        runs.later(run, wait_s if wait_s > 0 else run.spec["watchdog_s"], partial(check_watchdog, runs))
