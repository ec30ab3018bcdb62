"""Starts and stops runs as process trees. The states are in `hwboot/run_states.py`.

One thread for each child waits for its exit. Everything else happens in the loop's thread.
"""

import errno
import os
import shutil
import subprocess
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from headworks.home import Layout
from headworks.host.output.files import SUFFIXES
from headworks.host.portable_boot.output_pipe import OutputPipe, open_for_appending
from headworks.host.processes import running_pid
from headworks.native import SYSTEM_NAME, signals
from headworks.native.clocks import boot_id
from headworks.native.notify_sockets import NotifyReceiver
from headworks.native.process_trees import ProcessTree
from headworks.native.processes import stat
from headworks.native.programs import SYSTEM_PATH, inherited_environment
from headworks.native.wakeups import Wakeup
from hwboot import notifications, wire
from hwboot.loop import Loop, log
from hwboot.run_records import remove, replace
from hwboot.run_states import CLEARING, ENDED, KILLING, STOPPING, SYSTEM, Run
from hwboot.supervisor import KILL_TIMEOUT_S, MAIN_KILL_WAIT_S, POLL_S, POLL_S_MAX, Supervisor
from hwboot.system_process import SYSTEM_SETTINGS

RUNS_MAX = 250  # each has a socket, as has each client, and `select` takes 512 on Windows
TREE_VARIABLE = "HEADWORKS_TREE"  # identifies the processes of a run on this machine
OUTPUT_WAIT_S = 5.0  # a process that escaped its run may hold the pipe forever


@dataclass
class _RunHandles:
    """The resources of a run that has not ended."""

    tree: ProcessTree
    opened: ExitStack = field(default_factory=ExitStack)
    descriptors: dict[str, int] = field(default_factory=dict)  # by path of the output file
    pipes: list[OutputPipe] = field(default_factory=list)


