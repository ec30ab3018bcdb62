"""Runs the checks that a release must pass, and prints one summary. Called by `make release-check`.

Results are stored by commit in build/release-check/, so the parts can run at different times. Results for a tree with
uncommitted changes are not stored. The exit status is 0 only if every part requested in this run passed.
"""

import argparse
import json
import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PASSED, FAILED, NOT_RUN = "passed", "FAILED", "not run"
COMMAND_S = 300  # for each `hw` command of the smoke test
ALARM_POLL_S = 5
STATION_EXTRAS = "modbus,reports"

Part = Callable[[], object]  # fails by raising SubprocessError or OSError


def run(*command: str | Path, **variables: str) -> None:
    """Run a command in the repository."""
    subprocess.run(command, cwd=ROOT, env=os.environ | variables, stdin=subprocess.DEVNULL, check=True)


def git(*arguments: str) -> str:
    """Return the output of a Git command."""
    return subprocess.check_output(["git", *arguments], cwd=ROOT, text=True).strip()


def install_wheel() -> None:
    """Build the wheel and install it."""
    with tempfile.TemporaryDirectory() as directory:
        run(sys.executable, "-m", "pip", "wheel", "--quiet", "--no-deps", "--wheel-dir", directory, ROOT)
        (wheel,) = Path(directory).glob("*.whl")
        install(wheel.as_uri())


def install(url: str) -> None:
    """Install Headworks into a new environment, and run platforms with it outside the repository."""
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        pip = directory / "env/bin/pip"
        run(sys.executable, "-m", "venv", directory / "env")
        run(pip, "install", "--quiet", "--disable-pip-version-check", url)
        run(pip, "check")
        hw(directory, "init", "shop")
        with running(directory, "shop"):
            hw(directory, "run", "disk")
        run(pip, "install", "--quiet", "--disable-pip-version-check", f"headworks[{STATION_EXTRAS}] @ {url}")
        check_station(directory)


def check_station(directory: Path) -> None:
    """The example raises its alarm and prints its report."""
    hw(directory, "init", "--example", "plant")
    with socket.create_server(("127.0.0.1", 0)) as unused:
        port = unused.getsockname()[1]
    configuration = directory / "plant/platform.yaml"
    configuration.write_text(re.sub(r"plc_port: \d+", f"plc_port: {port}", configuration.read_text()))
    with running(directory, "plant"):
        hw(directory, "run", "storm")
        deadline = time.monotonic() + COMMAND_S
        while "high-level" not in hw(directory, "alert", "ls"):
            if time.monotonic() > deadline:
                raise subprocess.SubprocessError("the station did not raise its alarm")
            time.sleep(ALARM_POLL_S)
        if "Old town" not in hw(directory, "report", "pumping"):
            raise subprocess.SubprocessError("the station's report lacks a district")


def hw(directory: Path, *arguments: str) -> str:
    """Run the `hw` that is installed in this directory, and print and return its output."""
    programs = directory / "env/bin"
    variables = {"PATH": f"{programs}:{os.defpath}", "HOME": str(directory), "HEADWORKS_HOME": f"{directory}/home"}
    command = [str(programs / "hw"), *arguments]
    done = subprocess.run(
        command, cwd=directory, env=variables, stdout=subprocess.PIPE, text=True, timeout=COMMAND_S, check=False
    )
    print(done.stdout, end="", flush=True)
    done.check_returncode()
    return done.stdout


@contextmanager
def running(directory: Path, project: str) -> Iterator[None]:
    """Run a platform, and then remove its home."""
    try:
        hw(directory, "up", project, "--wait")
        yield
    except BaseException:
        with suppress(subprocess.SubprocessError):
            hw(directory, "down")
        raise
    hw(directory, "down")
    shutil.rmtree(directory / "home")


def parts(small: bool) -> dict[str, Part]:
    """Return the parts by name, quickest first."""
    return {
        "wheel": install_wheel,
        "git": lambda: install(f"git+{ROOT.as_uri()}@{git('rev-parse', 'HEAD')}"),
        "artifacts": lambda: run(sys.executable, "-m", "pytest", "-v", "-rP", "tests/release"),
        "suite": lambda: run(ROOT / "test", "--all", "--no-rerun", CI="true"),
        "endurance": lambda: run("make", "endurance", *(["SEEDS=2"] if small else [])),
        "vm": lambda: run(ROOT / "test", "vm", TEST_VM_REBOOT="1"),
        "windows": lambda: run(ROOT / "test", "windows"),
        "nightly": lambda: run("make", "nightly", f"SMALL={'1' if small else ''}"),
    }


def check(available: Mapping[str, Part], requested: Sequence[str], record: Path | None, note: str = "") -> int:
    """Run the requested parts, even after a failure, then print the summary and return the exit status."""
    results: dict[str, str] = json.loads(record.read_text()) if record and record.exists() else {}
    current = dict.fromkeys(requested, NOT_RUN)
    for name in current:
        print(f"== release check: {name}", flush=True)
        started_at, outcome = time.monotonic(), PASSED
        try:
            available[name]()
        except (subprocess.SubprocessError, OSError) as error:
            print(error, file=sys.stderr)
            outcome = FAILED
        except KeyboardInterrupt:
            break
        current[name] = f"{outcome} in {time.monotonic() - started_at:.0f} s{note}"
        if record:
            record.parent.mkdir(parents=True, exist_ok=True)
            results[name] = current[name]
            record.write_text(json.dumps(results))
    print(f"\nRelease check of {record.stem if record else 'uncommitted changes'}")
    for name in available:
        print(f"  {name:<10} {current.get(name) or (f'{results[name]} (earlier run)' if name in results else NOT_RUN)}")
    return 0 if all(result.startswith(PASSED) for result in current.values()) else 1


def main(arguments: Sequence[str]) -> int:
    """Parse the command line and run the check."""
    names = list(parts(small=False))
    parser = argparse.ArgumentParser(prog="make release-check", description="Run the checks for a release.")
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"run only these: {', '.join(names)}")
    parser.add_argument("--small", action="store_true", help="reduce the nightly tests and the endurance seeds")
    options = parser.parse_args(arguments)
    if unknown := [name for name in options.parts if name not in names]:
        parser.error(f"unknown part: {', '.join(unknown)} (choose from {', '.join(names)})")
    record = ROOT / "build/release-check" / f"{git('rev-parse', '--short=12', 'HEAD')}.json"
    is_clean = not git("status", "--porcelain")
    note = " with SMALL=1" if options.small else ""
    return check(parts(options.small), options.parts or names, record if is_clean else None, note)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
