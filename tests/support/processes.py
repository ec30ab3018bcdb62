"""Starts processes for tests and terminates their whole trees by pid, even when the test fails.

Pids can be reused, so everything here holds a psutil.Process, which also checks the start time.
"""

import os
import signal
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress

import psutil

from support.waiting import wait_for


def alive(pid: int) -> bool:
    """Whether the process exists and is not a zombie."""
    try:
        return psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


def end_tree(pid: int) -> None:
    """Kill a process and its descendants, and wait for them to exit."""
    try:
        root = psutil.Process(pid)
        tree = [root, *root.children(recursive=True)]  # in this order: it may replace a child that ends
    except psutil.NoSuchProcess:
        return
    end(tree)


def end_subreaper(pid: int) -> None:
    """Like `end_tree`, but also kill the descendants that are forked meanwhile.

    The root is suspended and killed last, so it starts nothing and still inherits the orphans.
    """
    with suppress(psutil.NoSuchProcess):
        root = psutil.Process(pid)
        root.suspend()
        try:
            while descendants := list(filter(_runs, root.children(recursive=True))):
                end(descendants)
        finally:
            end([root])


def end(processes: Sequence[psutil.Process]) -> None:
    """Kill these processes and wait for them to exit. Unreaped zombies count as exited."""
    for process in processes:
        try:
            process.kill()
        except psutil.NoSuchProcess:
            pass
    wait_for(lambda: not any(_runs(process) for process in processes), f"the end of {[p.pid for p in processes]}")


def with_environment(name: str, value: str) -> list[psutil.Process]:
    """All processes with `name=value` in their environment, including reparented ones."""
    marker = f"{name}={value}".encode()
    matching = []
    for pid in psutil.pids():
        try:
            with open(f"/proc/{pid}/environ", "rb", buffering=0) as variables:
                if marker in variables.read().split(b"\0") and pid != os.getpid():
                    matching.append(psutil.Process(pid))
        except OSError, psutil.NoSuchProcess:
            continue
    return matching


@contextmanager
def started(
    argv: Sequence[str], *, env: Mapping[str, str] | None = None, **more: object
) -> Iterator[subprocess.Popen[bytes]]:
    """Start a child in a new session, and kill its tree when the block exits."""
    options = {"stdin": subprocess.DEVNULL, "start_new_session": True, **more}
    process: subprocess.Popen[bytes] = subprocess.Popen(
        list(argv), env=dict(env) if env is not None else None, **options
    )  # type: ignore[call-overload]
    try:
        yield process
    finally:
        end_tree(process.pid)
        _end_session(process.pid)
        process.wait()


def _end_session(leader: int) -> None:
    """Kill the rest of the process group of a child from `started`."""
    try:
        os.killpg(leader, signal.SIGKILL)
    except ProcessLookupError, PermissionError:
        pass


def _runs(process: psutil.Process) -> bool:
    try:
        return bool(process.is_running()) and process.status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False
