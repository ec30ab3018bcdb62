"""Creates the FIFOs into which programs write their output. The collector moves it into files.

A program may reopen /dev/stdout (`> /dev/stdout`, `tee /dev/stderr`), which would truncate a file but does not affect a
FIFO. Crashes lose nothing: a program holds both ends of its FIFOs, so it never gets SIGPIPE, and boot holds them too,
so output outlives both the program and the collector.

    <home>/runtime/boot/output/<name>.out      the stdout of a run; `.err` is stderr
    <home>/runtime/boot/output/<name>.out.to   a symlink to its target file; relative, because a home may move

A few spare pairs are kept ready, so that no start waits for the collector to open them. If FIFOs cannot be created, a
program writes directly to the files.

Packet mode (O_DIRECT) preserves write boundaries, from which the collector derives the order of the two streams. It
costs a page of the FIFO per write, so a run with merged streams does without.

Read next: `fifo_descriptors`, `collector_client`, then `collector`.
"""

from __future__ import annotations

import fcntl
import os
import time
from collections import deque
from contextlib import suppress

from hwboot.collector_client import CollectorClient
from hwboot.fifo_descriptors import FifoDescriptors
from hwboot.fifos import SUFFIXES, TARGET, pending_bytes
from hwboot.home_path import MISSING_PATH
from hwboot.loop import Loop
from hwboot.run_records import remove
from hwboot.run_states import SYSTEM, Run
from hwboot.type_hints import Any

STREAMS = ("stdout", "stderr")
UP_TO_HOME = "../../../"
SPARES, SPARES_MAX = 8, 32  # the larger batch is created when the spares run out
OPEN_S_MAX = 0.25  # how long a start waits for a busy collector; after that, the first lines may be misordered
DRAIN_S_MAX = 10.0  # how long the end of a run waits for its last output if the collector is stuck or restarting
POLL_S, POLL_S_MAX = 0.0005, 0.05


