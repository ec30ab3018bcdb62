"""Determines whether a port is served by a given run or by another process.

The kernel lists all sockets with their inodes (`/proc/net/tcp`, `/proc/net/tcp6`), and the open descriptors of each
process. A process belongs to a run if it descends from the run's main process or carries one of its marks: the run's
name in the environment, or the lock that all its processes inherit.

The listener need not belong to the run: a container engine holds a container's port, and a reverse proxy may front a
server. Another process counts as unrelated only if there is no such explanation (`_may_forward`).

`foreign_listener` checks, before any request is sent, whether a port is taken and by which platform.

Used by `probe.py`, `run_connection.py` and `system/runs/port_conflicts.py`. All functions block: call them in a thread.
"""

import os
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path
from typing import Literal, NamedTuple

from headworks.foundation.procfs import TcpSocket, tcp_sockets
from headworks.home import Layout
from headworks.host.cgroups.interface_files import read_value
from headworks.host.cgroups.run_group import group_of
from headworks.host.processes import all_pids, arguments, environment, process_tree, running_pid, stat
from headworks.native.accounts import account_of, effective_uid
from hwboot.wire import LOCK_FD

LISTENING = "0A"  # TCP_LISTEN in /proc/net/tcp
FORWARDERS = (  # programs that hold ports for processes other than their children
    "docker-proxy", "rootlessport", "slirp4netns", "pasta", "passt", "conmon", "containerd-shim", "systemd", "xinetd",
)  # fmt: skip
_LOOPBACK = frozenset(  # listening addresses that accept connections to 127.0.0.1 or ::1, in the kernel's notation
    "".join(f"{word:08X}" for word in memoryview(ip_address(address).packed).cast("I"))
    for address in ("127.0.0.1", "0.0.0.0", "::1", "::", "::ffff:127.0.0.1")
)


class CheckedRun(NamedTuple):
    """The run that is expected to respond."""

    run: str
    pid: int
    home: str
    lock: str  # the lock file of its instance, which its processes hold open
    shared: frozenset[int] = frozenset()  # ports of inherited sockets, on which other instances may accept, too


class Listener(NamedTuple):
    """The listener on a port: the run alone, the run and others, an unrelated process, or unknown."""

    who: Literal["run", "both", "unrelated", "unknown"]
    name: str = ""


class ForeignListener(NamedTuple):
    """A process that holds a port of this platform."""

    port: int
    name: str
    home: str = ""  # of the other platform that runs it, if that is known
    is_broker: bool = False
    is_namesake: bool = False  # it belongs to that platform's instance of the same name

    def __str__(self) -> str:
        return f"port {self.port} is in use by {self.name}" + (f" of the platform in {self.home}" if self.home else "")


def foreign_listener(ports: Collection[int], home: str, runs: Sequence[CheckedRun]) -> ForeignListener | None:
    """Find a loopback listener on these ports that belongs neither to the runs nor to the platform's own processes.

    A run with PID 0 stands for an instance whose process, if it has one, is not known yet.
    """
    listeners = _loopback_listeners(ports)
    if not listeners:
        return None
    runs = [run._replace(pid=0) if _is_copied(run) else run for run in runs]
    running = [run for run in runs if run.pid]
    open_files = {name for pid in process_tree(*(run.pid for run in running)) for name in _open_files(pid) or ()}
    for listener in listeners:
        if (name := f"socket:[{listener.inode}]") in open_files:
            continue
        pid = next((pid for pid in all_pids() if _holds(pid, {name})), 0)
        foreign = _inspect_listener(listener, pid, home, runs) if pid else _uninspectable(listener, running)
        if foreign is not None and listener in _loopback_listeners(ports):  # an exiting process has no marks
            return foreign
    return None


def _loopback_listeners(ports: Collection[int]) -> list[TcpSocket]:
    return [item for item in tcp_sockets() if item.state == LISTENING and item.port in ports and item.host in _LOOPBACK]


