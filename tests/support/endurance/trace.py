"""The record of an endurance run: build/endurance/SEED/trace.txt, and after a failure the logs of both nodes."""

import shutil
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from support.power_cuts import Machine

TRACES = Path(__file__).resolve().parents[3] / "build" / "endurance"
REPORTS = {"status": ("status",), "ps": ("ps",), "events": ("events", "-n", "2000"), "logs": ("logs", "-n", "3000")}


class Trace:
    """Call it with a line of text, from any thread."""

    def __init__(self, seed: int) -> None:
        self.directory, self._started_at = TRACES / str(seed), time.monotonic()
        shutil.rmtree(self.directory, ignore_errors=True)
        self.directory.mkdir(parents=True)

    @property
    def elapsed_s(self) -> float:
        return time.monotonic() - self._started_at

    def __call__(self, line: str) -> None:
        with (self.directory / "trace.txt").open("a") as file:
            file.write(f"{self.elapsed_s:6.1f} {line}\n")

    def keep_logs(self, machines: Mapping[str, Machine]) -> None:
        for node, box in machines.items():
            for log in box.home.glob("runtime/*/log"):
                shutil.copy(log, self.directory / f"{node}-{log.parent.name}.log")
            for name, words in REPORTS.items():
                with suppress(Exception):  # the machine may be off or hung, and the original failure matters more
                    done = box.hw(*words, timeout_s=20)
                    (self.directory / f"{node}-{name}.txt").write_text(done.out + done.err)
