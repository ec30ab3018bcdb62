"""A whole platform for a test: boot, the system process and units in a home of their own, taken down by pid.

    with running() as platform:
        platform.apply(service("web", ["sleep", "1000"]))
        platform.until_found("main/web", "ready")

Everything goes over the API's socket, as any client would. When a test fails the logs of boot and system are printed.
"""

import http.client
import json
import os
import shutil
import signal
import socket
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import msgspec

from headworks.client.boot import pid_of
from headworks.home import Layout
from headworks.host.boot_client_blocking import send_request
from headworks.host.boot_process import hello, install_boot, start_boot, stop_boot
from headworks.model.scheduling.triggers import OnStart
from headworks.model.specs import PlatformSpec, UnitSpec
from support import costs
from support.in_process import IS_ENABLED, system_thread
from support.ports import free_port, own_folder
from support.processes import end, end_tree, with_environment
from support.waiting import wait_for

SYSTEM = ("-m", "headworks.system")


class _Connection(http.client.HTTPConnection):
    def __init__(self, path: Path, timeout_s: float) -> None:
        super().__init__("localhost", timeout=timeout_s)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self.sock.settimeout(self.timeout)
        self.sock.connect(str(self._path))


class Platform:
    """A running platform, as its tests see it."""

    def __init__(self, home: Path) -> None:
        self.home = home

    @property
    def socket(self) -> Path:
        return self.home / "runtime" / "system" / "sock"

    def call(self, method: str, path: str, body: Any = None, timeout_s: float = 120.0) -> tuple[int, Any]:
        """Send an API request, and return the status and body."""
        connection = _Connection(self.socket, timeout_s)
        try:
            connection.request(method, path, None if body is None else msgspec.json.encode(body))
            response = connection.getresponse()
            data = response.read()
            kind = response.headers.get("content-type", "")
            return response.status, json.loads(data) if "json" in kind else data.decode()
        finally:
            connection.close()

    def get(self, path: str) -> Any:
        """The response to a GET that must succeed."""
        status, answer = self.call("GET", path)
        assert status == 200, answer
        return answer

    def apply(self, *units: UnitSpec, digest: str = "") -> None:
        """Make these the platform's units."""
        spec = PlatformSpec("test", {unit.full_name: unit for unit in units}, root=str(self.home), digest=digest)
        status, answer = self.call("PUT", "/v1/config", {"spec": spec})
        assert status == 200, answer

    def ask(self, verb: str, *targets: str, wait_s: float = 100.0) -> Any:
        """Submit a request and wait until it finishes."""
        status, request = self.call("POST", "/v1/requests", {"verb": verb, "targets": targets})
        assert status == 202, request
        return self.get(f"/v1/requests/{request['id']}?wait={wait_s}")["requests"][0]

    def instance(self, name: str) -> Any:
        """One instance as `ps` shows it."""
        units = self.get(f"/v1/units?name={name}")["units"]
        assert len(units) == 1, units
        return units[0]

    def until_found(self, name: str, found: str) -> Any:
        """Wait until the instance is in this state."""

        def same() -> Any:
            instance = self.instance(name)
            return instance if instance["found"] == found else None

        return wait_for(same, f"{name} to be {found}")

    def until_other_run(self, name: str, than: str) -> Any:
        """Wait until another run of the instance is ready."""

        def other() -> Any:
            instance = self.instance(name)
            return instance if instance["ready"] and instance["run"] != than else None

        return wait_for(other, f"a run of {name} after {than}")

    def start_console(self) -> str:
        """Start the console if necessary, and return its address. Its port stays reserved across restarts."""
        before = self.home / Layout.CONSOLE_ADDRESS
        if not before.exists() and self.get("/v1/console")["state"] == "off":
            before.parent.mkdir(mode=0o700, exist_ok=True)
            before.write_text(f"127.0.0.1:{free_port()}\n")
        status, answer = self.call("POST", "/v1/console")
        assert status == 200, answer
        return str(answer["url"])

    def system_pid(self) -> int:
        """Wait until the system process is up, and return its pid as reported by boot."""

        def pid() -> int | None:
            reply = hello(self.home)
            return reply["system"]["pid"] if reply and reply["system"]["state"] == "up" else None

        return int(wait_for(pid, "the system process to be up") or 0)

    def kill_system(self) -> None:
        """kill -9 the system process and wait until another one is up."""
        old = self.system_pid()
        with suppress(ProcessLookupError):  # it may be dying already, at a failpoint that the test has set
            os.kill(old, signal.SIGKILL)
        wait_for(lambda: self.system_pid() != old, "another system process")

    def replace_system(self) -> None:
        """Replace the system process, as after an update, and wait until its successor is up."""
        old = self.system_pid()
        send_request(self.home, "system", action="restart")
        wait_for(lambda: self.system_pid() != old, "another system process")

    def boot_pid(self) -> int:
        reply = wait_for(lambda: hello(self.home), "an answer of boot")
        assert reply is not None
        return int(reply["pid"])


def service(name: str, command: Sequence[str], **more: Any) -> UnitSpec:
    """A service that starts with the platform."""
    return UnitSpec("main", name, "service", tuple(command), more.pop("directory", "/"), triggers=(OnStart(),), **more)


def task(name: str, command: Sequence[str], **more: Any) -> UnitSpec:
    """A manual task, unless `triggers` is given."""
    return UnitSpec("main", name, "task", tuple(command), more.pop("directory", "/"), **more)


@contextmanager
def running(home: Path | None = None, program: Sequence[str] = SYSTEM, **system: Any) -> Iterator[Platform]:
    """Boot a platform, then shut it down and leave no process behind. The home is removed unless given.

    `program`: the Python arguments that start the system process.
    """
    given, home = home is not None, home or own_folder()
    # Tests patch the copy of boot in a given home to stand for an older version.
    install_boot(home, [sys.executable, *program, str(home)], {"PATH": os.environ["PATH"]}, keep_code=True, **system)
    platform = Platform(home)
    costs.count_platform_start()
    try:
        start_boot(home)
        platform.system_pid()
        yield platform
        stop_boot(home)
    except BaseException:
        print_logs(home)
        raise
    finally:
        _end(home)
        if not given:
            shutil.rmtree(home, ignore_errors=True)


@contextmanager
def running_in_process() -> Iterator[Platform]:
    """As `running`, with the system process in a thread; see `in_process.py`."""
    home = own_folder()
    try:
        with system_thread(home) if IS_ENABLED else running(home):
            yield Platform(home)
    finally:
        _end(home)
        shutil.rmtree(home, ignore_errors=True)


def _end(home: Path) -> None:
    if (boot := pid_of(home)) is not None:  # after a kill, the pid in the file may be another process's
        end_tree(boot)
    end(with_environment("HEADWORKS_HOME", str(home)))


def print_logs(home: Path) -> None:
    """For a test that has failed."""
    for name in ("boot", "system"):
        with suppress(OSError):
            text = (home / "runtime" / name / "log").read_text(errors="replace")
            print(f"--- log of {name}\n{text[-6000:]}", file=sys.stderr)
