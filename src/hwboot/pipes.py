"""Pipes: programs write their output into FIFOs, and one process, the collector, moves it into files.

A program may open /dev/stdout again (`> /dev/stdout`, `tee /dev/stderr`). That would cut a file to nothing, but takes
nothing from a FIFO. A killed process does no harm: a program holds both ends of its FIFOs, so it gets no SIGPIPE, and
boot holds them too, so what a program has written outlives the program and the collector.

    <home>/runtime/boot/output/<name>.out      what a run writes to stdout; `.err` is stderr
    <home>/runtime/boot/output/<name>.out.to   a link to the file where that belongs, relative, as a home may be moved

A few pairs are always ready, so that no start waits for the collector to open them. Where FIFOs cannot be made, a
program writes into the files themselves.

Linux keeps apart what each `write` brings (O_DIRECT), so the collector can tell the order of both streams. That takes a
page of the FIFO for each, so a small FIFO does without: its user has many already. Read next: `fifo_descriptors`,
`collector_client`, then `collector`.
"""

from __future__ import annotations

import fcntl
import os
import time
from collections import deque
from contextlib import suppress

from hwboot.collector_client import CollectorClient
from hwboot.fifo_descriptors import FifoDescriptors
from hwboot.fifos import SUFFIXES, TARGET, waiting_bytes
from hwboot.home_path import GONE
from hwboot.loop import Loop
from hwboot.run_records import remove
from hwboot.run_states import SYSTEM, Run
from hwboot.type_hints import Any

STREAMS = ("stdout", "stderr")
UP_TO_HOME = "../../../"
SPARES, SPARES_MAX = 8, 32  # so many are ready; when they run out, many more will be needed
OPEN_S_MAX = 0.25  # so long a start waits for a busy collector, which may miss the order of the first lines otherwise
TAKE_S_MAX = 10.0  # so long the end of a run waits for its last output, when the collector is stuck or has to start
LOOK_S, LOOK_S_MAX = 0.0005, 0.05