class PortableRuns(Supervisor):
    """All runs of this boot process."""

    def __init__(self, home: str, loop: Loop) -> None:
        super().__init__(home, loop)
        self._handles: dict[Run, _RunHandles] = {}
        self._backlog_bytes = int(SYSTEM_SETTINGS["backlog_bytes"])
        self._calls: deque[Callable[[], None]] = deque()
        self._home_inode = os.stat(home).st_ino
        self._wakeup = Wakeup()
        loop.listen(self._wakeup, self._schedule_calls)
        shutil.rmtree(f"{home}/{Layout.BOOT_NOTIFY}", ignore_errors=True)
        os.makedirs(f"{home}/{Layout.BOOT_NOTIFY}", 0o700, exist_ok=True)

    def call_from_thread(self, callback: Callable[[], None]) -> None:
        """Schedule a call in the loop, from any thread or signal handler."""
        self._calls.append(callback)
        self._wakeup.set()

    def _schedule_calls(self) -> None:
        self._wakeup.clear()
        while self._calls:
            self.loop.after(0, self._calls.popleft())

    @staticmethod
    def signal_number(name: str | int) -> int:
        """Parse a signal given as TERM, SIGTERM or 15."""
        number = name if isinstance(name, int) else signals.NUMBERS.get(str(name).upper().removeprefix("SIG"), 0)
        if number not in signals.SENDABLE:
            raise wire.refused(f"cannot use the signal {name!r} on {SYSTEM_NAME}", "use TERM, INT or KILL")
        return number

    def limit_backlog(self, bytes_max: int) -> None:
        """Set the limit for later runs. Their pipes enforce it at all times."""
        self._backlog_bytes = bytes_max

    def abandon_home(self) -> None:
        """Stop touching the home's path, which may belong to another boot process by now."""
        self.home = self.records.folder = os.devnull

    # Starting

    def start_many(self, specs: list[dict[str, Any]]) -> list[Run | wire.RequestError]:
        """Start runs. The intent is recorded first, so that a successor finds every process."""
        return [self._try_start(spec) for spec in specs]

    def _try_start(self, spec: dict[str, Any]) -> Run | wire.RequestError:
        self.seq += 1
        run = Run({name: value for name, value in spec.items() if name not in ("env", "argv")})
        run.spec["tree"] = f"{os.getpid()}-{self.seq:x}"
        run.env = spec["env"]
        self._add_tree(run)
        self.records.add(run.name, seq=self.seq, spec=run.spec, boot_id=boot_id(), home_inode=self._home_inode)
        try:
            if len(self._handles) > RUNS_MAX and spec["kind"] != SYSTEM:
                raise OSError(errno.EAGAIN, f"at most {RUNS_MAX} runs can be active on {SYSTEM_NAME}")
            self._open_output(run)
            env = run.env | self._open_notifications(run)
            run.pid, run.start_ticks = self._spawn(run, spec["argv"], env, self._on_exit)
        except Exception as error:
            self._handles[run].tree.kill()
            self._release(run)
            self.records.forget(run.name)
            return wire.cannot_start(run.spec, error)
        self._register(run)
        return run

    def _add_tree(self, run: Run) -> ProcessTree:
        """The system process survives a killed boot process, because it starts the next one."""
        self._handles[run] = _RunHandles(
            ProcessTree({TREE_VARIABLE: run.spec["tree"]}, survives=run.spec["kind"] == SYSTEM)
        )
        return self._handles[run].tree

    def _open_output(self, run: Run) -> None:
        """Units write to pipes. The platform's own processes append directly to their logs."""
        handles = self._handles[run]
        os.makedirs(run.spec["dir"] + "/stdio", 0o700, exist_ok=True)
        for path in {run.spec["stdout"], run.spec["stderr"]}:
            if path.endswith(tuple(SUFFIXES)):
                handles.pipes.append(OutputPipe(path, self._backlog_bytes))
                handles.descriptors[path] = handles.pipes[-1].write_end
            else:
                handles.descriptors[path] = open_for_appending(path)
            handles.opened.callback(os.close, handles.descriptors[path])

    def _open_notifications(self, run: Run) -> dict[str, str]:
        env = {"WATCHDOG_USEC": str(int(run.spec["watchdog_s"] * 1e6))} if run.spec["watchdog_s"] else {}
        if run.spec["notify"]:
            receiver = NotifyReceiver(f"{self.home}/{Layout.BOOT_NOTIFY}/{self.seq:x}")
            self._handles[run].opened.callback(receiver.close)
            self._handles[run].opened.callback(self.loop.unlisten, receiver.socket)
            self.loop.listen(receiver.socket, self._on_notification, run, receiver)
            env["NOTIFY_SOCKET"] = receiver.address
        return env

    def _on_notification(self, run: Run, receiver: NotifyReceiver) -> None:
        with suppress(OSError):  # Windows rejects an oversized datagram
            if message := receiver.payload(receiver.socket.recv(notifications.MESSAGE_BYTES_MAX)):
                notifications.apply(self, run, notifications.parse(message))

    def _spawn(
        self, run: Run, argv: list[str], env: dict[str, str], on_exit: Callable[[Run, int], None]
    ) -> tuple[int, int]:
        """Start a process of the run, and return its PID and start time."""
        handles = self._handles[run]
        identity = {"HEADWORKS_RUN": run.name, "HEADWORKS_HOME": self.home, TREE_VARIABLE: run.spec["tree"]}
        env = {"PATH": SYSTEM_PATH, **inherited_environment(), **env, **identity}
        streams = {name: handles.descriptors[run.spec[name]] for name in ("stdout", "stderr")}
        process = handles.tree.start(
            argv,
            env=env,
            cwd=os.path.abspath(run.spec["cwd"] or "/"),
            umask=run.spec["umask"],
            stdin=subprocess.DEVNULL,
            **streams,
        )
        start_ticks = stat(process.pid).start_ticks

        def wait() -> None:
            self.call_from_thread(partial(on_exit, run, process.wait()))

        threading.Thread(target=wait, daemon=True).start()
        return process.pid, start_ticks

    def _register(self, run: Run) -> None:
        run.started_at = time.time()
        run.started_mono = run.heartbeat_at = time.monotonic()
        started = {"pid": run.pid, "started_at": run.started_at, "started_mono": run.started_mono}
        self.records.add(run.name, start=run.start_ticks, **started)
        replace(run.spec["dir"] + "/pid", f"{run.pid} {run.start_ticks} {boot_id()}\n")
        self.runs[run.name] = run
        self.emit(run, "started", **started)
        if run.spec["watchdog_s"]:
            self.later(run, run.spec["watchdog_s"], partial(notifications.check_watchdog, self))

    # The runs of a killed boot process

    def end_inherited_runs(self) -> None:
        """Stop their processes, whose pipes are broken. A run stays active until then, so it cannot be duplicated."""
        for record in self.records.all():
            try:
                self._inherit(record)
            except (LookupError, TypeError, wire.RequestError) as error:
                log(f"cannot recover {record['spec']}: {error!r}")

    def _inherit(self, record: dict[str, Any]) -> None:
        stop = wire.stop_settings(record.get("stop") or record["spec"]["stop"])
        run = Run({**wire.SPAWN, **record["spec"], "stop": stop})
        self.runs[run.name] = run
        if "ended" in record:
            run.step("exited")
            run.step("gone")
            self.emit(run, "ended", **record["ended"])
            return
        run.adopted = True
        run.known = False
        run.started_at = record.get("started_at", time.time())
        run.started_mono = min(record.get("started_mono", time.monotonic()), time.monotonic())
        may_live = record.get("boot_id") == boot_id() and record.get("home_inode") == self._home_inode
        if not may_live:  # after a reboot, or in a copy of a running home
            run.spec["tree"] = "none"
        tree = self._add_tree(run)
        if may_live and "pid" in record:
            run.pid, run.start_ticks = record["pid"], record["start"]
            tree.adopt(run.pid, run.start_ticks)
        self.feed(run, "exited")

    # Ending

    def send_signal(self, run: Run, number: int, *, to_tree: bool = False) -> None:
        """Signal the main process of a run, or all of its processes."""
        members = self._handles[run].tree.members() if run.state != ENDED else set()
        for pid in members if to_tree else members & {run.pid}:
            with suppress(OSError):
                signals.send(pid, number)

    def _on_exit(self, run: Run, returncode: int) -> None:
        run.signal = signals.signal_of_exit(returncode)
        run.code = None if run.signal else returncode
        self.feed(run, "exited")

    def _ask(self, run: Run) -> None:
        self._start_grace_period(run)
        if argv := run.spec["stop"]["command"]:
            run.by_command = True
            env = {**run.env, "MAINPID": str(run.pid)}
            try:
                run.command = self._spawn(run, argv, env, self._on_command_exit)
            except Exception as error:
                self._command_failed(run, str(wire.cannot_start({"run": f"`{argv[0]}`"}, error)))
                return
        else:
            self._request_stop(run)
        self._check_deadline(run)

    def _on_command_exit(self, run: Run, returncode: int) -> None:
        if number := signals.signal_of_exit(returncode):
            self._command_failed(run, f"killed by SIG{signals.name_of(number)}")
        elif returncode:
            self._command_failed(run, f"exit status {returncode}")

    def _command_failed(self, run: Run, problem: str) -> None:
        if run.by_command and run.state == STOPPING:
            run.by_command = False
            self.emit(run, "stop_command_failed", problem=problem)
            self._request_stop(run)
            self._check_deadline(run)

    def _request_stop(self, run: Run) -> None:
        """This repeats, because on Windows a process cannot receive a request during its startup."""
        if run.state == STOPPING:
            self.loop.after(POLL_S_MAX, self._request_stop, run)
            only = run.pid if run.spec["stop"]["to"] == wire.MAIN else 0
            self._handles[run].tree.ask_to_stop(self._stop_signal(run), only=only)

    def _stop_signal(self, run: Run) -> int:
        signal = run.spec["stop"]["signal"]
        return signal if isinstance(signal, int) else self.signal_number(signal)

    def _cut(self, run: Run) -> None:
        run.cut = True
        self.emit(run, "stop_escalated")
        self.send_signal(run, signals.KILL)
        run.until = time.monotonic() + MAIN_KILL_WAIT_S
        self._check_deadline(run)

    def _ask_rest(self, run: Run) -> None:
        if not run.until or run.spec["stop"]["to"] == wire.MAIN:
            self._start_grace_period(run)
        self._poll_leftovers(run)

    def _poll_leftovers(self, run: Run, wait_s: float = POLL_S) -> None:
        members = self._note_leftovers(run)
        left_s = run.until - time.monotonic()
        if not members and run.state != KILLING:
            self._handles[run].opened.close()
            self._wait_for_output(run, time.monotonic() + OUTPUT_WAIT_S)
        elif run.state in (KILLING, CLEARING) or left_s <= 0:
            self.feed(run, "hopeless" if left_s < -KILL_TIMEOUT_S else "late")
        else:
            self.later(run, min(wait_s, left_s), self._poll_leftovers, min(2 * wait_s, POLL_S_MAX))
            if not (run.by_command and run.command[0] in members):  # the stop command may finish its work
                self._handles[run].tree.ask_to_stop(self._stop_signal(run))

    def _note_leftovers(self, run: Run) -> set[int]:
        members = self._handles[run].tree.members()
        run.left.update((pid, 0) for pid in members - {run.pid, run.command[0]})
        return members

    def _kill(self, run: Run) -> None:
        if "stop_escalated" not in run.events:
            run.until = time.monotonic()
            self.emit(run, "stop_escalated")
        self.later(run, min(max(POLL_S, time.monotonic() - run.until), POLL_S_MAX), self._poll_leftovers)
        self._note_leftovers(run)
        self._handles[run].tree.kill()

    def _wait_for_output(self, run: Run, deadline: float) -> None:
        if time.monotonic() < deadline and not all(pipe.is_drained for pipe in self._handles[run].pipes):
            self.later(run, POLL_S, self._wait_for_output, deadline)
        else:
            self.feed(run, "gone")

    def _done(self, run: Run) -> None:
        self.loop.cancel(run.timer)
        self._release(run)
        if running_pid(Path(run.spec["dir"], "pid")) is None:  # otherwise it belongs to the next run
            remove(run.spec["dir"] + "/pid")
        end = run.end(time.time(), time.monotonic() - run.started_mono, oom=False)
        self.records.add(run.name, ended=end)
        self.emit(run, "ended", **end)
        self.on_end(run)

    def _release(self, run: Run) -> None:
        handles = self._handles.pop(run)
        handles.opened.close()
        handles.tree.close()
