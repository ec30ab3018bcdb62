"""Brings the servers that declare `data.snapshot` to the instant of the backup.

Most are paused like the broker. A server with a write-ahead log keeps running: its files are copied beforehand, and
during the pause it only marks the position of its log. Nothing else can change at that time, so the mark and the files
of the others describe one instant. With several such servers, their clients are paused too.

A server that cannot take part is left to `dumps.py`, which reports the time of its dump.
"""

import os
import platform
import stat
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

from headworks.errors import Error
from headworks.host import processes
from headworks.host.data_directories import DataDirectory
from headworks.host.output.files import directory_of
from headworks.model.state import Instance, State
from headworks.names import short
from headworks.operations.backup.archive import Archive, Entry
from headworks.operations.backup.dumps import active_instance, data_dirs_of, dump_of, is_failing, run_command
from headworks.operations.backup.exclusions import Exclusions
from headworks.operations.backup.instant import Instant, check_deadline, open_file
from headworks.operations.backup.report import FALLBACK_SUFFIX, PhysicalCopy, Report
from headworks.operations.backup.snapshot_session import SnapshotSession
from headworks.system.runs.data_hooks import hook_process, published_installation

STATE_FILE = "snapshot-state"  # in a restored data directory
MARK_S_MAX = 3.0


class Unsupported(Error):
    """This server cannot take part. Unlike other errors, it does not end the backup."""


@dataclass
class _Server:
    data_dir: DataDirectory
    instance: Instance
    pid: int = 0
    session: SnapshotSession | None = None
    base: PhysicalCopy | None = None
    state: str = ""  # of its base copy


