"""A machine that loses its unsynced data in a power cut.

    with machine() as box:                       a `Site` whose home is on the machine's disk
        box.up()
        box.sync()                               the setup is not under test
        box.hw("deploy", "shop").good()
        box.run("git", "push", "plant", "main", folder=clone).good()
        box.power_cycle()
        box.hw("up", "--wait").good()

The machine has its own mounts, PIDs and boot ID, and an ext4 file system on a loop device. It shares the test's
network, so requests to a `free_port()` need nothing special. Only `box.disk` loses data; `box.folder` is outside it.
While the power is on, the test can use paths below `box.disk` directly, except with `Path.resolve`. Programs that write
there must be started with `hw` or `run`, so that they die with the machine.

A cut drops the page cache; it does not tear or reorder writes. A sync() by any program of the host can make a test pass
by luck, but never fail. `power_cuts_init.py` is the machine's PID 1.

With `machine(fake_clock=True)`, the machine also has its own clocks: `box.clock`, described in `fake_clock.py`.
"""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import psutil
import pytest

from support import power_cuts_init
from support.cli import HW, Done, Site
from support.fake_clock import FakeClock
from support.platform import print_logs
from support.ports import own_folder
from support.waiting import TIMEOUT_S, wait_for

UNSHARE = ("unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
DISK = "mnt/disk"
COMMAND_S = 400.0  # `hw up` may install servers on the loop device while other tests do the same


class Machine(Site):
    """A site whose commands run on the machine. PIDs that they report are meaningless outside it."""

    def __init__(self, root: Path) -> None:
        super().__init__(root)
        self._clock: FakeClock | None = None
        self.image, self.disk = root / "disk.img", root / DISK
        self.home = self.disk / "home"
        self.disk.parent.mkdir()
        self._unshare: subprocess.Popen[str] | None = None
        self._init_pid = 0

    @property
    def clock(self) -> FakeClock:
        assert self._clock is not None, "use machine(fake_clock=True)"
        return self._clock

    @property
    def is_on(self) -> bool:
        return self._unshare is not None

    def install_clock(self) -> None:
        """Give the machine its own clocks, from the next boot."""
        self._clock = FakeClock(self.root / "clock")

    def power_on(self) -> None:
        """Mount the disk under a new boot ID. Nothing starts by itself."""
        assert self._unshare is None, "the power is already on"
        wait_for(lambda: not subprocess.check_output(["losetup", "-j", self.image]), "the loop device to be released")
        command = [*UNSHARE, sys.executable, "-IS", power_cuts_init.__file__, str(self.image), str(self.disk)]
        if self._clock is not None:
            self._clock.boot()
            command.append(str(self._clock.etc))
        self._unshare = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        assert self._unshare.stdout is not None
        assert self._unshare.stdout.readline() == "ready\n", "the machine did not start; see stderr"
        self._init_pid = psutil.Process(self._unshare.pid).children()[0].pid
        self.disk.symlink_to(f"/proc/{self._init_pid}/root{self.disk}")  # on the machine, the mount hides this link

    def cut(self, *, journal: bool = False) -> None:
        """Cut the power. With `journal`, metadata reaches the disk first, so unsynced files are empty instead of
        missing; by default Linux is in that state 5 to 30 s after a write.
        """
        assert self._unshare is not None, "the power is already off"
        unshare, self._unshare = self._unshare, None
        self.disk.unlink(missing_ok=True)
        unshare.communicate("journal\n" if journal else "cut\n", TIMEOUT_S)
        assert unshare.returncode == 0, "the power cut failed; see stderr"

    def power_cycle(self, *, journal: bool = False) -> None:
        """Cut the power and restore it."""
        self.cut(journal=journal)
        self.power_on()

    def close(self) -> None:
        """End all processes of the machine."""
        if self._unshare is not None:
            self.cut()

    def sync(self) -> None:
        """Flush everything written to the disk so far."""
        self.run("sync", "--file-system", self.disk).good()

    @property
    def entry(self) -> tuple[str, ...]:
        """The prefix of a command that runs on the machine, until the next cut."""
        assert self._unshare is not None, "the power is off"
        return "nsenter", f"--target={self._init_pid}", "--mount", "--pid"

    def run(
        self,
        *command: str | Path,
        env: Mapping[str, str] | None = None,
        folder: Path | None = None,
        timeout_s: float = COMMAND_S,
    ) -> Done:
        """Run a program on the machine and wait for it."""
        result = subprocess.run(
            [*self.entry, "env", f"--chdir={folder or self.folder}", *command],
            env=self.environment(**(env or {})),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            errors="replace",
            timeout=timeout_s,
            check=False,
        )
        return Done(result.returncode, result.stdout, result.stderr)

    def hw(self, *words: str, before: tuple[str, ...] = (), **options: Any) -> Done:
        """Run `hw` on the machine, with the options of `run`."""
        return self.run(*before, HW, *words, **options)

    def until(self, name: str, found: str) -> dict[str, Any]:
        """Wait until an instance is in this state, and return its entry."""

        def reached() -> dict[str, Any]:
            unit: dict[str, Any] = self.units()[name]
            exists = unit["pid"] is None or Path(f"/proc/{self._init_pid}/root", "proc", str(unit["pid"])).exists()
            return unit if unit["found"] == found and exists else {}

        return wait_for(reached, f"{name} to be {found}")


@contextmanager
def machine(size_mb: int = 4000, *, fake_clock: bool = False) -> Iterator[Machine]:
    """A running machine with an empty disk. Skips the test where namespaces or loop devices are unavailable."""
    root = own_folder(f"{DISK}/home")
    root.chmod(0o755)  # for units and builds of other users
    box = Machine(root)
    try:
        _format(box, size_mb)
        if fake_clock:
            box.install_clock()
        box.power_on()
        yield box
    except Exception:
        print_logs(box.home)
        raise
    finally:
        try:
            box.close()
        finally:
            shutil.rmtree(root, ignore_errors=True)


def _format(box: Machine, size_mb: int) -> None:
    if os.getuid() != 0:
        pytest.skip("power cuts need root")
    with box.image.open("xb") as image:
        image.truncate(size_mb << 20)
    subprocess.run(["mkfs.ext4", "-qF", "-b4096", "-Elazy_itable_init=0,lazy_journal_init=0", box.image], check=True)
    probe = [*UNSHARE, "mount", "-o", "loop,ro", str(box.image), str(box.disk.parent)]
    if subprocess.run(probe, capture_output=True, check=False).returncode:
        pytest.skip("power cuts need namespaces and a loop device")