class Pipes:
    """The FIFOs of all runs. `first_name` is a number that no earlier boot has used."""

    def __init__(self, home: str, loop: Loop, first_name: int, descriptors_max: int) -> None:
        self.folder = home + "/runtime/boot/output"
        self._home, self._loop, self._last_name = home, loop, first_name
        self._descriptors = FifoDescriptors(descriptors_max)
        self._spares: deque[str] = deque()
        self._draining_since: dict[str, float] = {}  # ended runs with uncollected output, and since when
        self.collector = CollectorClient(loop, lambda: self.folder)
        self._is_collecting = False
        os.makedirs(self.folder, 0o700, exist_ok=True)

    def move(self, home: str) -> None:
        """Follow a moved home. The collector is unaffected, because it uses a directory descriptor."""
        self._home, self.folder = home, home + "/runtime/boot/output"
        if home == MISSING_PATH:  # nothing will read further output
            self.collector.end()

    def start(self) -> None:
        """Initialise after `adopt`, and remove the FIFOs that belong to no run."""
        for file in os.listdir(self.folder):
            name, dot, _ = file.partition(".")
            if dot and name not in self._descriptors:
                remove(f"{self.folder}/{file}")
        self._loop.after_pass += [self._descriptors.close_left, self.make_room, self._make_spares]
        if os.listdir(self.folder):
            self.collect()

    def collect(self) -> None:
        """Start the collector, once.

        Without adopted runs, this is deferred until the first request, because the system process and `hw up` need the
        CPUs while they load.
        """
        if not self._is_collecting:
            self._is_collecting = True
            self.collector.start()

    @property
    def own(self) -> tuple[int, ...]:
        """The PIDs of orphans that are boot's own helpers and belong to no run."""
        return (self.collector.successor,)

    def end(self) -> None:
        """Stop the collector at shutdown, after all runs have ended."""
        self.collector.end()

    def make_room(self) -> None:
        """Free up the main descriptor table. Must not be called between `take` and the spawn of its run."""
        self._descriptors.hand_over(self._spares)

    def _make_spares(self, count: int = SPARES) -> None:
        if len(self._spares) >= count or not self.collector.is_usable:
            return
        new = []
        umask = os.umask(0)
        try:
            while len(self._spares) < count and not self._descriptors.full:
                self._last_name += 1
                new.append(f"{self._last_name:x}")
                self._make(new[-1])
                self._spares.append(new[-1])
        except OSError:  # a full disk: the next run writes into the files
            self._drop(new.pop())
        finally:
            os.umask(umask)
        self.collector.announce(new)

    def _make(self, name: str) -> None:
        for suffix in SUFFIXES:
            path = f"{self.folder}/{name}{suffix}"
            os.mkfifo(path, 0o666)  # the directory is private, but a program must be able to reopen its own FIFO
            fd = os.open(path, os.O_RDWR)
            self._descriptors.add(name, fd)
            fcntl.fcntl(fd, fcntl.F_SETFL, os.O_DIRECT)

    def take(self, spec: dict[str, Any]) -> dict[str, str]:
        """Allocate the FIFOs for a new run: {stream: path}. Empty if it must write directly to the files."""
        if spec["kind"] == SYSTEM:
            return {}
        if not self._spares:
            self._make_spares(SPARES_MAX)
        if not self._spares or not self.collector.is_usable:
            return {}
        name = self._spares.popleft()
        self.collector.wait_until_open(name, OPEN_S_MAX)
        merged = spec["stdout"] == spec["stderr"]
        paths = {stream: f"{self.folder}/{name}{suffix}" for stream, suffix in zip(STREAMS, SUFFIXES, strict=True)}
        try:
            for stream in STREAMS[:1] if merged else STREAMS:
                in_home = spec[stream].startswith(self._home + "/")
                target = UP_TO_HOME + spec[stream].removeprefix(self._home + "/") if in_home else spec[stream]
                os.symlink(target, paths[stream] + TARGET)
        except OSError:
            self._drop(name)
            return {}
        if merged:
            remove(paths["stderr"])
            paths["stderr"] = paths["stdout"]
            os.close(self._descriptors.here(name).pop())
            self._descriptors.call(name, _join)
        return paths

    def ends(self, run: Run) -> dict[int, int]:
        """The descriptors to pass to the run's program: {its number: our descriptor}."""
        fds = self._descriptors.here(_name(run))
        return {1: fds[0], 2: fds[-1]} if fds else {}

    def reopened(self, run: Run) -> dict[int, int]:
        """Like `ends`, but with new descriptors for another program of the run. The caller closes them."""
        paths = run.spec["pipes"]
        try:
            ends = {number: os.open(paths[stream], os.O_RDWR) for number, stream in enumerate(STREAMS, 1) if paths}
        except OSError:  # it writes directly to the files
            return {}
        if len(set(paths.values())) > 1:
            for descriptor in ends.values():
                fcntl.fcntl(descriptor, fcntl.F_SETFL, os.O_DIRECT)
        return ends

    def adopt(self, run: Run) -> None:
        """Reopen the FIFOs of an adopted run."""
        with suppress(OSError):
            for path in sorted(set(run.spec["pipes"].values())):
                self._descriptors.add(_name(run), os.open(path, os.O_RDWR))
        self._descriptors.hand_over(())

    def taken(self, run: Run) -> bool:
        """Whether all output of an ended run has reached its files, or the wait has timed out."""
        if not self.collector.is_usable or not any(map(_has_pending_bytes, set(run.spec["pipes"].values()))):
            return True
        if run.name not in self._draining_since:
            self._draining_since[run.name] = time.monotonic()
            self.collector.request_drain(_name(run))
        return time.monotonic() - self._draining_since[run.name] > DRAIN_S_MAX

    def wait_s(self, run: Run) -> float:
        """The delay before polling `taken` again, with exponential backoff."""
        return min(max(POLL_S, time.monotonic() - self._draining_since.get(run.name, 0.0)), POLL_S_MAX)

    def close(self, run: Run) -> None:
        """Remove the FIFOs of an ended run whose output has been collected."""
        self._draining_since.pop(run.name, None)
        self._drop(_name(run))

    def _drop(self, name: str) -> None:
        if name:
            for suffix in SUFFIXES:  # unlink first, so that the collector never opens a FIFO without a holder
                remove(f"{self.folder}/{name}{suffix}")
                remove(f"{self.folder}/{name}{suffix}{TARGET}")
            self._descriptors.close(name)


def _join(fds: list[int]) -> None:
    for descriptor in fds:  # the program shares these open file descriptions
        fcntl.fcntl(descriptor, fcntl.F_SETFL, 0)


def _has_pending_bytes(path: str) -> bool:
    """Whether there are bytes in this FIFO."""
    with suppress(OSError):
        fifo = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
        try:
            return pending_bytes(fifo) > 0
        finally:
            os.close(fifo)
    return False


def _name(run: Run) -> str:
    """The name of a run's FIFO pair; empty if it has none."""
    path: str = run.spec["pipes"].get("stdout", "")
    return os.path.basename(path).partition(".")[0]
