"""Invokes podman and skopeo with a home's own storage, independent of the user's other containers."""

import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from pathlib import Path

from headworks.errors import Refused, Unavailable
from headworks.foundation import files
from headworks.home import Layout
from headworks.host import processes
from headworks.host.cgroups.delegation import runtime_name
from headworks.host.cgroups.run_group import group_name
from headworks.native.accounts import account_of, effective_uid

TOOL_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
PACKAGES = "podman skopeo crun uidmap catatonit slirp4netns iproute2"
COMMAND_TIMEOUT_S = 300.0
ERROR_CHARS_MAX = 600


def require_tools(*names: str) -> None:
    """Raise Refused if a program is missing."""
    for name in names:
        if not shutil.which(name, path=f"{TOOL_PATH}:/usr/libexec/podman"):
            raise Refused(f"{name} is not installed", hint=f"run `sudo apt install {PACKAGES}`")


def runtime_directory(home: str) -> Path:
    """Return the directory for state that must not survive a reboot, which need not exist yet. Raises Refused."""
    installed, session = Path("/run", runtime_name(home)), Path(f"/run/user/{effective_uid()}")
    if (session / installed.name).is_dir():  # in use since before the system service was installed
        return session / installed.name
    if installed.is_dir() or effective_uid() == 0:
        return installed
    if session.is_dir():
        return session / installed.name
    raise Refused("the platform's user has no runtime directory", hint="run `sudo hw install-service`")


def tool_environment() -> dict[str, str]:
    """Return the base environment of the tools. HOME locates the user's registry configuration."""
    return {"PATH": TOOL_PATH, "HOME": account_of(effective_uid()).pw_dir}


def run_tool(argv: Sequence[str], env: Mapping[str, str], timeout_s: float = COMMAND_TIMEOUT_S) -> bytes:
    """Return a tool's stdout, or raise Unavailable with its error message."""
    require_tools(argv[0])
    try:
        result = subprocess.run(
            argv, env=env, cwd="/", stdin=subprocess.DEVNULL, capture_output=True, timeout=timeout_s, umask=0o022,
            check=False,
        )  # fmt: skip
    except subprocess.TimeoutExpired:
        raise Unavailable(f"{argv[0]} did not finish within {timeout_s:.0f} s") from None
    if result.returncode:
        message = " ".join(result.stderr.decode(errors="replace").split()).rpartition("Error: ")[2]
        message = re.sub(r'.*level=fatal msg="(?:Error parsing image name \S+ )?(.*)"', r"\1", message)
        raise Unavailable(message[-ERROR_CHARS_MAX:] or f"{argv[0]} exited with status {result.returncode}")
    return result.stdout


class Podman:
    """The podman instance of one home."""

    def __init__(self, home: str) -> None:
        self.home = home
        self.directory = Path(os.path.realpath(f"{home}/{Layout.CONTAINERS}"))

    @cached_property
    def runtime(self) -> Path:
        return runtime_directory(self.home)

    @property
    def pause_file(self) -> Path:
        """The PID file of the process that holds the user namespace of all containers."""
        return self.runtime / "libpod" / "tmp" / "pause.pid"

    @property
    def environment(self) -> dict[str, str]:
        """Without a session bus, podman cannot move processes out of their cgroup into a systemd scope."""
        return tool_environment() | {
            "XDG_RUNTIME_DIR": str(self.runtime),
            "DBUS_SESSION_BUS_ADDRESS": f"unix:path={self.runtime}/no-bus",
        }

    def command(self, *arguments: str) -> list[str]:
        """Return the argv of a podman subcommand."""
        return [
            "podman", f"--root={self.directory}/storage", f"--runroot={self.runtime}/run",
            f"--tmpdir={self.pause_file.parent}", "--storage-driver=overlay", "--runtime=crun",
            "--cgroup-manager=cgroupfs", "--events-backend=none", "--log-level=error", *arguments,
        ]  # fmt: skip

    def isolated(self, *arguments: str) -> tuple[str, ...]:
        """Like `command`, but independent of the caller's environment."""
        variables = (f"{name}={value}" for name, value in self.environment.items())
        return ("/usr/bin/env", "-i", *variables, *self.command(*arguments))

    def exec_command(self, run: str, argv: Sequence[str], *options: str) -> tuple[str, ...]:
        """Return the host command that runs `argv` in a run's container."""
        return self.isolated("exec", "--detach-keys=", *options, group_name(run), *argv)

    def agent_command(self, *arguments: str) -> tuple[str, ...]:
        """Return the command that runs `file_agent.py` in the containers' user namespace."""
        python = ("env", f"PYTHONPATH={Path(__file__).parents[3]}", sys.executable, "-P")
        return self.isolated("unshare", *python, "-m", "headworks.host.containers.file_agent", *arguments)

    def pid_file(self, run: str) -> Path:
        """The file with the PID of a run's container."""
        return self.runtime / f"{group_name(run)}.pid"

    def container_pid(self, run: str) -> int:
        """Return the PID of a run's container, or 0 before its program has started and after it has exited."""
        with suppress(OSError, ValueError):
            pid = int(self.pid_file(run).read_text())
            return pid if processes.arguments(pid).partition(b"\0")[0].endswith(b"init") else 0
        return 0

    def call(
        self, *arguments: str, env: Mapping[str, str] | None = None, timeout_s: float = COMMAND_TIMEOUT_S
    ) -> bytes:
        """Run a subcommand and return its stdout. Raises Unavailable."""
        self.set_up()
        return run_tool(self.command(*arguments), {**self.environment, **(env or {})}, timeout_s)

    def set_up(self) -> None:
        """Create the directories. Podman's database stores their paths, so it is discarded when they change."""
        for directory in (self.runtime, self.directory):
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        paths, record = f"{self.directory} {self.runtime}", self.directory / "paths"
        if files.lines_of(record) != [paths]:
            for database in ("libpod/bolt_state.db", "db.sql", "libpod/db.sql"):
                files.remove(self.directory / "storage" / database)
            files.replace(record, os.fsencode(f"{paths}\n"), durable=True, shared=True)

    def containers(self) -> list[str]:
        """Return the names of all containers, including those that the database has lost."""
        return self.call("ps", "--all", "--external", "--format={{.Names}}").decode().split()

    def remove_containers(self, names: Sequence[str]) -> None:
        """Remove containers with their writable layers, if they exist."""
        if names:
            self.call("rm", "--force", "--ignore", "--time=0", *names)

    def stop_pause_process(self) -> None:
        """Call this at shutdown, after the last container has exited."""
        with suppress(OSError, ValueError, Refused):
            pid = int(self.pause_file.read_text())
            if processes.arguments(pid) in (b"catatonit\0-P\0", b"podman\0"):
                os.kill(pid, signal.SIGKILL)
            files.remove(self.pause_file)
