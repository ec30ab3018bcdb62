"""The thread that starts all programs: a start costs the same, however many descriptors boot has."""

import fcntl
import os
import socket
import subprocess
from pathlib import Path

import pytest

from hwboot import linux, spawn
from hwboot.spawn_thread import SENT_MAX, Files, SpawnThread

LIST = ["sh", "-c", "ls /proc/self/fd"]
OPEN_FILES = 300
KEPT = {0, 1, 2}
CLOSED = 1 << 30  # no descriptor


def list_descriptors(_: int, files: Files) -> int:
    return linux.start_session("/bin/sh", LIST, {"PATH": os.defpath}, files, ())


def gets_only_its_files(thread: SpawnThread, path: Path) -> bool:
    """Whether a program has only the descriptors that ordinary inheritance would give it."""
    with path.open("wb") as file:
        (pid,) = thread.each(list_descriptors, [{number: file.fileno() for number in (0, 1, 2)}])
    assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 0
    other = subprocess.run(LIST, stdout=subprocess.PIPE, close_fds=False, check=True).stdout
    return set(path.read_bytes().split()) <= set(other.split())


def test_the_spawn_thread_holds_only_the_descriptors_of_the_next_program(tmp_path: Path) -> None:
    held = [socket.socket() for _ in range(OPEN_FILES)]
    thread = SpawnThread(KEPT)
    held += [socket.socket() for _ in range(OPEN_FILES)]
    for _ in range(2):
        assert gets_only_its_files(thread, tmp_path / "out")
        (open_files,) = thread.each(lambda *_: os.listdir("/proc/thread-self/fd"), [{}])
        assert len(open_files) <= len(KEPT) + 2, "its socket, and the folder that is read"
    for each in held:
        each.close()


def test_programs_start_without_per_thread_descriptor_tables(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def forbidden() -> None:
        raise PermissionError(1, "Operation not permitted")

    monkeypatch.setattr(linux, "unshare_files", forbidden)
    assert gets_only_its_files(SpawnThread(KEPT), tmp_path / "out")


def test_each_start_gets_its_own_files_and_fails_alone(tmp_path: Path) -> None:
    count = 2 * SENT_MAX + 1
    pipes = [os.pipe() for _ in range(count)]

    def write(place: int, files: Files) -> int:
        if place % 10 == 5:
            raise LookupError(place)
        return os.write(files[1], b"%d" % place)

    results = SpawnThread(KEPT).each(write, [{1: CLOSED if place == 3 else pipes[place][1]} for place in range(count)])
    for place, (reader, writer) in enumerate(pipes):
        os.close(writer)
        assert isinstance(results[place], OSError if place == 3 else LookupError if place % 10 == 5 else int)
        assert os.read(reader, 10) == (b"%d" % place if isinstance(results[place], int) else b"")
        os.close(reader)


def test_a_program_gets_a_descriptor_above_its_soft_limit(tmp_path: Path) -> None:
    """This happens with a shared descriptor table. A slightly raised limit is better than a failed start."""
    with (tmp_path / "out").open("wb") as file:
        high = fcntl.fcntl(file, fcntl.F_DUPFD_CLOEXEC, OPEN_FILES)
    spec, env = {"umask": -1, "cwd": ""}, {"PATH": os.defpath}
    pid = spawn.spawn(spec, ["sh", "-c", "ulimit -n"], env, {1: high}, OPEN_FILES // 2)
    os.close(high)
    assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 0
    assert int((tmp_path / "out").read_text()) == high + 1
