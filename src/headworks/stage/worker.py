"""The worker: one process that runs many stages, since an interpreter takes 17 MB. They share a tick (`tick/`).

The first placeholder starts it (`placeholder.py`), with a listening socket as stdin. It exits with its last stage.

A thread cannot be killed, so a run that does not stop cleanly takes the worker with it, and the other stages resume in
a new one:

    a placeholder is killed        its lifeline, a pipe, makes Linux send SIGKILL to the worker before the run has ended
    a thread ignores the stop      the worker stops the other stages and exits
    a thread keeps the GIL         Linux kills the worker with SIGALRM
    the worker is frozen           its stages miss their heartbeats, and the platform kills their placeholders

All stages of a worker have the same environment and working directory. Read next: `worker_threads.py`.
"""

# ruff: noqa: TID251 (needs Linux)
import fcntl
import gc
import importlib
import logging
import os
import signal
import socket
import struct
import sys
import threading
import time
from collections import ChainMap
from contextlib import suppress
from pathlib import Path
from typing import NoReturn

from headworks.host.placeholder_shell import DOOR_VARIABLE
from headworks.host.stage_workers import DIRECTORY_VARIABLE, THREAD_NAME
from headworks.native.limits import open_files_limits, set_open_files_limit
from headworks.native.polling import is_hung_up, ready
from headworks.native.timed_waits import use_monotonic_waits
from headworks.stage import worker_threads
from headworks.stage.placeholder import NUMBER, RESTART, START, receive_exactly
from headworks.stage.pollable_event import PollableEvent
from headworks.stage.report_round import ReportRound
from headworks.stage.run_context import RunContext, run_context
from headworks.stage.running import END_S, run_stage, tune_garbage_collector
from headworks.stage.tick.ticks import Ticks
from headworks.stage.worker_door import Door, DoorFiles, ShellConnection
from headworks.streams.client.handover import handover
from headworks.unit import Unit
from headworks.unit.calls import run_variables
from headworks.unit.channel import EXIT_FLUSH_S

STAGES_MAX = 40
OPEN_FILES_MAX = 512  # with more, it accepts no further stage: drivers that use select(2) fail above 1,023
PASSED_FILES_MAX = 253  # the limit of Linux for one message
HANG_S, TURN_S = 30, 5  # the main loop may be delayed for so long, and turns at least so often
THREADS_S = 0.5  # for the remaining threads of a stage that has returned
RETIRE_S = 1.0  # for the other stages when one is stuck; with `END_S` less than the usual `stop.grace`
# pyarrow loads these optional modules if it can, which takes 12 MB. No connector uses them.
UNUSED_MODULES = ("pyarrow._azurefs", "pyarrow._gcsfs", "pyarrow._hdfs", "pyarrow._s3fs")
_CREDENTIALS = struct.Struct("3i")
_ticks = Ticks()
_door = Door()


class HostedStage:
    """The stage of one placeholder. Its thread receives and runs it; the main thread relays stop and status."""

    def __init__(
        self,
        connection: socket.socket | ShellConnection,
        changed: PollableEvent,
        reports: ReportRound,
        *,
        has_room: bool,
    ) -> None:
        self._reports = reports
        self.connection, self.has_room, self._changed = connection, has_room, changed
        self.over = PollableEvent()
        self.is_started = self.is_stop_requested = self.is_finished = self.is_stuck = False
        self.name, self._status = "", 1
        self._descriptors: list[int] = []
        self._pid = 0  # of the placeholder
        threading.Thread(target=self._serve, daemon=True).start()

    def _serve(self) -> None:
        try:
            with suppress(OSError):  # the placeholder has exited before the start
                if variables := self._receive():
                    self.is_started = True
                    self._changed.set()
                    self._run(variables)
        finally:
            self.is_finished = True
            self._changed.set()

    def _receive(self) -> dict[str, str]:
        """The variables of the run; empty if it does not start here."""
        if isinstance(self.connection, ShellConnection):
            self._pid = self.connection.pid
            self._descriptors = self.connection.descriptors
            variables = self.connection.variables
        elif not (variables := self._receive_from_interpreter(self.connection)):
            return {}
        receive_exactly(self.connection, len(START))
        lifeline = self._descriptors[0]
        fcntl.fcntl(lifeline, fcntl.F_SETOWN, os.getpid())
        fcntl.fcntl(lifeline, fcntl.F_SETSIG, signal.SIGKILL)
        fcntl.fcntl(lifeline, fcntl.F_SETFL, os.O_ASYNC)
        if is_hung_up(lifeline):
            return {}
        if door := variables.pop(DOOR_VARIABLE, ""):
            _door.adopt(DoorFiles(door, knocks=self._descriptors.pop(), answers=self._descriptors.pop()))
        return variables

    def _receive_from_interpreter(self, connection: socket.socket) -> dict[str, str]:
        header, self._descriptors, _, _ = socket.recv_fds(connection, NUMBER.size, PASSED_FILES_MAX)
        if len(header) < NUMBER.size:
            return {}
        peer = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
        self._pid = _CREDENTIALS.unpack(peer)[0]
        entries = os.fsdecode(receive_exactly(connection, *NUMBER.unpack(header))).split("\0")
        connection.sendall(NUMBER.pack(os.getpid() if self.has_room else 0))
        return dict(entry.split("=", 1) for entry in entries)

    def _run(self, variables: dict[str, str]) -> None:
        _, stderr, *listeners = self._descriptors
        threads = worker_threads.ThreadGroup(f"{THREAD_NAME}{self._pid}", stderr)
        threads.enter()
        run_variables.set(ChainMap(variables, os.environ))
        self.name, unit = variables["HEADWORKS_UNIT"], Unit()
        run_context.set(RunContext(unit, listeners, _ticks))
        importlib.invalidate_caches()  # a missing driver may have been installed meanwhile
        self.is_stuck = True  # until the opposite is known
        try:
            self._status = run_stage(self.over, self._reports)
        except Exception:
            logging.exception("the stage has failed")
        self.over.set()
        unit.flush(EXIT_FLUSH_S)
        unit.close()
        self.is_stuck = not threads.join(THREADS_S)
        if self.is_stuck:
            logging.warning("%s did not stop in time; restarting the shared worker and its other stages", self.name)

    def read_request(self) -> None:
        """Call this when the connection is readable."""
        with suppress(ConnectionError):
            if self.connection.recv(4096):
                self.is_stop_requested = True
                self.over.set()
                return
        os._exit(1)  # the placeholder was killed, and this kernel ignores the lifeline

    def send_status(self) -> None:
        """Let the placeholder exit."""
        self.send(b"%d\n" % self._status)

    def send(self, line: bytes) -> None:
        """The placeholder may be gone."""
        with suppress(OSError):
            self.connection.sendall(line)

    def release(self) -> None:
        """Close the lifeline and whatever the stage has left open. Its threads must have ended."""
        if self._descriptors:  # closing would not disarm it while a child process of a library has a copy
            fcntl.fcntl(self._descriptors[0], fcntl.F_SETFL, 0)
        for descriptor in self._descriptors:
            os.close(descriptor)
        if self.is_started:
            gc.collect()


