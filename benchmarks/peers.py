"""Installs, configures, starts and queries the supervisors that Headworks is compared with.

All get the same children and their own defaults, except for limits on open files or services that would prevent N
children. A failed installation raises, and is reported in the table's notes.

Used by supervision.py.
"""

import json
import os
import shutil
import signal
import subprocess
import sys
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

import machine

INSTALL_S_MAX = 300


@dataclass(slots=True)
class Workspace:
    """The directory of a platform with `count` copies of `child`. Its path identifies the platform's processes."""

    folder: Path
    child: Path
    count: int

    def environment(self, **more: str) -> dict[str, str]:
        kept = {name: os.environ[name] for name in ("PATH", "HOME", "LANG") if name in os.environ}
        return {**kept, "BENCHMARK": str(self.folder), **more}

    def marked(self) -> set[int]:
        """The descendants of any process that was started with `environment`."""
        return machine.having("environ", f"BENCHMARK={self.folder}\0")

    def children(self) -> set[int]:
        """The supervised processes, identified by the directory in their arguments."""
        return machine.having("cmdline", f"{self.folder}/mark")


class Peer:
    """One supervisor. `tools` is where it is installed."""

    name: ClassVar[str]
    keeps_output: ClassVar[bool] = True  # whether it captures its children's output

    def __init__(self, tools: Path) -> None:
        self.tools = tools / self.name

    def install(self) -> str:
        """Install the supervisor and return its version."""
        raise NotImplementedError

    def write(self, workspace: Workspace) -> None:
        """Write the configuration. This is not timed."""
        raise NotImplementedError

    def up(self, workspace: Workspace) -> None:
        """Start the supervisor with its usual command."""
        raise NotImplementedError

    def listing(self, workspace: Workspace) -> list[str]:
        """The command that lists the children's states."""
        raise NotImplementedError

    def environment(self, workspace: Workspace) -> dict[str, str]:
        return workspace.environment()

    def daemons(self, workspace: Workspace) -> set[int]:
        """The supervisor's own processes."""
        return workspace.marked() - workspace.children()

    def first_daemon(self, workspace: Workspace) -> int:
        """The root of the supervisor's process tree."""
        daemons = self.daemons(workspace)
        return next(pid for pid in daemons if machine.parent(pid) not in daemons)

    def down(self, workspace: Workspace) -> None:
        """Kill all processes. Shutdown is not compared."""
        deadline = time.monotonic() + 60
        while left := self.daemons(workspace) | workspace.marked() | workspace.children():
            for pid in sorted(left):
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            if time.monotonic() > deadline:
                raise RuntimeError(f"cannot end {sorted(left)[:5]}")
            time.sleep(0.05)

    def background(self, workspace: Workspace, *command: str | Path) -> None:
        """Start a daemon that stays in the foreground, as an init system would."""
        with (workspace.folder / "log").open("ab") as log:
            subprocess.Popen(
                command,
                cwd=workspace.folder,
                env=self.environment(workspace),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )


def call(*command: str | Path, cwd: Path | None = None, env: dict[str, str] | None = None) -> str:
    """Run a command. If it fails, raise an error with its last line of output."""
    done = subprocess.run(
        command,
        cwd=cwd,
        env=env,
        capture_output=True,
        text=True,
        timeout=INSTALL_S_MAX,
        check=False,
        stdin=subprocess.DEVNULL,
    )
    if done.returncode:
        lines = (done.stderr.strip() or done.stdout.strip() or "it said nothing").splitlines()
        raise RuntimeError(f"{Path(command[0]).name}: {lines[-1]}")
    return done.stdout.strip()


