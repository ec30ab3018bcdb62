"""Handles files that a rootless container has given to subordinate IDs, by entering podman's user namespace."""

import errno
import os
import re
import socket
import subprocess
from collections.abc import Callable
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import Any
lazy from multiprocessing.connection import Connection

from headworks.errors import Error, Refused
from headworks.foundation import files
from headworks.home import Layout
from headworks.host.volumes.devices import run_tool
from headworks.native import IS_LINUX
from headworks.native.accounts import account_of, effective_uid
from headworks.native.files import O_NOFOLLOW, open_descriptor
lazy from headworks.host.containers.podman import Podman


def run_unshared(home: Path, *command: str | Path) -> bytes | None:
    """Run a command with access to the files of this home's containers. Returns stdout, or None if it fails."""
    if effective_uid() == 0 or not (home / Layout.CONTAINERS).is_dir():
        return None
    try:
        return Podman(str(home)).call("unshare", *map(str, command))
    except Error, OSError:
        return None


def remove_tree(home: Path, path: Path) -> None:
    """Durably delete a tree without entering other file systems. Raises Refused."""
    command = ("rm", "-rf", "--one-file-system", path.absolute())
    try:
        run_tool(*command)
    except Refused:
        if run_unshared(home, *command) is None:
            raise
    files.sync(path.parent)


def reclaim(home: Path, directory: Path) -> None:
    """Return a tree to the platform's user if a container has taken over its top level."""
    try:
        with os.scandir(directory) as entries:
            owners = {directory.stat().st_uid, *(entry.stat(follow_symlinks=False).st_uid for entry in entries)}
    except PermissionError:
        owners = {-1}
    except FileNotFoundError:
        return
    if owners - {0, effective_uid()}:  # `lost+found` belongs to root
        run_unshared(home, "chown", "--recursive", "--no-dereference", "0:0", directory.resolve())


class OwnedFiles:
    """Opens files through `file_agent.py` if the platform's user cannot. The agent starts on first use."""

    def __init__(self, home: Path) -> None:
        self._home = home
        self._agent: tuple[subprocess.Popen[bytes], socket.socket, Any] | None = None

    def open(self, path: str | Path, flags: int) -> int:
        """Like `os.open`."""
        try:
            return open_descriptor(path, flags)
        except PermissionError:
            return int(self.call(open_descriptor, os.path.abspath(path), flags))

    def stat(self, path: Path, *, follow: bool = True) -> os.stat_result:
        """Like `os.stat`, with the IDs of the host."""
        try:
            return os.stat(path, follow_symlinks=follow)
        except PermissionError:
            if not IS_LINUX:
                raise
            descriptor = self.open(path, os.O_PATH | (0 if follow else O_NOFOLLOW))
        try:
            return os.fstat(descriptor)
        finally:
            os.close(descriptor)

    def attempt(self, function: Callable[[Path], Any], path: Path) -> Any:
        """Call a function here, or in the agent if permission is denied."""
        try:
            return function(path)
        except PermissionError:
            return self.call(function, path.absolute())

    def call(self, function: Callable[..., Any], *arguments: Any) -> Any:
        """Call a function with access to subordinate IDs. Raises PermissionError if the agent is unavailable."""
        if effective_uid() == 0 or not (self._home / Layout.CONTAINERS).is_dir():
            return function(*arguments)
        try:
            _, channel, connection = self._agent = self._agent or self._start()
            connection.send((function, arguments))
            result = connection.recv()
            if function is open_descriptor and isinstance(result, int):
                result = socket.recv_fds(channel, 1, 1)[1][0]
                os.set_inheritable(result, False)
        except Error, OSError, EOFError:
            raise PermissionError(errno.EACCES, "Permission denied, and `podman unshare` failed") from None
        if isinstance(result, OSError):
            raise result
        return result

    def container_owner(self, status: os.stat_result) -> tuple[int, int] | None:
        """The UID and GID of a file as containers see them, or None unless one of them is a subordinate ID."""
        uid, gid = map(_container_id, (status.st_uid, status.st_gid), self._ranges)
        return (uid, gid) if uid or gid else None

    def close(self) -> None:
        """Stop the agent."""
        if self._agent is not None:
            process, channel, connection = self._agent
            channel.close()
            connection.close()
            process.wait()

    @cached_property
    def _ranges(self) -> list[list[range]]:
        names = [str(uid := self._home.stat().st_uid)]
        with suppress(KeyError):
            names.append(account_of(uid).pw_name)
        pattern = re.compile(rf"(?:{'|'.join(map(re.escape, names))}):([0-9]+):([0-9]+)")
        tables = (map(pattern.fullmatch, files.lines_of(Path("/etc", name))) for name in ("subuid", "subgid"))
        return [[range(int(row[1]), int(row[1]) + int(row[2])) for row in table if row] for table in tables]

    def _start(self) -> tuple[subprocess.Popen[bytes], socket.socket, Any]:
        podman = Podman(str(self._home))
        podman.set_up()
        channel, other_end = socket.socketpair()
        with other_end:
            process = subprocess.Popen(podman.agent_command("serve"), stdin=other_end.fileno(), cwd="/")
        return process, channel, Connection(os.dup(channel.fileno()))


def _container_id(host_id: int, ranges: list[range]) -> int:
    """Podman maps the sorted ranges to consecutive IDs from 1."""
    first = 1
    for ids in sorted(ranges, key=lambda ids: ids.start):
        if host_id in ids:
            return first + host_id - ids.start
        first += len(ids)
    return 0
