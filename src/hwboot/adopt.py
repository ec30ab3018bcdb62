"""Adopt: a new boot takes over the runs of a boot that was killed.

For each run the old boot had written an intent, and usually a pid. The process of an intent without a pid is found by
its environment; until it has become its program it has none, but it already holds the lock, so while the lock is held
we look again. A process that is just being killed may hold the lock a moment longer as well: that is why there is a
deadline, and why a held lock alone proves nothing. Nothing is ever started here. What cannot be found has ended in an
unknown way.
"""

from __future__ import annotations

import fcntl
import os
import socket
import time
from contextlib import suppress

from hwboot import linux, proc, wire
from hwboot.listeners import address_of
from hwboot.loop import log
from hwboot.run_records import remove
from hwboot.run_states import ENDED, SYSTEM, Run
from hwboot.runs import Runs
from hwboot.spawn import LOCK_FD
from hwboot.type_hints import Any

LOCK_WAIT_S = 30.0
LOCK_WAIT_SHARED_S = 5.0  # another run of the same instance lives, and holds the lock too


def adopt_all(runs: Runs) -> None:
    """Everything that was written down, then processes that carry our mark without a record (the disk was full)."""
    for facts in sorted(runs.records.all(), key=lambda facts: "pid" not in facts):
        adopt(runs, facts)
    picture = proc.Processes(runs.home)
    for name in picture.by_run.keys() - runs.runs.keys():
        pid = leader_of(name, picture)
        with suppress(OSError, wire.RequestError):  # it keeps the lock of its folder open: so we know the folder
            folder = os.path.dirname(os.readlink(f"/proc/{pid}/fd/{LOCK_FD}"))
            kind = SYSTEM if name.startswith("system#") else "service"
            spec = {"run": name, "dir": folder, "notify": "", "kind": kind}
            adopt(runs, {"spec": spec, "boot_id": proc.boot_id(), "pid": pid, "start": picture.all[pid][3]})
    used = {run.spec["notify"] for run in runs.runs.values() if run.state != ENDED}
    for socket_file in os.scandir(runs.home + "/runtime/boot/notify"):
        if socket_file.path not in used:
            remove(socket_file.path)


def adopt(runs: Runs, facts: dict[str, Any]) -> None:
    """Take over one run. An invalid record is skipped, so that boot always starts."""
    try:
        take_over(runs, facts)
    except Exception as problem:
        log(f"cannot adopt {facts['spec']}: {problem!r}")


def take_over(runs: Runs, facts: dict[str, Any]) -> None:
    spec = {**wire.SPAWN, **facts["spec"]}  # an older boot knew fewer fields
    run = runs.runs[spec["run"]] = Run({**spec, "stop": {**wire.STOP, **spec["stop"], **facts.get("stop", {})}})
    if "ended" in facts:
        for what in ("exited", "gone"):
            run.step(what)
        runs.emit(run, "ended", **facts["ended"])
        return
    run.adopted = True
    runs.pipes.adopt(run)
    run.started_at, run.started_mono = facts.get("started_at", time.time()), facts.get("started_mono", time.monotonic())
    if facts["boot_id"] == proc.boot_id():  # after a reboot every pid means another process
        run.pid, run.start_ticks = (facts["pid"], facts["start"]) if "pid" in facts else search(runs, run)
        run.session, run.session_start = facts.get("session", (run.pid, run.start_ticks))
        if "stopping" in facts:
            run.asked_at, run.until, run.asked_ticks, run.asked_group = facts["stopping"]
            if facts.get("by_command"):
                run.by_command = True
                run.command = facts["by_command"][0], facts["by_command"][1]
            run.asked.add(run.command if run.by_command else (run.pid, run.start_ticks))
    if proc.alive(run.pid, run.start_ticks):
        runs.open_ears(run)
        runs.take_in(run)
        if "ready" in facts:
            runs.ready(run)
        runs.watch_exit(run)
        take_listeners(runs, run)
        if run.until:
            runs.go_on_stopping(run)
    else:
        run.known = False
        runs.feed(run, "exited")


def search(runs: Runs, run: Run) -> tuple[int, int]:
    """The main process of an intent without a pid, or zeros when it never was or is gone."""
    others = (other for other in runs.runs.values() if other is not run and other.state != ENDED)
    shared = any(other.spec["dir"] == run.spec["dir"] for other in others)
    until = time.monotonic() + (LOCK_WAIT_SHARED_S if shared else LOCK_WAIT_S)
    while True:
        free = lock_is_free(run.spec["dir"] + "/lock")  # checked first: its holder is in the list that is read next
        picture = proc.Processes(runs.home)
        pid = leader_of(run.name, picture)
        if pid or free or time.monotonic() > until:
            return pid, picture.all.get(pid, proc.NO_PROCESS)[3]
        time.sleep(0.02)


def leader_of(name: str, picture: proc.Processes) -> int:
    """The main process of a run that is not on record: the leader of its own session."""
    return min((pid for pid in picture.by_run.get(name, ()) if picture.all[pid][2] == pid), default=0)


def lock_is_free(path: str) -> bool:
    with suppress(FileNotFoundError), open(path) as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
    return True


def take_listeners(runs: Runs, run: Run) -> None:
    """The old boot's listening sockets live on in its children: take duplicates, where the kernel lets us."""
    for number, (name, address) in enumerate(run.spec["listens"].items()):
        if name not in runs.listeners and "pidfd" in run.ears:
            with suppress(OSError):  # else the system process has duplicates too, and returns them
                held = socket.socket(fileno=linux.take_descriptor(run.ears["pidfd"].fileno(), 3 + number))
                if address_of(held) == address:
                    runs.listeners[name] = held
