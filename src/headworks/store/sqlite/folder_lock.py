"""The lock that gives one process exclusive ownership of the store's directory.

A single owner gives group commits, watches and lease timers one clock. It also avoids a known corruption bug when two
processes write to a SQLite file in WAL mode (fixed in 3.51.3, but still widespread).

After kill -9, the kernel releases the lock only when the owner's last write completes, which can take seconds on a busy
disk. Opening therefore waits for the lock before it reports the holder.

Next: `tables.py`.
"""

import asyncio
import os
import time
from pathlib import Path

from headworks.errors import Refused, Unavailable
from headworks.foundation.procfs import mounts
from headworks.native import IS_LINUX
from headworks.native.file_systems import file_system_kind
from headworks.native.files import open_descriptor, read_at, write_at
from headworks.native.locks import lock_file

RETRY_INTERVAL_S = 0.02
NETWORK_KINDS = ("nfs", "cifs", "smb", "fuse.sshfs", "fuse.glusterfs", "9p", "afs", "ceph", "lustre", "afpfs", "webdav")


async def lock_directory(directory: Path, timeout_s: float) -> int:
    """Lock the directory and return the lock's file descriptor. Closing it releases the lock.

    Raises `Unavailable` after `timeout_s`.
    """
    if kind := network_kind(directory):
        raise Refused(
            f"cannot open a store in {directory}: it is on a network file system ({kind})",
            hint="use a local disk; the store relies on file locks and fsync",
        )
    lock = open_descriptor(directory / "store.lock", os.O_RDWR | os.O_CREAT, 0o600)
    try:
        give_up_at = time.monotonic() + timeout_s
        while not _try_lock(lock):
            if time.monotonic() >= give_up_at:
                raise _held(lock, directory, timeout_s)
            await asyncio.sleep(RETRY_INTERVAL_S)
        _write_pid(lock)
    except BaseException:
        os.close(lock)
        raise
    return lock


def _write_pid(lock: int) -> None:
    """Write this process's pid into the file, for users. Only the lock matters, so a full disk is ignored."""
    try:
        os.ftruncate(lock, 0)
        write_at(lock, f"{os.getpid()}\n".encode(), 0)
    except OSError:
        pass


def _try_lock(lock: int) -> bool:
    try:
        lock_file(lock, wait=False)
    except BlockingIOError:
        return False
    return True


def _held(lock: int, directory: Path, timeout_s: float) -> Unavailable:
    pid = read_at(lock, 32, 0).decode(errors="replace").strip() or "unknown"
    return Unavailable(
        f"cannot open the store in {directory}: process {pid} has held the lock for more than {timeout_s:g} s",
        hint=f"stop that process or access the store through it; identify it with `ps -fp {pid}`",
        code="store_held",
        pid=pid,
    )


def network_kind(directory: Path) -> str:
    """The type of the network file system that holds `directory`, or an empty string if it is local."""
    if IS_LINUX:
        device = directory.stat().st_dev
        device_id = f"{os.major(device)}:{os.minor(device)}"
        kind = next((mount.kind for mount in mounts() if mount.device == device_id), "")
    else:
        kind = file_system_kind(directory)
    return kind if kind.startswith(NETWORK_KINDS) else ""
