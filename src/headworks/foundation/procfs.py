"""Machine-wide information from /proc: mounts and TCP sockets.

These reads never block on a disk or a server. For processes, see `host/processes.py`.
"""

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from headworks.native import IS_LINUX

CGROUP_MOUNT = Path("/sys/fs/cgroup")
CGROUP_V2_HINT = "boot with systemd.unified_cgroup_hierarchy=1, or remove `memory`, `cpus` and `pids` from `limits:`"
_ESCAPED = re.compile(r"\\([0-7]{3})")
_SOCKET = re.compile(r"^ *\d+: (\w+):(\w{4}) (\w+):(\w{4}) (\w\w) \S+ \S+ \S+ +(\d+) +\d+ (\d+)", re.MULTILINE)


def has_cgroup_v2() -> bool:
    """Whether the machine uses only the unified cgroup hierarchy."""
    return IS_LINUX and os.path.exists(CGROUP_MOUNT / "cgroup.controllers")


class Mount(NamedTuple):
    """One mounted file system."""

    path: str
    kind: str  # `ext4`, `tmpfs`, `nfs4`
    source: str  # its device or server
    device: str  # `253:1`
    root: str  # the directory within the file system that is mounted
    options: frozenset[str]
    super_options: frozenset[str]
    id: str = ""
    parent: str = ""  # the ID of the parent mount


def mounts() -> list[Mount]:
    """The mounts that this process sees, in mount order. Empty outside Linux."""
    return mounts_in(Path("/proc/self/mountinfo").read_bytes()) if IS_LINUX else []


def mounts_in(table: bytes) -> list[Mount]:
    """Parse `mountinfo`. Paths are arbitrary bytes; the kernel escapes only space, tab, newline and backslash."""
    return [_parse_mount(os.fsdecode(line)) for line in table.split(b"\n") if line]


def _parse_mount(line: str) -> Mount:
    before, _, after = line.partition(" - ")
    id, parent, device, root, path, options, *_ = before.split(" ")
    kind, source, super_options = after.split(" ", 2)
    return Mount(
        _unescape(path),
        kind,
        _unescape(source),
        device,
        _unescape(root),
        frozenset(options.split(",")),
        frozenset(super_options.split(",")),
        id,
        parent,
    )


def _unescape(text: str) -> str:
    return _ESCAPED.sub(lambda match: chr(int(match[1], 8)), text)


def mount_of(path: str, table: list[Mount]) -> Mount | None:
    """The mount that contains an absolute path: the latest of the longest matches that no other mount hides."""
    matches = [mount for mount in table if f"{path.rstrip('/')}/".startswith(f"{mount.path.rstrip('/')}/")]
    covered: set[str] = set()
    for mount in sorted(matches, key=lambda mount: len(mount.path)):
        siblings = (other.path for other in matches if other.parent == mount.parent and other.path != "/")
        if mount.parent and (mount.parent in covered or any(len(other) < len(mount.path) for other in siblings)):
            covered.add(mount.id)
    matches = [mount for mount in matches if mount.id not in covered]
    return max(enumerate(matches), key=lambda item: (len(item[1].path), item[0]))[1] if matches else None


class TcpSocket(NamedTuple):
    """A row of /proc/net/tcp or tcp6.

    Hosts are in the kernel's notation: hexadecimal 32-bit words in native byte order. `inode` is 0 if no process has
    the socket open.
    """

    host: str
    port: int
    peer_host: str
    peer_port: int
    state: str
    uid: int
    inode: int


def tcp_sockets(pid: int = 0) -> list[TcpSocket]:
    """All TCP sockets in the network namespace of a process, by default this one. Empty outside Linux."""
    if not IS_LINUX:
        return []
    text = ""
    for table in ("tcp", "tcp6"):
        with suppress(OSError):
            text += Path(f"/proc/{pid or 'self'}/net", table).read_text()
    return [
        TcpSocket(host, int(port, 16), peer_host, int(peer_port, 16), state, int(uid), int(inode))
        for host, port, peer_host, peer_port, state, uid, inode in _SOCKET.findall(text)
    ]
