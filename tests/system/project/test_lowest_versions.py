"""Headworks works with exactly the minimum versions in pyproject.toml.

The lock has recent ones: a wrong minimum shows only where Headworks is added to an environment with older packages.
"""

from __future__ import annotations

import os
import subprocess
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from headworks.operations.self_update.packages import DEVELOPMENT_EXTRAS
from nightly import SIZES
from support.pythons import SUPPORTED, interpreter

ROOT = Path(__file__).parents[3]
# Every module is imported, records are packed by all codecs, commands and programs use the API and the channel.
SUITES = ("tests/unit", "tests/wire", "tests/system/cli/test_for_scripts.py", "tests/system/channel/test_channel.py")


def lowest(dependency: str) -> str:
    """`click==8.1` for `click>=8.1`."""
    need = Requirement(dependency)
    (minimum,) = (specifier.version for specifier in need.specifier if specifier.operator == ">=")
    return f"{need.name}=={minimum}" + (f"; {need.marker}" if need.marker else "")


def test_every_dependency_has_a_minimum() -> None:
    assert lowest("click>=8.1,<9") == "click==8.1"
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    assert all(map(lowest, project["dependencies"]))


@pytest.mark.slow
@pytest.mark.timeout(3600)
def test_the_lowest_versions_work(tmp_path: Path) -> None:
    """They have wheels only for the oldest Python."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    python = str(tmp_path / "env/bin/python")
    env = {name: value for name, value in os.environ.items() if name not in SIZES}
    env.pop("PYTHONDONTWRITEBYTECODE", None)
    env["TEST_GATE"] = "1"  # the model tests run all their seeds in their own shard
    install = [python, "-m", "pip", "install", "-q", "--no-compile", "-e"]  # few modules are ever imported
    extras = ",".join(project["optional-dependencies"].keys() - DEVELOPMENT_EXTRAS)
    options = ["-q", "-p", "no:cacheprovider", "-n", "2", "--dist=loadfile", "-m", "not slow"]
    for command in (
        [interpreter(SUPPORTED[0], tmp_path / "python"), "-m", "venv", str(tmp_path / "env")],
        [*install, f"{ROOT}[modbus,test]", "-c", "constraints.txt"],  # separately: tools would raise the minimums
        [*install, f"{ROOT}[{extras}]", *map(lowest, project["dependencies"])],
        [python, "-m", "pytest", *options, *SUITES],
    ):
        done = subprocess.run(command, cwd=ROOT, env=env, capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"{done.stdout[-5000:]}\n{done.stderr[-5000:]}"
