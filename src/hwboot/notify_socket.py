"""The `sd_notify` protocol: READY, STATUS, WATCHDOG and other messages from a program to its supervisor.

Each run has its own socket, which identifies the sender. The system process decides how to react. Boot only runs the
watchdog timer, which therefore keeps working while the system process is down. Used by `runs`.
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
        """The part of `Runs` that this module uses."""

        home: str
        seq: int
        loop: Loop
        mains: dict[int, Run]
        on_hang: Callable[[Run], None]

        def ready(self, run: Run) -> None: ...
        def emit(self, run: Run, event: str, **fields: Any) -> None: ...
        def later(self, run: Run, wait_s: float, callback: Callable[..., None], *args: Any) -> None: ...
        def record_pid(self, run: Run) -> None: ...
        def record_stop(self, run: Run) -> None: ...
        def watch_exit(self, run: Run) -> None: ...


EXTEND_S_MAX = 3600.0
SOCKET_PATH_BYTES_MAX = 100
MESSAGE_BYTES_MAX = 8192


def address_for(runs: _Runs) -> str:
    """The address for the next socket. If the path would be too long, it is in the abstract namespace."""
    path = f"{runs.home}/runtime/boot/notify/{runs.seq:x}"
    return path if len(os.fsencode(path)) <= SOCKET_PATH_BYTES_MAX else f"@headworks/{os.getuid()}/{runs.seq:x}"


def listen(runs: _Runs, run: Run) -> None:
    """Open the socket of a run. After an adoption, this reuses the same address."""
    address = run.spec["notify"]
    sock = run.handles["notify"] = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
    try:
        sock.bind(name := "\0" + address[1:] if address.startswith("@") else address)
    except OSError:  # left behind by a killed boot
        remove(address)
        sock.bind(name)
    if run.spec["user"] and not address.startswith("@"):
        os.chown(address, pwd.getpwnam(run.spec["user"]).pw_uid, -1)
    runs.loop.listen(sock, receive, runs, run, sock)


def receive(runs: _Runs, run: Run, sock: socket.socket) -> None:
    """Read and handle one message from a run."""
    fields = parse(sock.recv(MESSAGE_BYTES_MAX))
    settled = "WATCHDOG" in fields or "READY" in fields  # otherwise an extension from its startup stays valid
    run.heartbeat_at, run.misses = max(0.0 if settled else run.heartbeat_at, time.monotonic()), 0
    if run.state == RUNNING and run.timer and 0 < run.timer[0] - time.monotonic() < 0.75 * run.spec["watchdog_s"]:
        check_watchdog(runs, run)  # rearm while boot is awake anyway, which saves a wakeup
    if fields.get("READY") == "1":
        runs.ready(run)
    if "STATUS" in fields and fields["STATUS"] != run.status_text:
        runs.emit(run, "status", text=fields["STATUS"])
    for key in ("RELOADING", "STOPPING"):
        if fields.get(key) == "1":
            runs.emit(run, key.lower())
    if fields.get("WATCHDOG") == "trigger":
        runs.emit(run, "watchdog", misses=1, asked=True)
    if fields.get("EXTEND_TIMEOUT_USEC", "").isdecimal():
        extend(runs, run, int(fields["EXTEND_TIMEOUT_USEC"]) / 1e6)
    if fields.get("MAINPID", "").isdecimal():
        _new_main(runs, run, int(fields["MAINPID"]))


def parse(datagram: bytes) -> dict[str, str]:
    """Parse `NAME=value` lines. The last value of a name wins."""
    lines = datagram.decode("utf-8", "replace").split("\n")
    return {name: value for name, equals, value in (line.partition("=") for line in lines) if equals}


def extend(runs: _Runs, run: Run, seconds: float) -> None:
    """Extend the deadline for the next heartbeat and, during a stop, the grace period."""
    seconds = min(seconds, EXTEND_S_MAX)
    run.heartbeat_at = max(run.heartbeat_at, time.monotonic() + seconds - run.spec["watchdog_s"])
    if run.state in (STOPPING, LEFTOVERS):
        run.until = min(max(run.until, time.monotonic() + seconds), run.stop_began_at + EXTEND_S_MAX)
        runs.record_stop(run)
    until = {"until_at": time.time() + seconds, "until_mono": time.monotonic() + seconds}
    runs.emit(run, "extended", seconds=seconds, **until)


def _new_main(runs: _Runs, run: Run, pid: int) -> None:
    """Handle MAINPID, which must name one of the run's own processes."""
    start_times = dict(proc.Processes(runs.home).of(run))
    if pid in start_times and pid != run.pid and run.state == RUNNING:
        runs.mains.pop(run.pid, None)
        run.pid, run.start_ticks = pid, start_times[pid]
        runs.mains[pid] = run
        runs.record_pid(run)
        runs.watch_exit(run)
        runs.emit(run, "mainpid", pid=pid)


def check_watchdog(runs: _Runs, run: Run) -> None:
    """Check the watchdog and rearm it. Each check counts at most one miss, so a suspend does not look like a hang."""
    wait_s = run.heartbeat_at + run.spec["watchdog_s"] - time.monotonic()
    if wait_s <= 0:
        run.misses += 1
        runs.emit(run, "watchdog", misses=run.misses)
        runs.on_hang(run)
    if run.state == RUNNING:
        runs.later(run, wait_s if wait_s > 0 else run.spec["watchdog_s"], partial(check_watchdog, runs))