class Headworks(Peer):
    """This project, as installed in the running Python."""

    name = "headworks"
    hw = Path(sys.executable).with_name("hw")
    more: ClassVar[str] = ""  # for its configuration: `, key: value`

    def install(self) -> str:
        return call(self.hw, "--version").split()[-1]

    def environment(self, workspace: Workspace) -> dict[str, str]:
        return workspace.environment(HEADWORKS_HOME=str(workspace.folder / "home"))

    def write(self, workspace: Workspace) -> None:
        command = f"command: [{workspace.child}], ready: spawned, instances: {workspace.count}{self.more}"
        (workspace.folder / "platform.yaml").write_text(f"platform: bench\nservices:\n  child: {{{command}}}\n")

    def up(self, workspace: Workspace) -> None:
        self.background(workspace, self.hw, "up", workspace.folder, "-d")

    def listing(self, workspace: Workspace) -> list[str]:
        return [str(self.hw), "ps"]

    def first_daemon(self, workspace: Workspace) -> int:
        return int((workspace.folder / "home/runtime/boot/pid").read_text().split()[0])

    def daemons(self, workspace: Workspace) -> set[int]:
        runtime = workspace.folder / "home/runtime"
        collectors = machine.having("cmdline", f"{runtime}/boot/output\0")  # the collector of output, and its standby
        for name in ("boot", "system"):
            with suppress(OSError, ValueError, IndexError):
                pid = int((runtime / name / "pid").read_text().split()[0])
                if Path(f"/proc/{pid}").exists():
                    collectors.add(pid)
        return collectors


class Loop(Peer):
    """The baseline without a supervisor: a loop that starts the children and replaces those that exit."""

    name = "loop"
    code = """import os, sys
def start(): os.posix_spawn(sys.argv[1], ["child"], os.environ)
for _ in range(int(sys.argv[2])): start()
while os.wait(): start()"""

    def write(self, workspace: Workspace) -> None:
        """It has no configuration."""

    def up(self, workspace: Workspace) -> None:
        self.background(workspace, sys.executable, "-c", self.code, workspace.child, str(workspace.count))


class FromPyPI(Peer):
    """Installed with pip into an environment of its own."""

    packages: ClassVar[tuple[str, ...]]

    def install(self) -> str:
        if not (self.tools / "bin" / "pip").exists():
            call(sys.executable, "-m", "venv", self.tools)
        call(self.tools / "bin" / "pip", "install", "--quiet", *self.packages)
        listed = json.loads(call(self.tools / "bin" / "pip", "list", "--format=json"))
        return next(str(package["version"]) for package in listed if package["name"] == self.packages[0])


class Supervisord(FromPyPI):
    """supervisord: one process, one poll loop, the de facto standard."""

    name = "supervisord"
    packages = ("supervisor", "setuptools<81")

    def write(self, workspace: Workspace) -> None:
        (workspace.folder / "supervisord.conf").write_text(f"""
[supervisord]
nodaemon = true
logfile = {workspace.folder}/supervisord.log
pidfile = {workspace.folder}/pid
childlogdir = {workspace.folder}
minfds = {workspace.count * 6 + 1024}
[unix_http_server]
file = {workspace.folder}/sock
[rpcinterface:supervisor]
supervisor.rpcinterface_factory = supervisor.rpcinterface:make_main_rpcinterface
[supervisorctl]
serverurl = unix://{workspace.folder}/sock
[program:child]
command = {workspace.child}
numprocs = {workspace.count}
process_name = %(program_name)s_%(process_num)s
autorestart = true
""")

    def up(self, workspace: Workspace) -> None:
        self.background(workspace, self.tools / "bin" / "supervisord", "-c", workspace.folder / "supervisord.conf")

    def listing(self, workspace: Workspace) -> list[str]:
        return [str(self.tools / "bin" / "supervisorctl"), "-c", str(workspace.folder / "supervisord.conf"), "status"]


class Circus(FromPyPI):
    """circus: watchers on ZeroMQ."""

    name = "circus"
    packages = ("circus", "setuptools<81")

    def write(self, workspace: Workspace) -> None:
        (workspace.folder / "circus.ini").write_text(f"""
[circus]
endpoint = ipc://{workspace.folder}/endpoint
pubsub_endpoint = ipc://{workspace.folder}/pubsub
[watcher:child]
cmd = {workspace.child}
numprocesses = {workspace.count}
copy_env = True
stdout_stream.class = FileStream
stdout_stream.filename = {workspace.folder}/output
""")

    def up(self, workspace: Workspace) -> None:
        self.background(workspace, self.tools / "bin" / "circusd", workspace.folder / "circus.ini")

    def listing(self, workspace: Workspace) -> list[str]:
        return [
            str(self.tools / "bin" / "circusctl"),
            "--endpoint",
            f"ipc://{workspace.folder}/endpoint",
            "list",
            "child",
        ]


