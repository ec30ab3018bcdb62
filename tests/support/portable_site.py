"""A platform that runs as on macOS: in portable mode, and in a Python environment with `without_linux.py`."""

import json
import os
import shutil
import signal
import subprocess
import sysconfig
import textwrap
import venv
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from headworks.native import PORTABLE_VARIABLE
from support import without_linux
from support.ports import own_folder
from support.processes import end, with_environment
from support.time_limits import slowdown

COMMAND_S = 180.0


class PortableSite:
    """Has the interface of `WindowsSite`, so that one journey covers both."""

    def __init__(self, root: Path) -> None:
        self.project = root / "Werk Süd 水"
        self.project.mkdir()
        self.home = root / "my home"
        venv.create(root / "venv", symlinks=True)
        self.interpreter = root / "venv/bin/python"
        command = self.interpreter.with_name("hw")
        command.write_text(f"#!{self.interpreter}\nfrom headworks.cli.entry_point import run\nrun()\n")
        command.chmod(0o755)
        (self._packages,) = root.glob("venv/lib/*/site-packages")
        shutil.copy(without_linux.__file__, self._packages)
        (self._packages / "portable.pth").write_text(
            f"import site; site.addsitedir({sysconfig.get_path('purelib')!r})\nimport without_linux\n"
        )
        with (self._packages / "without_linux.py").open("a") as module:
            module.write("install()\n")  # once, although Python reads the .pth file twice
        self.variables = {
            "PATH": f"{self.interpreter.parent}:{os.defpath}",
            "HOME": str(root),
            "HEADWORKS_HOME": str(self.home),
            "HEADWORKS_AUTHORIZED_KEYS": str(root / "authorized_keys"),
            PORTABLE_VARIABLE: "1",
        }

    def write(self, name: str, text: str) -> Path:
        path = self.project / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(textwrap.dedent(text).lstrip("\n"))
        return path

    def run(self, *command: str | Path, stdin: str = "", check: bool = True) -> subprocess.CompletedProcess[str]:
        options = {"cwd": self.project, "env": self.variables, "timeout": COMMAND_S * slowdown()}
        result = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False, **options)
        assert not check or result.returncode == 0, f"{command}\n{result.stdout}\n{result.stderr}"
        return result

    def hw(self, *arguments: str | Path, stdin: str = "", check: bool = True) -> subprocess.CompletedProcess[str]:
        return self.run(self.interpreter.with_name("hw"), *arguments, stdin=stdin, check=check)

    def json(self, *arguments: str | Path) -> Any:
        return json.loads(self.hw(*arguments, "--json").stdout)

    def python(self, code: str, *arguments: str | Path) -> str:
        return self.run(self.interpreter, "-c", textwrap.dedent(code), *arguments).stdout

    def kill(self, pid: int) -> None:
        os.kill(pid, signal.SIGKILL)

    def linux_attempts(self) -> set[str]:
        """The places where Headworks tried to use a facility of Linux."""
        log = self._packages / "attempts"
        return set(log.read_text().splitlines()) if log.exists() else set()

    def restricted_pids(self) -> set[int]:
        """The processes from which those facilities were hidden."""
        return set(map(int, (self._packages / "processes").read_text().split()))


@contextmanager
def portable_site() -> Iterator[PortableSite]:
    """A new site. Afterwards, its platform is stopped, and its logs are printed for the report of a failed test."""
    root = own_folder("home")
    site = PortableSite(root)
    try:
        yield site
    finally:
        print(*sorted(site.linux_attempts()), sep="\n")
        for log in filter(Path.is_file, site.home.glob("runtime/*/log")):
            print(f"--- {log}\n{log.read_text(errors='replace')[-4000:]}")
        try:
            if site.home.exists():
                site.hw("down", "--force", check=False)
        finally:
            end(with_environment("HEADWORKS_HOME", str(site.home)))
            shutil.rmtree(root, ignore_errors=True)
