"""Runs `hw` as a user would, against a platform in its own home.

    with site() as here:
        here.write(SLEEPER)
        here.hw("up", "-d").good()
        assert "sleeper" in here.hw("ps").out

Everything that the test started is stopped when the block exits, even on failure.
"""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from headworks.client import Client
from headworks.client.boot import pid_of
from headworks.operations.doctor import CheckedPlatform
from headworks.operations.doctor.catalog import all_checks, examine
from support import conda, costs, warm_hw
from support.in_process import IS_ENABLED, system_thread
from support.ports import own_folder
from support.processes import alive, end, end_tree, with_environment
from support.time_limits import slowdown
from support.waiting import wait_for

HW = str(Path(sys.executable).with_name("hw"))
COMMAND_S = 180.0
SLEEPER = """
services:
  sleeper: {command: [sleep, "86400"], ready: spawned}
"""


class Done(NamedTuple):
    """The result of a command."""

    code: int
    out: str
    err: str

    def good(self) -> Done:
        """Assert that the command succeeded, and return self."""
        assert self.code == 0, f"exit {self.code}\n{self.out}\n{self.err}"
        return self

    @property
    def json(self) -> Any:
        """The parsed output of a `--json` command."""
        return json.loads(self.out)


class Site:
    """A directory with a platform.yaml, and the home of its platform."""

    def __init__(self, root: Path) -> None:
        self.root, self.home, self.folder = root, root / "home", root / "site"
        self.starts = os.environ.get("PROGRAM_STARTS") == "all"  # each call starts the real program, which is slow
        self.program: tuple[str, ...] = (HW,)  # what those calls start
        self.folder.mkdir()

    def environment(self, **more: str) -> dict[str, str]:
        """The environment of commands: the test's home, and none of the caller's settings."""
        kept = {name: os.environ[name] for name in ("PATH", "LANG") if name in os.environ}
        kept["HEADWORKS_PACKAGES"] = str(conda.CHANNEL)
        kept["HEADWORKS_AUTHORIZED_KEYS"] = str(self.root / "authorized_keys")
        return {**kept, "HOME": str(self.root), "HEADWORKS_HOME": str(self.home), **more}

    def write(self, text: str, name: str = "platform.yaml") -> Path:
        """Write the configuration; the first two lines are added."""
        path = self.folder / name
        path.write_text(f"version: 2\nplatform: test\n{text}")
        return path

    def hw(
        self,
        *words: str,
        env: Mapping[str, str] | None = None,
        folder: Path | None = None,
        before: tuple[str, ...] = (),
        timeout_s: float = COMMAND_S,
    ) -> Done:
        """Run `hw words…` and wait for it. `before` is a wrapper command, such as `prlimit …`."""
        variables, folder = self.environment(**(env or {})), folder or self.folder
        timeout_s *= slowdown()
        if words[:1] == ("up",):
            self.before_up()
        is_usual = not (before or self.starts) and not any(name.startswith(warm_hw.AT_START) for name in env or {})
        done = warm_hw.call(words, variables, folder, timeout_s) if is_usual else None
        done = done or subprocess.run(
            [*before, *self.program, *words],
            env=variables,
            cwd=folder,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=timeout_s,
            check=False,
        )
        return Done(done.returncode, done.stdout.decode("utf-8", "replace"), done.stderr.decode("utf-8", "replace"))

    def before_up(self) -> None:
        """Count `hw up` as a platform start unless it only applies a configuration."""
        if pid_of(self.home) is None:
            costs.count_platform_start()

    def close(self) -> None:
        """Release the site's resources other than its platform's processes."""

    def up(self, text: str = SLEEPER) -> None:
        """Start a platform with these units, and wait until they are ready."""
        self.write(text)
        self.hw("up", str(self.folder), "--wait").good()

    def units(self) -> dict[str, Any]:
        """The entries of `hw ps --json` by name: `web`, `web.2`. Bypasses the command, which is a hundred times slower,
        because tests poll this.
        """
        return {
            entry["name"] + (f".{entry['instance']}" if entry["instance"] is not None else ""): entry
            for entry in Client(self.home).units()["units"]
        }

    def until(self, name: str, found: str) -> dict[str, Any]:
        """Wait until an instance is in this state, and return its entry.

        Right after a start the platform may still report the previous run, so the pid must be alive.
        """

        def reached() -> dict[str, Any] | None:
            unit: dict[str, Any] = self.units()[name]
            return unit if unit["found"] == found and (unit["pid"] is None or alive(unit["pid"])) else None

        reached_unit = wait_for(reached, f"{name} to be {found}")
        assert reached_unit is not None
        return reached_unit

    def pid(self, process: str) -> int:
        """The pid of `boot` or `system`."""
        return int((self.home / "runtime" / process / "pid").read_text().split()[0])


class InProcessSite(Site):
    """A site whose `hw up` finds the system process running in a thread; see `in_process.py`."""

    def __init__(self, root: Path) -> None:
        super().__init__(root)
        self._system = ExitStack()

    def before_up(self) -> None:
        if pid_of(self.home) is None:
            self.close()
            self._system.enter_context(system_thread(self.home))

    def close(self) -> None:
        self._system.close()


@contextmanager
def site(*, in_process: bool = False) -> Iterator[Site]:
    """A temporary site for one platform, with a path short enough for sockets."""
    root = own_folder("home")
    here = InProcessSite(root) if in_process and IS_ENABLED else Site(root)
    try:
        yield here
    finally:
        boot = pid_of(here.home)
        try:
            here.close()
            if (here.home / "runtime/boot/pid").exists():
                done = here.hw("down", "--force", "--timeout", "120")
                assert done.code == 0, f"{done.err}\n{(here.home / 'runtime/boot/log').read_text()}"
        finally:
            if boot is not None:
                end_tree(boot)
            end(with_environment("HEADWORKS_HOME", str(here.home)))
            shutil.rmtree(root, ignore_errors=True)


def troubles(here: Site, check: str, **how: Any) -> list[str]:
    """The findings of a check of `hw doctor`, each with its fix.

    The check is called directly for speed, unless `env` or `before` requires the command.
    """
    if how:
        (report,) = here.hw("doctor", check, "--json", **how).json["checks"]
    else:
        (report,) = examine(CheckedPlatform(here.home), {check: all_checks()[check]})["checks"]
    assert report["name"] == check and all(trouble["fix"] for trouble in report["troubles"])
    return [trouble["text"] for trouble in report["troubles"]]