class Pm2(Peer):
    """PM2: the process manager of the Node world."""

    name = "PM2"

    def install(self) -> str:
        if not shutil.which("npm"):
            raise RuntimeError("npm is not installed")
        self.tools.mkdir(parents=True, exist_ok=True)
        call("npm", "install", "--silent", "--no-audit", "--no-fund", "--prefix", self.tools, "pm2")
        return str(json.loads((self.tools / "node_modules/pm2/package.json").read_text())["version"])

    def environment(self, workspace: Workspace) -> dict[str, str]:
        return workspace.environment(PM2_HOME=str(workspace.folder / "pm2"))

    def write(self, workspace: Workspace) -> None:
        app = {"name": "child", "script": str(workspace.child), "interpreter": "none", "instances": workspace.count}
        (workspace.folder / "apps.json").write_text(json.dumps({"apps": [{**app, "exec_mode": "fork"}]}))

    def up(self, workspace: Workspace) -> None:
        self.background(workspace, self.tools / "node_modules/.bin/pm2", "start", workspace.folder / "apps.json")

    def listing(self, workspace: Workspace) -> list[str]:
        return [str(self.tools / "node_modules/.bin/pm2"), "list"]

    def first_daemon(self, workspace: Workspace) -> int:
        return int((workspace.folder / "pm2/pm2.pid").read_text())


class FromDebian(Peer):
    """Unpacked from Debian packages, not installed into the system. One folder for each service."""

    packages: ClassVar[tuple[str, ...]]
    keeps_output = False

    def install(self) -> str:
        if not shutil.which("apt-get"):
            raise RuntimeError("this is not Debian: there is no apt-get")
        self.tools.mkdir(parents=True, exist_ok=True)
        if not (self.tools / "usr").exists():
            call("apt-get", "download", *self.packages, cwd=self.tools)
            for package in self.tools.glob("*.deb"):
                call("dpkg", "-x", package, self.tools)
        return next(path.name.split("_")[1] for path in self.tools.glob(f"{self.packages[0]}_*.deb"))

    def environment(self, workspace: Workspace) -> dict[str, str]:
        libraries = ":".join(str(path) for path in self.tools.glob("usr/lib/*-linux-gnu"))
        path = f"{self.tools}/usr/bin:{os.environ['PATH']}"
        return {**workspace.environment(), "PATH": path, "LD_LIBRARY_PATH": libraries}

    def write(self, workspace: Workspace) -> None:
        for number in range(workspace.count):
            service = workspace.folder / "services" / f"child{number}"
            service.mkdir(parents=True)
            (service / "run").symlink_to(workspace.child)


class Runit(FromDebian):
    """runit: one small C program for each service."""

    name = "runit"
    packages = ("runit",)

    def up(self, workspace: Workspace) -> None:
        self.background(workspace, self.tools / "usr/bin/runsvdir", "-P", workspace.folder / "services")

    def listing(self, workspace: Workspace) -> list[str]:
        return ["/bin/sh", "-c", f"sv status {workspace.folder}/services/*"]


class S6(FromDebian):
    """s6: the same idea, with readiness and without polling."""

    name = "s6"
    packages = ("s6", "libs6-2.11", "libskarnet2.13", "libexecline2.9", "execline")

    def up(self, workspace: Workspace) -> None:
        # Its path /usr/bin/s6-supervise is compiled in, so it gets a view of the file system in which that is true.
        view = f"mount -t overlay overlay -o lowerdir={self.tools}/usr/bin:/usr/bin /usr/bin"
        rights = ["--mount"] if os.geteuid() == 0 else ["--mount", "--map-root-user"]
        scan = f"exec s6-svscan -c {workspace.count * 2 + 10} {workspace.folder}/services"
        self.background(workspace, "unshare", *rights, "sh", "-c", f"{view} && {scan}")

    def listing(self, workspace: Workspace) -> list[str]:
        return ["/bin/sh", "-c", f"for one in {workspace.folder}/services/*; do s6-svstat $one; done"]


PEERS: tuple[type[Peer], ...] = (Supervisord, Circus, Pm2, Runit, S6)