class Pipes:
    """The FIFOs of all runs. `first_name` is a number that no earlier boot has used."""

    def __init__(self, home: str, loop: Loop, first_name: int, descriptors_max: int) -> None:
        self.folder = home + "/runtime/boot/output"
        self._home, self._loop, self._last_name = home, loop, first_name
        self._held = FifoDescriptors(descriptors_max)
        self._spares: deque[str] = deque()
        self._late: dict[str, float] = {}  # ended runs with output that is not yet taken: since when
        self._collecting = CollectorClient(loop, lambda: self.folder)
        self._is_collecting = False
        os.makedirs(self.folder, 0o700, exist_ok=True)

    def move(self, home: str) -> None:
        """The home has moved. The collector continues: it has the folder open and does not use its path."""
        self._home, self.folder = home, home + "/runtime/boot/output"
        if home == GONE:  # no process will read what is written now
            self._collecting.end()

    def start(self) -> None:
        """Begin, after `adopt`: remove the FIFOs that no process holds."""
        for file in os.listdir(self.folder):
            name, dot, _ = file.partition(".")
            if dot and name not in self._held:
                remove(f"{self.folder}/{file}")
        self._loop.after_pass += [self._held.close_left, self.make_room, self._make_spares]
        if os.listdir(self.folder):
            self.collect()

    def collect(self) -> None:
        """Start the collector, once. Without adopted runs this waits for the first request: until then the system
        process and `hw up` are loading, and need the processors.
        """
        if not self._is_collecting:
            self._is_collecting = True
            self._collecting.start()

    @property
    def own(self) -> tuple[int, ...]:
        """Orphans that are ours: they belong to no run."""
        return (self._collecting.successor,)

    def end(self) -> None:
        """The platform goes down, and every run has ended."""
        self._collecting.end()

    def make_room(self) -> None:
        """For more runs. Not between `take` and the start of a run, which needs its descriptors here."""
        self._held.hand_over(self._spares)

    def _make_spares(self, count: int = SPARES) -> None:
        if len(self._spares) >= count or not self._collecting.works:
            return
        new = []
        umask = os.umask(0)
        try:
            while len(self._spares) < count and not self._held.full:
                self._last_name += 1
                new.append(f"{self._last_name:x}")
                self._make(new[-1])
                self._spares.append(new[-1])
        except OSError:  # a full disk: the next run writes into the files
            self._drop(new.pop())
        finally:
            os.umask(umask)
        self._collecting.announce(new)

    def _make(self, name: str) -> None:
        for suffix in SUFFIXES:
            path = f"{self.folder}/{name}{suffix}"
            os.mkfifo(path, 0o666)  # only boot's user enters the folder; a program may reopen its own
            held = os.open(path, os.O_RDWR)
            self._held.add(name, held)
            fcntl.fcntl(held, fcntl.F_SETFL, os.O_DIRECT)

    def take(self, spec: dict[str, Any]) -> dict[str, str]:
        """The FIFOs for a new run: {stream: path}. Nothing when it must write into the files themselves."""
        if spec["kind"] == SYSTEM:
            return {}
        if not self._spares:
            self._make_spares(SPARES_MAX)
        if not self._spares or not self._collecting.works:
            return {}
        name = self._spares.popleft()
        self._collecting.wait_until_open(name, OPEN_S_MAX)
        merged = spec["stdout"] == spec["stderr"]
        paths = {stream: f"{self.folder}/{name}{suffix}" for stream, suffix in zip(STREAMS, SUFFIXES, strict=True)}
        try:
            for stream in STREAMS[:1] if merged else STREAMS:
                inside = spec[stream].startswith(self._home + "/")
                target = UP_TO_HOME + spec[stream].removeprefix(self._home + "/") if inside else spec[stream]
                os.symlink(target, paths[stream] + TARGET)
        except OSError:
            self._drop(name)
            return {}
        if merged:
            remove(paths["stderr"])
            paths["stderr"] = paths["stdout"]
            os.close(self._held.here(name).pop())
            self._held.call(name, _join)
        return paths

    def ends(self, run: Run) -> dict[int, int]:
        """What the program gets: {its number: our descriptor}."""
        held = self._held.here(_name(run))
        return {1: held[0], 2: held[-1]} if held else {}

    def reopened(self, run: Run) -> dict[int, int]:
        """The same for another program of the run, with descriptors of its own, which the caller closes."""
        paths = run.spec["pipes"]
        try:
            ends = {number: os.open(paths[stream], os.O_RDWR) for number, stream in enumerate(STREAMS, 1) if paths}
        except OSError:  # it writes into the files themselves
            return {}
        if len(set(paths.values())) > 1:
            for descriptor in ends.values():
                fcntl.fcntl(descriptor, fcntl.F_SETFL, os.O_DIRECT)
        return ends

    def adopt(self, run: Run) -> None:
        """Hold again what an earlier boot has made."""
        with suppress(OSError):
            for path in sorted(set(run.spec["pipes"].values())):
                self._held.add(_name(run), os.open(path, os.O_RDWR))
        self._held.hand_over(())

    def taken(self, run: Run) -> bool:
        """Whether everything that an ended run has written is in its files, or was waited for long enough."""
        if not self._collecting.works or not any(map(_waiting, set(run.spec["pipes"].values()))):
            return True
        if run.name not in self._late:
            self._late[run.name] = time.monotonic()
            self._collecting.hurry(_name(run))
        return time.monotonic() - self._late[run.name] > TAKE_S_MAX

    def wait_s(self, run: Run) -> float:
        """When to ask `taken` again: soon at first."""
        return min(max(LOOK_S, time.monotonic() - self._late.get(run.name, 0.0)), LOOK_S_MAX)

    def close(self, run: Run) -> None:
        """The run has ended and its output is taken."""
        self._late.pop(run.name, None)
        self._drop(_name(run))

    def _drop(self, name: str) -> None:
        if name:
            for suffix in SUFFIXES:  # first the names, so that the collector opens none that no process holds
                remove(f"{self.folder}/{name}{suffix}")
                remove(f"{self.folder}/{name}{suffix}{TARGET}")
            self._held.close(name)


def _join(held: list[int]) -> None:
    for descriptor in held:  # the program has the very same ones, so this concerns it
        fcntl.fcntl(descriptor, fcntl.F_SETFL, 0)


def _waiting(path: str) -> bool:
    """Whether there are bytes in this FIFO."""
    with suppress(OSError):
        fifo = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
        try:
            return waiting_bytes(fifo) > 0
        finally:
            os.close(fifo)
    return False


def _name(run: Run) -> str:
    """That of its pair of FIFOs; empty when it has none."""
    path: str = run.spec["pipes"].get("stdout", "")
    return os.path.basename(path).partition(".")[0]
