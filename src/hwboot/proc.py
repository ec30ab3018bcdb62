"""Proc: the identity of a process and the run that it belongs to, read from /proc.

A process is identified by pid, start time and boot_id: the pid alone may be another process's by now. The owner of a
process is found by its cgroup, HEADWORKS_RUN in its environment, its session, or its chain of parents; a daemon that
escapes one of them is caught by another.
"""

from __future__ import annotations

import os
import time
from collections.abc import Container, Iterable
from contextlib import suppress
from functools import cache, cached_property

from hwboot import linux
from hwboot.run_states import Run

NO_PROCESS = ("X", 0, 0, 0)
LISTS_MAX = 50
READ_BYTES = 8192


def read(path: str) -> bytes:
    """A small file, or nothing when it cannot be read."""
    data = b""
    with suppress(OSError):
        file = os.open(path, os.O_RDONLY | os.O_CLOEXEC)  # `open` would take three times as long
        try:
            while more := os.read(file, READ_BYTES):
                data += more
        finally:
            os.close(file)
    return data


def stat(pid: int) -> tuple[str, int, int, int]:
    """(state, parent, session, start time in ticks); state X when there is no such process."""
    fields = read(f"/proc/{pid}/stat").rpartition(b")")[2].split()
    return (fields[0].decode(), int(fields[1]), int(fields[3]), int(fields[19])) if fields else NO_PROCESS


def alive(pid: int, start: int) -> bool:
    """Whether this very process still runs (a zombie does not)."""
    state, _, _, found = stat(pid)
    return found == start and state not in "ZX"


def in_group(pid: int, group: int) -> bool:
    """Whether a process is in this process group."""
    with suppress(ProcessLookupError):
        return os.getpgid(pid) == group
    return False


def names_living(path: str) -> bool:
    """Whether the process that a pid file names lives."""
    pid, start, boot = ([*read(path).decode("ascii", "replace").split(), "", "", ""])[:3]
    return pid.isdecimal() and start.isdecimal() and boot == boot_id() and alive(int(pid), int(start))


@cache
def boot_id() -> str:
    return read("/proc/sys/kernel/random/boot_id").decode().strip()


def own_children() -> set[int]:
    """Our children, including the orphans that came to us."""
    me = os.getpid()
    if os.path.exists(f"/proc/{me}/task/{me}/children"):
        return {int(pid) for task in os.listdir(f"/proc/{me}/task") for pid in _children(task)}
    return {int(pid) for pid in os.listdir("/proc") if pid.isdigit() and stat(int(pid))[1] == me}  # an unusual kernel


def orphans(*known: Container[int]) -> set[int]:
    """The children that `spawn` did not start, except for the known ones. `spawn` uses a separate thread, and orphans
    become children of the main thread. So this is quick, however many children there are.
    """
    me = os.getpid()
    found = set(map(int, _children(me))) if os.path.exists(f"/proc/{me}/task/{me}/children") else own_children()
    return {pid for pid in found if not any(pid in each for each in known)}


def _children(task: int | str) -> list[bytes]:
    return read(f"/proc/self/task/{task}/children").split()


def signal_all(processes: Iterable[tuple[int, int]], *numbers: int) -> None:
    """Signal exactly these (pid, start), never one that got the pid meanwhile."""
    for pid, start in processes:
        with suppress(OSError):
            pidfd = linux.open_process(pid)
            try:
                for number in numbers if alive(pid, start) else ():
                    _signal(pid, pidfd, number)
            finally:
                if pidfd is not None:
                    os.close(pidfd)


def _signal(pid: int, pidfd: int | None, number: int) -> None:
    """Through the descriptor. Where the machine has no such thing, by the pid, whose start time was just compared."""
    if pidfd is not None:
        try:
            linux.signal_process(pidfd, number)
            return
        except ProcessLookupError:
            raise
        except OSError:  # the second half of the pair may be missing, too
            pass
    os.kill(pid, number)


def ticks_now() -> int:
    """This instant as the start times of processes are counted."""
    return int(time.clock_gettime(time.CLOCK_BOOTTIME) * os.sysconf("SC_CLK_TCK"))


class Processes:
    """All processes at one moment. A list of them is old when its last ones are read: a process that forked and
    ended meanwhile has left a child that is missing. So the list is read again until there is no new process.
    """

    def __init__(self, home: str) -> None:
        self._home = b"HEADWORKS_HOME=" + os.fsencode(home)
        self.all: dict[int, tuple[str, int, int, int]] = {}
        self.by_run: dict[str, set[int]] = {}  # the pids that carry a run of this home in their environment
        changing: set[int] = set()
        for _ in range(LISTS_MAX):
            new = set(map(int, filter(str.isdigit, os.listdir("/proc")))) - self.all.keys()
            changing = {pid for pid in new | changing if not self._read(pid)}
            if not new and not changing:
                break

    def _read(self, pid: int) -> bool:
        """Whether it could be read: one that is just becoming another program has neither environment nor arguments."""
        state, _, session, _ = self.all[pid] = stat(pid)
        environment = read(f"/proc/{pid}/environ")
        variables = environment.split(b"\0")
        if self._home in variables:
            for name in [variable[14:] for variable in variables if variable.startswith(b"HEADWORKS_RUN=")]:
                self.by_run.setdefault(os.fsdecode(name), set()).add(pid)
        is_program = state not in "ZX" and session  # threads of the kernel have no session
        return bool(environment or not is_program or read(f"/proc/{pid}/cmdline"))

    @cached_property
    def by_parent(self) -> dict[int, set[int]]:
        return self._by(1)

    @cached_property
    def by_session(self) -> dict[int, set[int]]:
        return self._by(2)

    def _by(self, field: int) -> dict[int, set[int]]:
        found: dict[int, set[int]] = {}
        for pid, was in self.all.items():
            found.setdefault(int(was[field]), set()).add(pid)
        return found

    def below(self, pids: set[int]) -> set[int]:
        """Children of these, and children of children, wherever they went."""
        found: set[int] = set()
        more = pids
        while more:
            more = {child for pid in more for child in self.by_parent.get(pid, ())} - found - pids
            found |= more
        return found

    def of(self, run: Run) -> list[tuple[int, int]]:
        """The living processes of a run as (pid, start), its main process included."""
        leader = self.all.get(run.session, NO_PROCESS)
        session = run.session if leader[3] in (0, run.session_start) else 0  # else another process has the number now
        found = {pid for pid, start in run.left if self.all.get(pid, NO_PROCESS)[3] == start}
        found |= self.by_session.get(session, set()) if session else set()
        found |= self.by_run.get(run.name, set())
        if run.spec["cgroup"]:
            found |= {int(pid) for pid in read(run.spec["cgroup"] + "/cgroup.procs").split()}
        if self.all.get(run.pid, NO_PROCESS)[3] == run.start_ticks:
            found.add(run.pid)
        found -= {0, os.getpid()}
        found |= self.below(found)
        states = {pid: self.all.get(pid, NO_PROCESS) for pid in found}
        return [(pid, was[3]) for pid, was in states.items() if was[0] not in "ZX"]