class Servers:
    """The `Participants` of an instant. Call `prepare` before it, and `save_logs` afterwards."""

    def __init__(self, home: Path, state: State, archive: Archive, exclusions: Exclusions, report: Report) -> None:
        self._home, self._state, self._archive = home, state, archive
        self._exclusions, self._report = exclusions, report
        self._paused: list[_Server] = []
        self._logged: list[_Server] = []
        self._sessions: list[SnapshotSession] = []
        self.saved: set[str] = set()  # directories that `dumps.py` and `user_files.py` must skip

    def prepare(self, before_copy: Callable[[], None]) -> None:
        """Take the base copies, and let the other servers flush. `before_copy` precedes any use of the archive."""
        servers = list(self._candidates())
        logged = [server for server in servers if _command_of(server)]
        if logged:
            before_copy()
        for server in logged:
            self._attempt(server, self._copy_base)
        for server in servers:
            if not _command_of(server):
                self._attempt(server, self._flush)

    def pids(self) -> list[int]:
        """The servers to pause, and the clients that could write to one server after another has set its mark."""
        for server in self._paused:
            server.pid = self._pid(server.instance)
        pids = [server.pid for server in self._paused]
        units = {server.instance.unit for server in self._logged}
        for instance in self._state.instances.values() if len(units) > 1 else ():
            spec = self._state.spec_of(instance)
            if spec is not None and units & {*spec.depends_on, *(item.client.service for item in spec.bindings)}:
                pids.append(self._pid(instance) if instance.unit not in units else 0)
        families = (processes.process_tree(pid) for pid in pids if pid)
        return [pid for family in families if os.getpid() not in family for pid in family]

    def capture(self, instant: Instant, deadline: float) -> None:
        """Set the marks, and open the files of the paused servers."""
        for server in self._logged:
            self._attempt(server, lambda server: self._request(server, "mark", MARK_S_MAX))
        for server in self._paused:
            if server.pid and server.pid == self._pid(server.instance):  # otherwise it has exited or restarted
                self._attempt(server, lambda server: self._open_files(server, instant, deadline))

    def save_logs(self) -> None:
        """Add each log from the start of its base copy to its mark."""
        for server in self._logged:
            if server.session is not None:
                self._attempt(server, self._save_log)

    def close(self) -> None:
        """End the sessions. The servers may then delete their logs, so the archive must have stored them."""
        for session in self._sessions:
            session.close()

    def _candidates(self) -> Iterator[_Server]:
        for data_dir in data_dirs_of(self._home, self._state):
            instance, data = active_instance(data_dir, self._state), data_dir.data
            if data.snapshot is None or not data.backup or instance is None or not self._pid(instance):
                continue
            if not (self._exclusions.skips_tree(data_dir.name) or data_dir.dump.exists() or is_failing(instance)):
                self._exclusions.add_data_dir(data_dir)
                yield _Server(data_dir, instance)

    def _attempt(self, server: _Server, step: Callable[[_Server], object]) -> None:
        try:
            step(server)
        except Unsupported as error:
            server.session = None
            text = f"{short(server.instance.unit)} has no snapshot: {error.message}"
            if server.base is not None:  # its files are in the archive already
                self._report.omit(server.data_dir.name, text)
            else:
                self._report.omit(f"snapshot of {server.data_dir.name}", text, expected=True)

    def _pid(self, instance: Instance) -> int:
        return processes.running_pid(directory_of(self._home, instance.name) / "pid") or 0

    def _flush(self, server: _Server) -> None:
        snapshot = server.data_dir.data.snapshot
        assert snapshot is not None
        if snapshot.flush and (problem := run_command("flush", server.data_dir, self._state)):
            raise Unsupported(problem)
        self._paused.append(server)

    def _open_files(self, server: _Server, instant: Instant, deadline: float) -> None:
        for name, status in self._list(server.data_dir):
            check_deadline(self._home, deadline)
            if stat.S_ISDIR(status.st_mode):
                instant.folders.append((name, status))
            else:
                instant.add(name, str(self._home / name))
        self.saved.add(server.data_dir.name)
        self._report.snapshots.append(server.instance.unit)

    def _copy_base(self, server: _Server) -> None:
        data_dir, archive = server.data_dir, self._archive
        assert server.instance.run is not None
        try:
            installation, run = published_installation(self._home), server.instance.run.id
            hook = hook_process(installation, self._state, run, _command_of(server))
            server.session = SnapshotSession(self._home, data_dir.spec, hook)
        except (Error, OSError) as error:
            raise Unsupported(f"the snapshot command could not be started ({error})") from error
        self._sessions.append(server.session)
        base = PhysicalCopy(server.instance.unit, data_dir.name, data_dir.dump_name, platform.machine(), libc_version())
        server.state = archive.reuse_base(data_dir.name, lambda state: not self._request(server, f"resume {state}"))
        if not server.state:
            archive.progress.begin(f"copying {short(base.unit)}")
            self._request(server, "begin keep" if archive.keeps_bases else "begin once")
            entries = self._list(data_dir)
            self._claim(server, base)
            server.state = archive.add_base(base.directory, self._home, entries, lambda: self._request(server, "end"))
        self._claim(server, base)
        self._logged.append(server)
        if data_dir.data.dump:
            result = archive.add_fallback(base.dump + FALLBACK_SUFFIX, dump_of(data_dir, self._state, archive))
            if isinstance(result, str):
                reason = f"{result}; the snapshot restores only into the same version of the server"
                self._report.omit(base.dump + FALLBACK_SUFFIX, reason, expected=True)
            else:
                base.dump_at = result

    def _claim(self, server: _Server, base: PhysicalCopy) -> None:
        if server.base is None:
            server.base = base
            self._report.bases.append(base)
            self.saved.add(base.directory)

    def _save_log(self, server: _Server) -> None:
        directory = server.data_dir.name
        for word in self._request(server, "log").split():
            path, _, size = word.partition(":")
            if {"", ".", ".."} & set(path.split("/")) or not (size or "0").isdecimal():
                raise Unsupported(f"the snapshot command listed the invalid file `{word[:100]}`")
            name = f"{directory}/{path}"
            try:
                parents = [(str(parent), (self._home / parent).stat()) for parent in Path(name).parents[-2::-1]]
                file = open_file(name, str(self._home / name))
            except OSError as error:
                raise Unsupported(f"{path} cannot be read ({error.strerror})") from error
            with closing(file):
                if size and int(size) < file.size:
                    file.size, file.is_overwritten = int(size), True
                for parent in parents:
                    self._archive.add_directory(*parent)
                self._archive.add_file(file)
        self._archive.add_bytes(f"{directory}/{STATE_FILE}", f"{server.state}\n".encode(), server.data_dir.path.stat())
        self._request(server, "log")  # fails if the server has restarted, and may have reused the files
        assert server.base is not None
        server.base.has_log = True
        self._report.snapshots.append(server.instance.unit)

    def _request(self, server: _Server, request: str, timeout_s: float | None = None) -> str:
        assert server.session is not None
        try:
            return server.session.request(request, timeout_s)
        except Error as error:
            raise Unsupported(error.message) from error

    def _list(self, data_dir: DataDirectory) -> list[Entry]:
        """The directory's parents, then its directories and regular files."""
        assert data_dir.data.snapshot is not None
        patterns = [f"{data_dir.name}/{pattern}" for pattern in data_dir.data.snapshot.exclude]
        try:
            parents = (*Path(data_dir.name).parents[-2::-1], Path(data_dir.name))
            entries = [(str(path), (self._home / path).stat()) for path in parents]
            pending = [data_dir.name]
            while pending:
                for name, status in _children(self._home, pending.pop()):
                    if any(fnmatchcase(name, pattern) for pattern in patterns) or self._exclusions.skips(name):
                        continue
                    if stat.S_ISLNK(status.st_mode):
                        raise Unsupported(f"{name} is a symlink")
                    if stat.S_ISDIR(status.st_mode):
                        pending.append(name)
                    if stat.S_ISDIR(status.st_mode) or stat.S_ISREG(status.st_mode):
                        entries.append((name, status))
        except OSError as error:
            raise Unsupported(f"{error.filename} cannot be read ({error.strerror})") from error
        return entries


def _children(home: Path, directory: str) -> Iterator[Entry]:
    """A server that is not paused may delete files meanwhile."""
    names = []
    with suppress(FileNotFoundError):
        names = sorted(os.listdir(home / directory))
    for name in names:
        with suppress(FileNotFoundError):
            yield f"{directory}/{name}", os.lstat(home / directory / name)


def _command_of(server: _Server) -> tuple[str, ...]:
    snapshot = server.data_dir.data.snapshot
    return snapshot.command if snapshot is not None else ()


def libc_version() -> str:
    """The C library, whose version can affect the order of text in indexes."""
    return " ".join(platform.libc_ver()).strip()
