"""Prometheus and its tool `promtool`, which checks metrics and alert rules, from the path or from Debian's package."""

import shutil
import subprocess
from pathlib import Path

from support.debian_programs import unpacked

CHECK_S = 300


def promtool(*words: str, text: str = "", folder: Path | None = None) -> str:
    """The output of promtool for this input. Fails the test on an error, and skips it without the tool."""
    command = [program("promtool"), *words]
    done = subprocess.run(command, input=text, capture_output=True, text=True, check=False, timeout=CHECK_S, cwd=folder)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def program(name: str) -> str:
    """The path of `prometheus` or `promtool`; skips the test without them."""
    return shutil.which(name) or str(unpacked("prometheus") / "usr/bin" / name)
