"""The clocks of a test machine (`power_cuts.py`), which a test can step and advance. The real clock is never set.

    with machine(fake_clock=True) as box:
        box.clock.step(2 * YEAR)                 the wall clock alone jumps, as with `date -s`
        box.clock.advance(8 * DAY)               time passes on all clocks, with the power on or off
        box.cut()
        box.clock.set(0)                         the next boot is in 1970
        box.power_on()

`fake_clock.c` is preloaded into every program on the machine, including units, through a read-only overlay of /etc in
its mount namespace. It fakes the clocks, file times, timeouts, the kernel's notice of a step, and `adjtimex`.

Running programs experience `advance` like a paused virtual machine: all their timeouts expire at once. Statically
linked programs, /proc/uptime and the start times in /proc are not affected, and the test itself sees real file times.
"""

import mmap
import os
import shutil
import struct
import subprocess
import time
from pathlib import Path

import pytest

MINUTE, HOUR, DAY, YEAR = 60, 3600, 86_400, 365 * 86_400
CLOCK_REALTIME_COARSE = 5  # the source of file times
PERIODS_MAX = 4096
HEADER, PERIOD = struct.Struct("2q"), struct.Struct("3q")  # `struct state` and `struct period` in fake_clock.c
MOUNTED_IN_CONTAINERS = ("hosts", "hostname", "resolv.conf")  # an overlay does not show mounts below /etc


class FakeClock:
    """Starts at the real time, unsynchronized. `etc` is the directory to lay over the machine's /etc."""

    def __init__(self, directory: Path) -> None:
        if shutil.which("gcc") is None:
            pytest.skip("a fake clock needs gcc")
        self.etc, self._path, library = directory / "etc", directory / "state", directory / "fake_clock.so"
        self.etc.mkdir(parents=True)
        source = Path(__file__).with_suffix(".c")
        subprocess.run(["gcc", "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
        (self.etc / "ld.so.preload").write_text(f"{library}\n")
        (self.etc / "fake-clock").symlink_to(self._path)
        for name in MOUNTED_IN_CONTAINERS:
            if Path("/etc", name).exists():
                shutil.copy(Path("/etc", name), self.etc)
        self._path.write_bytes(bytes(HEADER.size + PERIODS_MAX * PERIOD.size))
        with self._path.open("r+b") as file:
            self._state = memoryview(mmap.mmap(file.fileno(), 0)).cast("q")
        self._wall_ns = self._monotonic_ns = 0
        self._publish()

    def now(self) -> float:
        """The machine's wall clock."""
        return time.time() + self._wall_ns / 1e9

    def step(self, seconds: float) -> None:
        """Move the wall clock forward or back, and notify the programs that watch it."""
        self._wall_ns += round(seconds * 1e9)
        self._publish()
        os.utime(self._path)

    def set(self, wall: float) -> None:
        """Step the wall clock to this Unix time."""
        self.step(wall - self.now())

    def advance(self, seconds: float) -> None:
        """Let time pass on the wall clock and the monotonic clocks together."""
        assert seconds >= 0
        self._wall_ns += round(seconds * 1e9)
        self._monotonic_ns += round(seconds * 1e9)
        self._publish()

    def synchronize(self, is_synchronized: bool = True) -> None:
        """Choose whether the kernel reports that NTP has synchronized the clock. A boot resets this."""
        self._state[1] = is_synchronized

    def boot(self) -> None:
        """The monotonic clocks forget the time that has passed, as they do in a reboot."""
        self._monotonic_ns = 0
        self.synchronize(False)
        self._publish()

    def _publish(self) -> None:
        count = self._state[0]
        called_ns = time.time_ns()
        while (start_ns := time.clock_gettime_ns(CLOCK_REALTIME_COARSE)) <= called_ns:
            time.sleep(0.001)  # a file written during the current tick belongs to the previous period
        PERIOD.pack_into(self._state, HEADER.size + count * PERIOD.size, start_ns, self._wall_ns, self._monotonic_ns)
        self._state[0] = count + 1
