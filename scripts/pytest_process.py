"""Runs one pytest process for stages.py: shows its output, reads its report, and kills leftover processes.

Output goes to a file that is copied to the terminal, because a leftover process could hold a pipe open and block this
script. The counts come from pytest's XML report.
"""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Self

import psutil

from pytest_report import Result, read_report

OUT = Path("build/tests")  # in the project
END_GRACE_S = 30
NO_TESTS = 5  # pytest's exit status if no test was collected


class PytestProcess:
    """Starts on creation, and writes `name`.log and `name`.xml. `variables` are added to its environment."""

    def __init__(self, root: Path, name: str, arguments: Sequence[str], variables: Mapping[str, str]) -> None:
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
                env={**environment(self._mark), **variables},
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
            self._signal(signal.SIGINT)
        with suppress(subprocess.TimeoutExpired, KeyboardInterrupt):  # a second Ctrl-C shortens the wait
            self._process.wait(END_GRACE_S)
        if self._process.poll() is None:
            self._signal(signal.SIGKILL)
            self._process.wait()
        if left := end_left_behind(self._mark):
            print(f"killed processes leaked by tests: {', '.join(left)}")

    def _signal(self, number: signal.Signals) -> None:
        """Signal the process groups of pytest and its workers."""
        leaders = [self._process.pid]
        with suppress(psutil.NoSuchProcess):
            leaders += [child.pid for child in psutil.Process(self._process.pid).children() if _is_worker(child)]
        for pid in leaders:
            with suppress(ProcessLookupError):
                os.killpg(pid, number)

    def wait(self, silence_s_max: float) -> Result:
        """Show the output until the process exits. It counts as hung if it prints nothing for `silence_s_max`."""
        is_hung = self._follow(silence_s_max)
        result = read_report(self._report)
        code = self._process.returncode
        if is_hung:
            result.problems.append(f"hung: no test finished for {silence_s_max:.0f} s")
        elif code not in (0, 1, NO_TESTS):
            result.problems.append(f"pytest exited with status {code}")
        elif code == 1 and not result.failures:
            result.problems.append("pytest failed outside of a test")
        print(f"log: {self._log}", flush=True)
        return result

    def _follow(self, silence_s_max: float) -> bool:
        """Copy the output to the terminal until the process exits. Return whether it had to be stopped."""
        is_hung = False
        deadline = time.monotonic() + silence_s_max
        with (self._root / self._log).open("rb") as copy:
            while True:
                has_exited = self._process.poll() is not None
                output = copy.read()
                sys.stdout.buffer.write(output)
                sys.stdout.flush()
                if has_exited:
                    return is_hung
                if output and not is_hung:
                    deadline = time.monotonic() + silence_s_max
                if time.monotonic() > deadline:
                    # After an interrupt, pytest still prints the current test and writes its report.
                    self._signal(signal.SIGKILL if is_hung else signal.SIGINT)
                    is_hung = True
                    deadline = time.monotonic() + END_GRACE_S
                time.sleep(0.1)


def _is_worker(child: psutil.Process) -> bool:
    """Whether xdist started this child. Without workers, the children are programs that a test stops by itself."""
    with suppress(psutil.NoSuchProcess):
        return any("sys.stdin.readline" in argument or "pytest-xdist" in argument for argument in child.cmdline())
    return False


def environment(mark: str) -> dict[str, str]:
    """The caller's environment, with a marker variable that identifies leftover processes.

    Bytecode caching is always enabled; otherwise every command would recompile its imports.
    """
    kept = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    return {**kept, "TEST_STAGE_MARK": mark, "PYTHONUNBUFFERED": "1"}


def end_left_behind(mark: str) -> list[str]:
    """Kill and list the leftover processes that have the stage's marker variable."""
    left = []
    for folder in Path("/proc").glob("[0-9]*"):
        try:
            if f"TEST_STAGE_MARK={mark}".encode() in (folder / "environ").read_bytes():
                command = (folder / "cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace").strip()
                os.kill(int(folder.name), signal.SIGKILL)
                left.append(f"{folder.name} ({command[:80]})")
        except OSError, ValueError:
            continue  # already exited, or owned by another user
    return left
