"""A project and a home under Wine, whose paths have a drive letter, spaces and non-ASCII characters."""

import json
import shutil
import subprocess
import tempfile
import textwrap
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from support.wine import HW, PYTHON, Wine

LOG_CHARACTERS_SHOWN = 4000


class WindowsSite:
    """Runs commands in `project`. Attributes are Linux paths; as arguments, they are translated."""

    def __init__(self, wine: Wine, directory: Path) -> None:
        self.wine = wine
        self.project = directory / "my project"
        self.home = directory / "my home"
        self.project.mkdir()
        self.variables = {"HEADWORKS_HOME": wine.windows_path(self.home)}

    def write(self, name: str, text: str) -> Path:
        """Write a dedented project file with Windows line endings."""
        path = self.project / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(textwrap.dedent(text).lstrip("\n"), encoding="utf-8", newline="\r\n")
        return path

    def run(self, *command: str | Path, stdin: str = "", check: bool = True) -> subprocess.CompletedProcess[str]:
        return self.wine.run(*command, cwd=self.project, env=self.variables, stdin=stdin, check=check)

    def hw(self, *arguments: str | Path, stdin: str = "", check: bool = True) -> subprocess.CompletedProcess[str]:
        return self.run(HW, *arguments, stdin=stdin, check=check)

    def json(self, *arguments: str | Path) -> Any:
        return json.loads(self.hw(*arguments, "--json").stdout)

    def python(self, code: str, *arguments: str | Path) -> str:
        """Run Python code, and return its output."""
        return self.run(PYTHON, "-X", "utf8", "-c", textwrap.dedent(code), *arguments).stdout

    def kill(self, pid: int) -> None:
        """Terminate the process with this Windows PID."""
        self.python(f"import os; os.kill({pid}, 9)")


@contextmanager
def windows_site(wine: Wine) -> Iterator[WindowsSite]:
    """A new site. Afterwards, its platform is stopped, and its logs are printed for the report of a failed test."""
    directory = Path(tempfile.mkdtemp(prefix="Werk Süd 水 ", dir=wine.drive))
    site = WindowsSite(wine, directory)
    try:
        yield site
    finally:
        for log in site.home.glob("runtime/*/log"):
            print(f"--- {log}\n{log.read_text(errors='replace')[-LOG_CHARACTERS_SHOWN:]}")
        if site.home.exists():
            site.hw("down", check=False)
        shutil.rmtree(directory, ignore_errors=True)