def _inspect_listener(listener: TcpSocket, pid: int, home: str, runs: Sequence[CheckedRun]) -> ForeignListener | None:
    lock, own_home = _inherited_lock(pid), Path(home).resolve()
    locks = {Path(run.lock).resolve() for run in runs}
    if lock in locks or any(run.pid and Processes(run).has(listener.inode) for run in runs):
        return None
    if _command_name(pid).startswith(FORWARDERS) or pid == running_pid(own_home / Layout.BOOT_PID):
        return None
    owner = next((directory for directory in lock.parents if os.path.exists(directory / Layout.BOOT_PID)), None)
    if owner == own_home:
        return (
            ForeignListener(listener.port, _describe_process(pid))
            if lock.is_relative_to(own_home / Layout.UNITS)
            else None
        )
    is_namesake = owner is not None and own_home / lock.relative_to(owner) in locks
    return ForeignListener(listener.port, _describe_process(pid), str(owner or ""), _is_broker(pid), is_namesake)


def _uninspectable(listener: TcpSocket, runs: Sequence[CheckedRun]) -> ForeignListener | None:
    """Only the user of the socket is known, and the names and arguments of that user's processes."""
    if any(Processes(run).listener(listener.port).who != "unrelated" for run in runs):
        return None
    candidates = [pid for pid in all_pids() if _uid(pid) == listener.uid]
    if any(_command_name(pid) == "docker-proxy" for pid in candidates):
        return None
    name = f"a process owned by {_user(listener.uid)}"
    is_broker = listener.uid != effective_uid() and any(map(_is_broker, candidates))
    return ForeignListener(listener.port, name, is_broker=is_broker)


def _inherited_lock(pid: int) -> Path:
    """The lock file of the run that this process belongs to. Its parent may have kept what the process has closed."""
    while pid > 1:
        if (lock := _lock_of(pid)) is not None:
            return lock
        pid = stat(pid).parent
    return Path()


def _lock_of(pid: int) -> Path | None:
    with suppress(OSError):
        if (lock := Path(os.readlink(f"/proc/{pid}/fd/{LOCK_FD}"))).name == "lock":
            return lock
    return None


def _is_copied(run: CheckedRun) -> bool:
    """Until its first turn, the state of a restored home has the PIDs of the original."""
    return _lock_of(run.pid) not in (None, Path(run.lock).resolve())


def _is_broker(pid: int) -> bool:
    return b"\0-m\0headworks.streams\0" in arguments(pid)


def _uid(pid: int) -> int | None:
    with suppress(OSError):
        return os.stat(f"/proc/{pid}").st_uid
    return None


def holders(inodes: set[int], but_for: set[int]) -> set[int]:
    """The socket inodes that are open in any process outside `but_for`."""
    names = {f"socket:[{inode}]": inode for inode in inodes}
    open_files = (_open_files(pid) or set() for pid in all_pids() if pid not in but_for) if inodes else ()
    return {names[name] for opened in open_files for name in opened & names.keys()}


def holder_of(port: int) -> str:
    """Describe the process that listens on a port. Empty if there is none, or it belongs to another user."""
    names = {f"socket:[{tcp.inode}]" for tcp in tcp_sockets() if tcp.state == LISTENING and tcp.port == port}
    return next((_describe_process(pid) for pid in all_pids() if _holds(pid, names)), "") if names else ""


