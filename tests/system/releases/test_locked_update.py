"""`hw self-update` installs the dependencies in the new version's lock. pip is real; the packages are tiny."""

import os
import subprocess
from pathlib import Path

import pytest

from headworks.operations.self_update.environment import LOCK_FILE, VersionSource, make
from support import platform_versions
from support.wheels import tiny_wheel


@pytest.fixture
def running(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    """The Python of an installation with version 1 of a library. The package index has versions 2 and 9."""
    project = tmp_path / "index/library"
    project.mkdir(parents=True)
    links = [f'<a href="{library(project, version).name}"></a>' for version in ("2", "9")]
    (project / "index.html").write_text("\n".join(["<!DOCTYPE html>", *links]))
    monkeypatch.setenv("PIP_CONFIG_FILE", os.devnull)
    monkeypatch.setenv("PIP_INDEX_URL", project.parent.as_uri())
    for variable in ("PIP_EXTRA_INDEX_URL", "PIP_NO_INDEX", "PIP_FIND_LINKS"):
        monkeypatch.delenv(variable, raising=False)
    python = platform_versions.install(tiny_wheel(tmp_path, "headworks", "1", {}, ["library"]), tmp_path / "old")
    platform_versions.install(library(tmp_path, "1"), tmp_path / "old")
    return str(python)


def library(directory: Path, version: str) -> Path:
    return tiny_wheel(directory, "library", version, {"library.py": f"print({version})"})


def library_version(python: str) -> str:
    return subprocess.check_output([python, "-Im", "library"], text=True).strip()


@pytest.mark.parametrize(
    ("locked", "expected"),
    [
        pytest.param("2", "2", id="from the index"),
        pytest.param("3", "3", id="beside the wheel"),
        pytest.param("4", "1", id="unavailable"),
        pytest.param(None, "1", id="no lock"),
    ],
)
def test_an_update_prefers_the_locked_version(locked: str | None, expected: str, running: str, tmp_path: Path) -> None:
    home = tmp_path / "a home"
    home.mkdir()
    wheels = tmp_path / "wheels"
    wheels.mkdir()
    library(wheels, "3")
    wheel = tiny_wheel(wheels, "headworks", "2", {LOCK_FILE: f"library=={locked}"} if locked else {}, ["library"])
    environment = make(home, VersionSource.read(str(wheel)), running, list)
    environment.folder.complete()
    assert library_version(environment.python) == expected
    assert bool(environment.warning) == (locked not in (None, expected))
    assert library_version(running) == "1"
