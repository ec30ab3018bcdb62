"""A wall clock for some processes that a test moves forward, with libfaketime. Their other clocks stay as they are."""

import os
import time
from pathlib import Path

from support.debian_programs import unpacked

LIBRARY = "libfaketimeMT.so.1"
SITE = """
import os, select, time
if "LD_PRELOAD" in os.environ:  # libfaketime 0.9.10 refuses the call with which Python sleeps
    time.sleep = lambda seconds: select.select([], [], [], seconds) and None
else:
    def now(real=time.time):
        with open(os.environ["FAKETIME_TIMESTAMP_FILE"]) as file:
            return real() + int(file.read())
    time.time = now
"""


class FakeClock:
    """Processes with this `environment` follow the clock within a second. `python_environment` affects only
    `time.time`: libfaketime does not intercept librdkafka's timeouts, which would grow by the clock's offset.
    """

    def __init__(self, folder: Path) -> None:
        folder.mkdir()
        (folder / "sitecustomize.py").write_text(SITE)
        self._file, self._ahead_s = folder / "time", 0
        self.advance(0)
        self.environment = {
            "LD_PRELOAD": str(next(unpacked("libfaketime").rglob(LIBRARY))),
            "FAKETIME_TIMESTAMP_FILE": str(self._file),
            "FAKETIME_CACHE_DURATION": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "FAKETIME_FORCE_MONOTONIC_FIX": "0",
            "NO_FAKE_STAT": "1",
            "PYTHONPATH": os.pathsep.join(filter(None, (str(folder), os.environ.get("PYTHONPATH")))),
        }
        self.python_environment = {name: text for name, text in self.environment.items() if name != "LD_PRELOAD"}

    def advance(self, seconds: int) -> None:
        """Jump forward."""
        self._ahead_s += seconds
        self._file.with_suffix(".new").write_text(f"+{self._ahead_s}\n")
        self._file.with_suffix(".new").replace(self._file)

    def now(self) -> float:
        """The fake time."""
        return time.time() + self._ahead_s
