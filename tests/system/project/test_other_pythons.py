"""Each other supported Python installs Headworks, runs a platform and passes the unit tests."""

from __future__ import annotations

import os
import subprocess
import sysconfig
from pathlib import Path

import pytest

from nightly import SIZES
from support.pythons import SUPPORTED, interpreter

ROOT = Path(__file__).parents[3]
VERSIONS = [version for version in SUPPORTED if version != sysconfig.get_python_version()]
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


@pytest.mark.slow
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("version", VERSIONS)
def test_another_python_works(version: str, tmp_path: Path) -> None:
    programs = tmp_path / "env/bin"
    env = {name: value for name, value in os.environ.items() if name not in SIZES}
    env.pop("PYTHONDONTWRITEBYTECODE", None)
    env["TEST_GATE"] = "1"  # the model tests run all their seeds in their own shard
    install = [str(programs / "python"), "-m", "pip", "install", "-q", "--no-compile"]  # few modules are ever imported
    env |= {"PATH": f"{programs}:{os.environ['PATH']}", "HEADWORKS_HOME": str(tmp_path / "home")}
    steps = [
        ([interpreter(version, tmp_path / "python"), "-m", "venv", str(tmp_path / "env")], ROOT),
        ([*install, "-c", "constraints.txt", ".[modbus,test]"], ROOT),
        (["sh", "-c", USE], tmp_path),
    ]
    if version != SUPPORTED[0]:  # test_lowest_versions.py runs them there
        options = ["-q", "-p", "no:cacheprovider", "-n", "2", "--dist=worksteal", "-m", "not slow"]
        steps.append(([str(programs / "pytest"), *options, "tests/unit"], ROOT))
    for command, folder in steps:
        done = subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"{done.stdout[-5000:]}\n{done.stderr[-5000:]}"
