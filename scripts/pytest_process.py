"""Runs one pytest process for stages.py: shows its output, reads its report, and kills leftover processes.

Output goes to a file that is copied to the terminal, because a leftover process could hold a pipe open and block this
script. The counts come from pytest's XML report.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
import xml.etree.ElementTree as ET
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Self

OUT = Path("build/tests")  # in the project
END_GRACE_S = 30
FAILURE_LINES, LINE_LENGTH = 8, 300  # of each failure in the final summary
NO_TESTS = 5  # exit code of pytest when it found none to run


@dataclass(slots=True)
class Result:
    """The outcome of a stage. `failures` summarise failed tests; `problems` are other reasons to fail."""

    passed: int = 0
    failures: list[str] = field(default_factory=list)
    skipped: list[str] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)

    @property
    def failed(self) -> int:
        """The number of failed tests."""
        return len(self.failures)

    def add(self, part: Result) -> None:
        """Add the result of one pytest process."""
        self.passed += part.passed
        self.failures += part.failures
        self.skipped += part.skipped
        self.problems += part.problems

    def __str__(self) -> str:
        return f"{self.passed} passed, {self.failed} failed, {len(self.skipped)} skipped"


class PytestProcess:
    """Starts on creation, and writes `name`.log and `name`.xml. `sizes` are added to its environment."""

    def __init__(self, root: Path, name: str, arguments: Sequence[str], sizes: Mapping[str, str]) -> None:
        self._log = OUT / f"{name}.log"
        self._root, self._report = root, root / OUT / f"{name}.xml"
        self._mark = f"{name}-{os.getpid()}-{time.time_ns()}"
        self._report.parent.mkdir(parents=True, exist_ok=True)
        self._report.unlink(missing_ok=True)
        command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "--durations=5", "--durations-min=5"]
        with (root / self._log).open("wb") as output:
            self._process = subprocess.Popen(
                [*command, f"--junitxml={self._report}", *arguments],
                cwd=root,
                env={**environment(self._mark), **sizes},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Interrupt pytest before killing it, so that tests stop their platforms, which lack the marker variable."""
        if self._process.poll() is None:
            os.killpg(self._process.pid, signal.SIGINT)
        with suppress(subprocess.TimeoutExpired, KeyboardInterrupt):  # a second Ctrl-C shortens the wait
            self._process.wait(END_GRACE_S)
        if self._process.poll() is None:
            os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()
        if left := end_left_behind(self._mark):
            print(f"killed processes leaked by tests: {', '.join(left)}")

    def wait(self, deadline: float) -> Result:
        """Show the output until the process exits or the monotonic deadline passes."""
        in_time = self._follow(deadline)
        result, code = read(self._report), self._process.returncode
        if not in_time:
            result.problems.append("exceeded its time limit")
        elif code not in (0, 1, NO_TESTS):
            result.problems.append(f"pytest exited with status {code}")
        elif code == 1 and not result.failed:
            result.problems.append("pytest failed outside of a test")
        print(f"log: {self._log}", flush=True)
        return result

    def _follow(self, deadline: float) -> bool:
        """Copy the output to the terminal until the process exits. Return False if it was stopped at the deadline."""
        in_time = True
        with (self._root / self._log).open("rb") as copy:
            while True:
                ended = self._process.poll() is not None
                sys.stdout.buffer.write(copy.read())
                sys.stdout.flush()
                if ended:
                    return in_time
                if time.monotonic() > deadline:
                    # After an interrupt, pytest still prints the current test and writes its report.
                    os.killpg(self._process.pid, signal.SIGINT if in_time else signal.SIGKILL)
                    in_time, deadline = False, time.monotonic() + END_GRACE_S
                time.sleep(0.1)


def environment(mark: str) -> dict[str, str]:
    """The caller's environment, with a marker variable that identifies leftover processes.

    Compiled modules are kept, also when the caller does not want that: else each command would compile all it loads.
    """
    kept = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    return {**kept, "TEST_STAGE_MARK": mark, "PYTHONUNBUFFERED": "1"}


def read(report: Path) -> Result:
    """The counts of pytest's report; none when there is no readable report."""
    result = Result()
    try:
        cases = list(ET.parse(report).iter("testcase"))
    except (OSError, ET.ParseError):
        result.problems.append("pytest wrote no report")
        return result
    for case in cases:
        outcomes = {child.tag for child in case}
        if outcomes & {"failure", "error"}:
            result.failures.append(_failure(case))
        elif "skipped" in outcomes:
            result.skipped.append(f"{case.get('classname')}.{case.get('name')}")
        else:
            result.passed += 1
    return result


def _failure(case: ET.Element) -> str:
    """The name of a failed test, pytest's message, and where it was raised."""
    found = next(child for child in case if child.tag in {"failure", "error"})
    lines = [*found.get("message", "").splitlines()[:FAILURE_LINES], *(found.text or "").splitlines()[-1:]]
    return "\n    ".join([f"{case.get('classname')}.{case.get('name')}", *(line[:LINE_LENGTH] for line in lines)])


def end_left_behind(mark: str) -> list[str]:
    """End what still runs with the stage's mark in its environment, and name it. Tests should leave nothing."""
    left = []
    for folder in Path("/proc").glob("[0-9]*"):
        try:
            if f"TEST_STAGE_MARK={mark}".encode() in (folder / "environ").read_bytes():
                command = (folder / "cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace").strip()
                os.kill(int(folder.name), signal.SIGKILL)
                left.append(f"{folder.name} ({command[:80]})")
        except (OSError, ValueError):
            continue  # it ended meanwhile, or belongs to another user
    return left
