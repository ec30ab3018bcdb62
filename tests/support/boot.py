"""Starts, queries, kills and cleans up a real boot process in its own home.

`Node` speaks to boot as the tools do, through `headworks.host`.
"""

import json
import os
import shutil
import signal
import socket
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from headworks import errors
from headworks.host import boot_client_blocking, boot_process
from headworks.host.processes import is_running, running_pid
from support.processes import end, end_tree, with_environment
from support.waiting import TIMEOUT_S, wait_for

SLEEPER = ["/bin/sleep", "1000"]  # stands in for the system process
PYTHON = [str(getattr(sys, "_base_executable", sys.executable)), "-I", "-S"]
TELL = """
import os, socket, sys, time
def tell(text):
    ear = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    ear.sendto(text.encode(), os.environ["NOTIFY_SOCKET"].replace("@", "\\0", 1))
"""


def next_boot_dies_at(home: Path | str, point: str) -> None:
    """An empty `point` disables the failpoint."""
    path = Path(home, "runtime/boot/settings.json")
    path.write_text(json.dumps({**json.loads(path.read_text()), "die_at": point}))


class Node:
    """One home and its boot."""

    def __init__(self, home: str) -> None:
        self.home = home

    def install(self, system_argv: list[str] | None = None, die_at: str = "", **system: Any) -> None:
        boot_process.install_boot(self.home, system_argv or SLEEPER, {"PATH": os.environ["PATH"]}, **system)
        next_boot_dies_at(self.home, die_at)

    def start(self, system_argv: list[str] | None = None, die_at: str = "", **system: Any) -> dict[str, Any]:
        self.install(system_argv, die_at, **system)
        return boot_process.start_boot(self.home)

    def hello(self) -> dict[str, Any]:
        return self.ask("hello")

    def ask(self, op: str, **fields: Any) -> dict[str, Any]:
        return boot_client_blocking.send_request(self.home, op, timeout_s=TIMEOUT_S, **fields)

    def at_once(self, *requests: dict[str, Any]) -> list[dict[str, Any]]:
        """Send several requests in one write, so that nothing can happen between them; return boot's messages."""
        with socket.socket(socket.AF_UNIX) as client:
            client.settimeout(TIMEOUT_S)
            client.connect(f"{self.home}/runtime/boot/sock")
            client.sendall(
                b"".join(
                    json.dumps({"id": 1, **request}).encode() + b"\n"
                    for request in [*requests, {"id": 2, "op": "hello"}]
                )
            )
            received = b""
            while b'"id":2' not in received or not received.endswith(b"\n"):
                received += client.recv(1 << 16)
        return [json.loads(line) for line in received.splitlines()][:-1]

    def events(self, run: str) -> dict[str, dict[str, Any]]:
        """The last event of each kind, as replayed to a new client."""
        return {event["event"]: event for event in self.at_once({"op": "subscribe"}) if event.get("run") == run}

    def spec(self, run: str, *argv: str, **fields: Any) -> dict[str, Any]:
        env = {"PATH": os.environ["PATH"], **fields.pop("env", {})}
        return {
            "run": run,
            "dir": f"{self.home}/runtime/units/{run.partition('#')[0]}/0",
            "argv": list(argv),
            "env": env,
            **fields,
        }

    def spawn(self, run: str, *argv: str, **fields: Any) -> int:
        """Start a run; return its pid."""
        return int(self.ask("spawn", **self.spec(run, *argv, **fields))["pid"])

    def runs(self) -> dict[str, dict[str, Any]]:
        return {run["run"]: run for run in self.ask("list")["runs"]}

    def end(self, run: str) -> dict[str, Any]:
        """Wait for a run to end, and return its exit."""
        return wait_for(lambda: self.runs()[run]["ended"], f"the end of {run}")

    def output(self, run: str, stream: str = "stdout") -> str:
        return Path(f"{self.home}/runtime/units/{run.partition('#')[0]}/0/stdio/{stream}").read_text()

    def processes(self, run: str) -> list[int]:
        """The live processes whose environment identifies this run and home."""
        of_home = {process.pid for process in with_environment("HEADWORKS_HOME", self.home)}
        return sorted(of_home & {process.pid for process in with_environment("HEADWORKS_RUN", run)})

    def says(self, run: str, line: str) -> None:
        """Wait until the run has written this line."""
        wait_for(lambda: line in self.output(run).splitlines(), f"{line!r} from {run}")

    def kill_boot(self) -> int:
        """kill -9; return the pid once it is gone."""
        pid = int(self.hello()["pid"])
        os.kill(pid, signal.SIGKILL)
        wait_for(lambda: not is_running(pid), "the death of boot")
        return pid


@contextmanager
def a_node() -> Iterator[Node]:
    """A node in a fresh home with a short path. Its processes are killed afterwards."""
    node = Node(tempfile.mkdtemp(prefix="hw-"))
    try:
        yield node
    finally:
        with suppress(errors.Error):
            boot_process.stop_boot(node.home)
        if pid := running_pid(Path(node.home, "runtime/boot/pid")):
            end_tree(pid)
        end(with_environment("HEADWORKS_HOME", node.home))
        shutil.rmtree(node.home, ignore_errors=True)