class Processes:
    """The processes of one run, cached for one check."""

    def __init__(self, checked: CheckedRun) -> None:
        self._checked = checked
        self._marked: list[int] | None = None

    def listener(self, port: int) -> Listener:
        """The listener on this port of this machine."""
        sockets = tcp_sockets()
        listening = [tcp for tcp in sockets if tcp.state == LISTENING and tcp.port == port]
        own = [tcp for tcp in listening if self.has(tcp.inode)]
        if own or not listening:
            return Listener("unknown" if not own else "run" if len(own) == len(listening) else "both")
        names = {f"socket:[{tcp.inode}]" for tcp in listening}
        other = next((pid for pid in all_pids() if _holds(pid, names)), 0)
        if other:
            name = _describe_process(other)
            is_forwarder = _command_name(other).startswith(FORWARDERS)
        else:  # it belongs to another user, whose processes we may not inspect
            uid = listening[0].uid
            name = f"a process owned by {_user(uid)}"
            is_forwarder = uid in self._uids() or any(_command_name(pid).startswith(FORWARDERS) for pid in all_pids())
        if is_forwarder or self._may_forward(sockets):
            return Listener("unknown", name)
        return Listener("unrelated", name)

    def has(self, inode: int) -> bool | None:
        """Whether a process of the run has this socket; None when we may not inspect it."""
        name, hidden = {f"socket:[{inode}]"}, False
        for pid in process_tree(self._checked.pid):
            holds = _holds(pid, name)
            if holds:
                return True
            hidden = hidden or holds is None
        if self._marked is None:
            self._marked = [pid for pid in all_pids() if self._is_marked(pid)]
            if group := group_of(self._checked.home, self._checked.run):  # a container may carry neither mark
                self._marked += map(int, read_value(group / "cgroup.procs").split())
        if any(_holds(pid, name) for pid in self._marked):
            return True
        return None if hidden else False

    def _is_marked(self, pid: int) -> bool:
        variables = environment(pid)
        home = variables.get(b"HEADWORKS_HOME", b"")
        if variables.get(b"HEADWORKS_RUN") == os.fsencode(self._checked.run):
            return os.path.realpath(home) == os.fsencode(os.path.realpath(self._checked.home))
        with suppress(OSError):  # daemons may overwrite their environment, but rarely close this
            return os.readlink(f"/proc/{pid}/fd/{LOCK_FD}") == self._checked.lock
        return False

    def _may_forward(self, sockets: Iterable[TcpSocket]) -> bool:
        """Whether the run listens on another address, in which case the responding process may be its proxy."""
        open_files = {name for pid in process_tree(self._checked.pid) for name in _open_files(pid) or ()}
        ports = {tcp.port for tcp in sockets if tcp.state == LISTENING and f"socket:[{tcp.inode}]" in open_files}
        if any(tcp.state != LISTENING and tcp.port in ports for tcp in sockets):
            return True
        with suppress(OSError), open("/proc/net/unix") as table:
            listening = (fields for line in table if len(fields := line.split()) == 8 and fields[3] == "00010000")
            return any(f"socket:[{fields[6]}]" in open_files for fields in listening)
        return False

    def _uids(self) -> set[int]:
        return {uid for pid in process_tree(self._checked.pid) if (uid := _uid(pid)) is not None}


def _open_files(pid: int) -> set[str] | None:
    """The open files of a process, as the kernel names them; None without permission."""
    targets = set()
    try:
        for fd in os.listdir(f"/proc/{pid}/fd"):
            with suppress(FileNotFoundError):
                targets.add(os.readlink(f"/proc/{pid}/fd/{fd}"))
    except PermissionError:
        return None
    except OSError:  # the process has exited
        pass
    return targets


def _holds(pid: int, names: set[str]) -> bool | None:
    """Whether a process has one of these sockets; None without permission."""
    open_files = _open_files(pid)
    return None if open_files is None else not open_files.isdisjoint(names)


def _describe_process(pid: int) -> str:
    return f"process {pid} ({_command_name(pid)})"


def _command_name(pid: int) -> str:
    with suppress(OSError), open(f"/proc/{pid}/comm", "rb") as file:
        return os.fsdecode(file.read()).strip()
    return ""


def _user(uid: int) -> str:
    try:
        return f"user {account_of(uid).pw_name}"
    except KeyError:
        return f"user {uid}"
