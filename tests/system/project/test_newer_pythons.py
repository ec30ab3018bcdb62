"""Headworks works with each newer Python that it promises: it is installed, runs a platform and passes its unit tests.

A Python is taken from PATH, or from conda-forge where `micromamba` is installed.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from nightly import SIZES

ROOT = Path(__file__).parents[3]
VERSIONS = ("3.12", "3.13", "3.14")
USE = """
set -e
hw init station --example station
cd station
hw up . --wait
hw restart --all
hw logs -n 5
hw topic ls
hw run storm
hw down
"""


def python(version: str, folder: Path) -> str:
    """The program; skips the test when there is none."""
    if executable := shutil.which(f"python{version}"):
        works = subprocess.run([executable, "-c", "import ensurepip, venv"], capture_output=True, check=False)
        if not works.returncode:
            return executable
    if not (micromamba := shutil.which("micromamba")):
        pytest.skip(f"there is no Python {version}")
    command = [micromamba, "create", "-y", "-q", "-p", str(folder), "-c", "conda-forge", f"python={version}"]
    subprocess.run(command, check=True, capture_output=True)
    return str(folder / "bin/python")


@pytest.mark.slow
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("version", VERSIONS)
def test_a_newer_python_works(version: str, tmp_path: Path) -> None:
    programs = tmp_path / "env/bin"
    env = {name: value for name, value in os.environ.items() if name not in SIZES}
    env.pop("PYTHONDONTWRITEBYTECODE", None)
    env["TEST_GATE"] = "1"  # the model tests run all their seeds in their own shard
    install = [str(programs / "python"), "-m", "pip", "install", "-q", "--no-compile"]  # few modules are ever imported
    env |= {"PATH": f"{programs}:{os.environ['PATH']}", "HEADWORKS_HOME": str(tmp_path / "home")}
    for command, folder in (
        ([python(version, tmp_path / "python"), "-m", "venv", str(tmp_path / "env")], ROOT),
        ([*install, "-c", "constraints.txt", ".[modbus,test]"], ROOT),
        (["sh", "-c", USE], tmp_path),
        ([str(programs / "python"), "-m", "pytest", "-q", "-p", "no:cacheprovider", "tests/unit"], ROOT),
    ):
        done = subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"{done.stdout[-5000:]}\n{done.stderr[-5000:]}"
