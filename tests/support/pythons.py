"""The versions of Python that Headworks supports, and an interpreter of each."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from support.tidy import ROOT

SUPPORTED = tuple(re.findall(r"Language :: Python :: (3\.\d+)", (ROOT / "pyproject.toml").read_text()))  # oldest first


def interpreter(version: str, directory: Path) -> str:
    """Find a Python in the system or on PATH, or install it from conda-forge. Skip the test if neither works."""
    for executable in (shutil.which(f"/usr/bin/python{version}"), shutil.which(f"python{version}")):
        check = [executable, "-c", "import ensurepip, venv"]
        if executable and not subprocess.run(check, capture_output=True, check=False).returncode:
            return executable
    if not (micromamba := shutil.which("micromamba")):
        pytest.skip(f"there is no Python {version}")
    command = [micromamba, "create", "-y", "-q", "-p", str(directory), "-c", "conda-forge", f"python={version}"]
    subprocess.run(command, check=True, capture_output=True)
    return str(directory / "bin/python")
