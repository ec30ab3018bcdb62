"""A system process with a wall clock of its own: `python shifted_clock.py HOME`. The machine's clock is not touched.

At SIGUSR1 its wall clock becomes that of the machine plus the seconds in the file `HOME/clock-shift`. The kernel would
report such a step by cancelling the timers that asked for it. Here the same timers, and only those, expire at once.
"""

import ctypes
import os
import re
import runpy
import signal
import struct
import sys
import time
from contextlib import suppress
from pathlib import Path

SHIFT_FILE = "clock-shift"
TIMER_ABSTIME = 1
# In /proc/self/fdinfo: a timer on CLOCK_REALTIME with TFD_TIMER_ABSTIME and TFD_TIMER_CANCEL_ON_SET.
WATCHES_THE_CLOCK = re.compile(r"^clockid: 0$.*^settime flags: 03$", re.MULTILINE | re.DOTALL)


def main(home: Path) -> None:
    machine_ns, shift_ns = time.time_ns, 0

    def step(*_: object) -> None:
        nonlocal shift_ns
        shift_ns = int(float((home / SHIFT_FILE).read_text()) * 1e9)
        for fd in os.listdir("/proc/self/fdinfo"):
            with suppress(OSError):  # it was closed meanwhile
                if WATCHES_THE_CLOCK.search(Path("/proc/self/fdinfo", fd).read_text()):
                    ctypes.CDLL(None).timerfd_settime(int(fd), TIMER_ABSTIME, struct.pack("4q", 0, 0, 1, 0), None)

    time.time_ns = lambda: machine_ns() + shift_ns
    time.time = lambda: time.time_ns() / 1e9
    signal.signal(signal.SIGUSR1, step)
    runpy.run_module("headworks.system", run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
