"""Drives the emulated machine of tests/vm. Starting Python there takes seconds, so poll with `VmPlatform.get`."""

import compileall
import hashlib
import json
import os
import shlex
import subprocess
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal

from headworks.home import Layout
from headworks.host.cgroups.delegation import holder_name
from support.waiting import wait_for

Mode = Literal["service", "user", "root", "login"]

ROOT = Path(__file__).parents[2]
SCRIPT = ROOT / "tests/vm/machine"
TREE = f"/srv/{hashlib.sha256(bytes(ROOT)).hexdigest()[:8]}"  # this checkout's copy in the guest
HW = f"{TREE}/env/bin/hw"
TIMEOUT_S = 900

CREATE_ENVIRONMENT = f"""
cd {TREE}
[ ! -x {HW} ] || exit 0
packages=$(cd /opt/venv && echo lib/python3.*/site-packages)
mkdir -p env/bin env/$packages
cp -P /opt/venv/bin/python* env/bin
cp /opt/venv/pyvenv.cfg env
printf '%s\\n' {TREE}/src /opt/venv/$packages > env/$packages/headworks.pth
printf '%s\\n' '#!{TREE}/env/bin/python' 'from headworks.cli.entry_point import run' 'raise SystemExit(run())' > {HW}
chmod +x {HW}
"""


def eventually[T](condition: Callable[[], T], what: str) -> T:
    """Like `wait_for`, with a deadline that suits emulation."""
    return wait_for(condition, what, timeout_s=TIMEOUT_S / 2)


@dataclass
class Vm:
    """A running machine, which other test sessions may share."""

    directory: Path
    arch: Literal["amd64", "arm64"] = "amd64"
    cleanups: ExitStack = field(default_factory=ExitStack)  # closed at the end of the session
    after_reboot: list[Callable[[], object]] = field(default_factory=list)  # called by test_reboot.py

    @property
    def _environment(self) -> dict[str, str]:
        return {**os.environ, "TEST_VM": str(self.directory), "TEST_VM_ARCH": self.arch}

    def control(self, command: Literal["build", "up", "cut", "down"]) -> None:
        subprocess.run([SCRIPT, command], env=self._environment, check=True)

    def attempt(self, script: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Run a shell script as root, stopping at its first error."""
        command = [str(SCRIPT), "run", f"set -e\n{script}"]
        return subprocess.run(
            command, env=self._environment, input=stdin, capture_output=True, text=True, timeout=TIMEOUT_S, check=False
        )

    def run(self, script: str, stdin: str = "") -> str:
        """Run a script that must succeed, and return its stdout."""
        result = self.attempt(script, stdin)
        assert result.returncode == 0, f"{script}\nexit status {result.returncode}\n{result.stdout}{result.stderr}"
        return result.stdout

    def write(self, path: str, text: str) -> None:
        self.run(f"install -D -m 644 /dev/stdin {shlex.quote(path)}", text)

    def copy(self, *sources: Path, to: str) -> None:
        """Copy files and directories into a guest directory, skipping unchanged files."""
        command = ["rsync", "-rltpW", "--chmod=a+rX", "--delete", "--mkpath", "-e", str(SCRIPT), *map(str, sources)]
        subprocess.run([*command, f"run:{to}/"], env=self._environment, check=True)  # the "host" is the subcommand

    def install_checkout(self) -> None:
        compileall.compile_dir(ROOT / "src", quiet=1)
        self.copy(*(ROOT / name for name in ("src", "examples", "schemas", "boot.sh")), to=TREE)
        self.run(CREATE_ENVIRONMENT)

    def platform(self, name: str, mode: Mode = "service") -> VmPlatform:
        """Create a user and start an empty platform, both called `name`. They last until the end of the session.

        `service` is a system service as installed by boot.sh, and `user` a service of the user's own systemd. `root`
        and `login` have no service, and start with the first `up`.
        """
        platform = VmPlatform(self, name, mode)
        platform.remove()  # left by an interrupted session
        self.cleanups.callback(platform.remove)
        platform.create()
        return platform


@dataclass
class VmPlatform:
    """A platform in the guest."""

    vm: Vm
    name: str
    mode: Mode

    @property
    def directory(self) -> str:
        return f"/home/{self.name}/config"

    @property
    def home(self) -> str:
        return f"/home/{self.name}/{self.name}"

    @property
    def service(self) -> str:
        return f"headworks-{self.name}.service"

    def as_user(self, command: str) -> str:
        identity = f"--reuid={self.name} --regid={self.name} --init-groups --reset-env"
        return f"setpriv {identity} env -C / XDG_RUNTIME_DIR=/run/user/$(id -u {self.name}) {command}"

    def command(self, arguments: str) -> str:
        """Return the shell command for `hw ARGUMENTS`. In `service` mode it runs as root, like `sudo hw`."""
        command = f"env -C / {HW} --home {self.home} {arguments}"
        return self.as_user(command) if self.mode in ("user", "login") else command

    def hw(self, arguments: str) -> str:
        return self.vm.run(self.command(arguments))

    def configure(self, body: str) -> None:
        self.vm.write(f"{self.directory}/platform.yaml", f"version: 2\nplatform: {self.name}\n{body}")

    def up(self, body: str) -> None:
        """Apply a platform.yaml, given without `version` and `platform`. Does not wait for its units."""
        self.configure(body)
        self.hw(f"up {self.directory} -d")

    def text(self, route: str) -> str:
        return self.vm.run(
            f"curl -sSf --unix-socket {self.home}/{Layout.SYSTEM_SOCKET} {shlex.quote(f'http://localhost{route}')}"
        )

    def get(self, route: str) -> Any:
        return json.loads(self.text(route))

    def unit(self, name: str) -> Any:
        return self.get(f"/v1/units?name={name}")["units"][0]

    def until(self, name: str, state: str) -> Any:
        return eventually(lambda: (unit := self.unit(name))["found"] == state and unit, f"{name} to be {state}")

    def create(self) -> None:
        owner = "root" if self.mode == "root" else self.name
        self.vm.run(f"""
            useradd {"--system" if self.mode == "service" else ""} --user-group --create-home {self.name}
            install -d -m 700 -o {owner} -g {owner} {self.home} {self.directory}
        """)
        if self.mode == "user":
            self.vm.run(f"loginctl enable-linger {self.name}; systemctl start user@$(id -u {self.name})")
        if self.mode in ("service", "user"):
            self.hw("install-service")
            self.vm.run(self.systemctl(f"start {self.service}"))
            eventually(lambda: self.get("/v1/units"), "the API")

    def systemctl(self, arguments: str) -> str:
        return self.as_user(f"systemctl --user {arguments}") if self.mode == "user" else f"systemctl {arguments}"

    def remove(self) -> None:
        units = f"{self.service} {holder_name(self.home)}"
        stop = {
            "service": f"systemctl stop {units} || :; cd /etc/systemd/system; rm -f {units} *.wants/{self.service}",
            "user": f"loginctl disable-linger {self.name}; systemctl stop user@$(id -u {self.name})",
        }.get(self.mode, f"{self.command('down')} || :")
        self.vm.run(f"""
            id {self.name} || exit 0
            {stop}
            userdel --force {self.name}
            rm -rf --one-file-system /home/{self.name}
        """)
