"""Tests of the release artifacts: `make release-check PARTS=artifacts`, as root, with mmdebstrap and podman.

With TEST_ARTIFACTS set to a directory, builds and downloads are kept there and reused.
"""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks import __version__
from support.cli import HW
from support.debian_machines import Machine, plain_machine
from support.release_artifacts import Build
from support.tidy import ROOT


@pytest.fixture(scope="session")
def cache(tmp_path_factory: pytest.TempPathFactory) -> Path:
    assert os.geteuid() == 0, "these tests need root"
    directory = Path(os.environ.get("TEST_ARTIFACTS") or tmp_path_factory.mktemp("artifacts"))
    directory.mkdir(exist_ok=True)
    return directory


def make_dist(source: Path, build: Build) -> Build:
    if not build.package.exists():
        command = [sys.executable, "-m", "artifacts", "--source", source, "--output", build.directory]
        env = {**os.environ, "PYTHONPATH": str(source / "src")}
        subprocess.run(command, cwd=source / "scripts", env=env, check=True)
    return build


@pytest.fixture(scope="session")
def current(cache: Path) -> Build:
    return make_dist(ROOT, Build(cache / "current", __version__))


@pytest.fixture(scope="session")
def previous(cache: Path, tmp_path_factory: pytest.TempPathFactory) -> Build:
    """Release 0.5.0, whose bundle has Python 3.13."""
    source = tmp_path_factory.mktemp("previous")
    subprocess.run(["sh", "-ec", f"git -C {ROOT} archive 508334bc | tar -x"], cwd=source, check=True)
    return make_dist(source, Build(cache / "previous", "0.5.0"))


@pytest.fixture(scope="session")
def newer(cache: Path, tmp_path_factory: pytest.TempPathFactory) -> Build:
    """A later version whose broker and build of Python differ, so that an update replaces them."""
    source = tmp_path_factory.mktemp("newer") / "headworks"
    version = f"{__version__}.post1"
    shutil.copytree(ROOT, source, ignore=lambda parent, _: (".git", ".venv", "build", "dist") * (parent == str(ROOT)))
    for file in (source / "pyproject.toml", source / "src/headworks/__init__.py"):
        file.write_text(file.read_text().replace(f'= "{__version__}"', f'= "{version}"'))
    (source / "src/headworks/streams/newer.py").write_text("# changes the digest of the broker's code\n")
    with (source / "scripts/artifacts/python.json").open("a") as lock:
        lock.write("\n")
    return make_dist(source, Build(cache / "newer", version))


@pytest.fixture(scope="session")
def servers(cache: Path) -> Path:
    """The offline package directory for the pipeline example."""
    if not (cache / "servers").exists():
        subprocess.run([HW, "service", "fetch", cache / "servers"], cwd=ROOT / "examples/pipeline", check=True)
    return cache / "servers"


@pytest.fixture(scope="session")
def minimal_debian(cache: Path) -> Path:
    """A root file system without Python."""
    if not (cache / "debian").exists():
        options = ["--quiet", "--variant=apt", "--include=ca-certificates,iproute2,mount,passwd,procps,systemd"]
        subprocess.run(["mmdebstrap", *options, "bookworm", cache / "debian"], check=True)
    assert not list(cache.glob("debian/usr/bin/python*"))
    return cache / "debian"


@pytest.fixture
def bare(minimal_debian: Path, tmp_path: Path) -> Iterator[Machine]:
    """An offline machine without Python, with the ordinary user `ann`."""
    with plain_machine(tmp_path, minimal_debian) as machine:
        machine.run("useradd --create-home ann; echo 127.0.0.1 localhost > /etc/hosts")
        yield machine