class Worker:
    """The main thread."""

    def __init__(self, listener: socket.socket) -> None:
        self._listener = listener
        self._stages: list[HostedStage] = []
        self._reports = ReportRound()
        self._changed, self._terminated = PollableEvent(), PollableEvent()
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, lambda *_: None)
        signal.set_wakeup_fd(self._terminated.write_fd)

    def run(self) -> NoReturn:
        """Until the last stage has ended."""
        while True:
            signal.alarm(HANG_S + TURN_S)
            self._changed.clear()
            for stage in [stage for stage in self._stages if stage.is_finished]:
                self._remove(stage)
            self._accept()
            if not self._stages:
                os._exit(0)
            if self._terminated.fileno() in self._wait([self._listener, self._terminated, *_door.descriptors], TURN_S):
                self._retire(END_S, "it received a stop signal")

    def _wait(self, files: list[socket.socket | PollableEvent | int], timeout_s: float) -> set[int]:
        """Relay stop requests, and return the readable descriptors."""
        started = [stage for stage in self._stages if stage.is_started]
        readable = ready([*files, self._changed, *(stage.connection for stage in started)], timeout_s=timeout_s)
        for stage in started:
            if stage.connection.fileno() in readable:
                stage.read_request()
        return readable

    def _accept(self) -> None:
        if shell := _door.accept(self._has_room):
            self._stages.append(HostedStage(shell, self._changed, self._reports, has_room=True))
        with suppress(BlockingIOError):
            connection, _ = self._listener.accept()
            self._stages.append(HostedStage(connection, self._changed, self._reports, has_room=self._has_room()))

    def _has_room(self) -> bool:
        stages, open_files = sum(stage.has_room for stage in self._stages), len(os.listdir("/proc/self/fd"))
        return stages < STAGES_MAX and open_files < OPEN_FILES_MAX

    def _remove(self, stage: HostedStage) -> None:
        if stage.is_stuck:
            self._retire(RETIRE_S, f"{stage.name} did not stop in time")
        self._stages.remove(stage)
        stage.release()
        with stage.connection:
            stage.send_status()

    def _retire(self, timeout_s: float, reason: str) -> NoReturn:
        """Give all stages time to commit, and exit. Those that were not asked to stop resume in a new worker."""
        self._listener.close()
        ended = [stage for stage in self._stages if stage.is_finished]
        for stage in self._stages:
            stage.over.set()
        deadline = time.monotonic() + timeout_s
        while (left_s := deadline - time.monotonic()) > 0 and not all(stage.is_finished for stage in self._stages):
            self._wait([], left_s)
            self._changed.clear()
        ended += [stage for stage in self._stages if stage.is_stop_requested and stage.is_finished]
        for stage in self._stages:
            if stage.is_started and stage not in ended:
                stage.send(RESTART % os.fsencode(reason))
        for stage in ended:  # last, because the exit of a placeholder kills the worker
            stage.send_status()
        os._exit(0)


def main() -> NoReturn:
    """Serve the socket on stdin."""
    _, files_max = open_files_limits()
    set_open_files_limit(files_max)
    listener = socket.socket(fileno=os.dup(0))
    os.dup2(1, 0)  # /dev/null
    listener.setblocking(False)
    sys.modules.update(dict.fromkeys(UNUSED_MODULES))  # type: ignore[arg-type]
    worker_threads.install()
    tune_garbage_collector()
    use_monotonic_waits()
    if directory := os.environ.get(DIRECTORY_VARIABLE):
        handover.open(Path(directory))
    Worker(listener).run()


if __name__ == "__main__":
    main()
