"""Run records: the files from which a new boot learns what the old one did.

`runs/<name>` holds one JSON object a line; the later lines complete the earlier ones. The first is the *intent*,
written before the program is started; then come its pid, its readiness, its end. A line that was cut short is skipped.
The files only have to outlive a process, so nothing is synced: a power cut ends the processes as well, and the boot_id
voids the file. When the disk is full a line may be missing; the environment and the lock of the processes still tell
whose they are.
"""

from __future__ import annotations

import errno
import json
import os
import time
from contextlib import suppress

from hwboot import proc, wire
from hwboot.loop import log
from hwboot.type_hints import Any

SEQS_MAX = 10**9  # no boot tells as many events


def replace(path: str, text: str, *, durable: bool = False) -> None:
    """Write a small file as a whole or not at all; a full disk is told, not raised."""
    try:
        _write(path + ".new", os.O_TRUNC, text.encode())
        if durable:
            _sync(path + ".new")
        os.replace(path + ".new", path)
        if durable:
            _sync(os.path.dirname(path))
    except OSError as problem:
        remove(path + ".new")
        try:
            _overwrite(path, text)
        except (OSError, ValueError):
            log(f"cannot write {path}: {problem.strerror}")


def _overwrite(path: str, text: str) -> None:
    """Write without allocating: into the old file, or into the smallest spare of the disk reserve."""
    if not proc.read(path):
        reserve = os.path.dirname(os.path.dirname(path)) + "/reserve"
        os.replace(f"{reserve}/{min(map(int, filter(str.isdigit, os.listdir(reserve))))}", path)
    with open(path, "r+b", buffering=0) as file:
        file.truncate(file.write(text.encode()))
        os.fsync(file.fileno())


def _sync(path: str) -> None:
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def _write(path: str, how: int, data: bytes) -> None:
    file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC | how, 0o666)
    try:
        if os.write(file, data) < len(data):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
    finally:
        os.close(file)


def remove(path: str) -> None:
    with suppress(OSError):
        os.unlink(path)


def first_seq(path: str) -> int:
    """A number above all those of earlier boots, also when the clock was set back."""
    before = proc.read(path)
    seq = max(int(time.time() * 1e6), (int(before) if before.isdigit() else 0) + SEQS_MAX)
    replace(path, str(seq))
    return seq


class Records:
    def __init__(self, folder: str) -> None:
        self.folder = folder
        os.makedirs(folder, 0o700, exist_ok=True)

    def _path(self, run: str) -> str:
        return f"{self.folder}/{run.replace('%', '%25').replace('/', '%2F')}.run"

    def add(self, run: str, **facts: Any) -> None:
        try:
            _write(self._path(run), os.O_APPEND, b"\n" + wire.encode(facts))
        except OSError as problem:
            log(f"cannot record the state of {run}: {problem.strerror}")

    def forget(self, run: str) -> None:
        remove(self._path(run))

    def all(self) -> list[dict[str, Any]]:
        """What is known of each run, oldest first."""
        found = []
        for entry in os.scandir(self.folder):
            facts: dict[str, Any] = {}
            for line in proc.read(entry.path).split(b"\n"):
                with suppress(ValueError):  # the empty line before each, or one that was cut short
                    facts.update(json.loads(line))
            if "spec" in facts:
                found.append(facts)
            else:
                remove(entry.path)
        return sorted(found, key=lambda facts: int(facts["seq"]))


def platform_start(path: str) -> int:
    """The number of this platform start: the old one goes on unless it was ended by `down`, by a reboot, or with the
    container that all of it was in: containers have the boot_id of their machine, but a first process of their own.
    """
    number, _, boot = proc.read(path).decode().partition(" ")
    last = int(number) if number.isdecimal() else 0
    beside, first = os.path.dirname(path) + "/process_1", str(proc.stat(1)[3])
    before = proc.read(beside).decode() or first  # older boots did not write it
    if before != first or not os.path.exists(beside):
        replace(beside, first)
    if not last or boot != proc.boot_id() or before != first:
        last += 1
        replace(path, f"{last} {proc.boot_id()}", durable=True)  # a repeated number would not count as a new start
    return last


def platform_down(path: str) -> None:
    """The platform was taken down in order: only the number stays. Cutting a file short works on a full disk too."""
    with suppress(OSError, ValueError):  # on a full disk it was never written
        os.truncate(path, proc.read(path).index(b" "))
