"""Programs from Debian packages that are unpacked, not installed: a package might start a server."""

import fcntl
import os
import re
import subprocess
from collections.abc import Callable
from functools import cache
from pathlib import Path

import pytest

FOLDER = Path(__file__).resolve().parents[2] / "build" / "debian"
FETCH_S = 300


@cache
def unpacked(*packages: str) -> Path:
    """A cached directory with the files of these packages. Skips the test if they cannot be fetched."""
    return _once(FOLDER / packages[0], packages, _unpack)


@cache
def fetched(*packages: str) -> Path:
    """Like `unpacked`, but the directory holds the package archives."""
    return _once(FOLDER / f"{packages[0]}.packages", packages, _fetch)


def missing_for(package: str) -> list[str]:
    """The transitive dependencies of a package that are not installed."""
    command = ["apt-get", "install", "--simulate", "--no-install-recommends", package]
    try:
        plan = subprocess.run(command, capture_output=True, text=True, check=False, timeout=FETCH_S).stdout
    except OSError, subprocess.TimeoutExpired:
        return []
    return [name for name in re.findall(r"^Inst (\S+)", plan, re.MULTILINE) if name != package]


def _once(folder: Path, packages: tuple[str, ...], work: Callable[[Path, tuple[str, ...]], bool]) -> Path:
    folder.mkdir(parents=True, exist_ok=True)
    done = folder.with_name(f"{folder.name}.complete")
    with folder.with_name(f"{folder.name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not done.exists() and not work(folder, packages):
            pytest.skip(f"the Debian package {packages[0]} cannot be fetched")
        done.touch()
    return folder


def _fetch(folder: Path, packages: tuple[str, ...]) -> bool:
    if _run(folder, "apt-get", "download", *packages):
        return True
    may_update = os.getuid() == 0
    return may_update and _run(folder, "apt-get", "update") and _run(folder, "apt-get", "download", *packages)


def _unpack(folder: Path, packages: tuple[str, ...]) -> bool:
    if not _fetch(folder, packages):
        return False
    files = list(folder.glob("*.deb"))
    done = all(_run(folder, "dpkg-deb", "-x", file.name, ".") for file in files)
    for file in files:
        file.unlink()
    return done


def _run(folder: Path, *command: str) -> bool:
    try:
        return not subprocess.run(command, cwd=folder, capture_output=True, check=False, timeout=FETCH_S).returncode
    except OSError, subprocess.TimeoutExpired:
        return False
