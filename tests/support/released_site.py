"""A site whose commands and platform run the code of a released commit, which is taken from the Git history."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from support import platform_versions
from support.cli import Site, site
from support.foreign_clients import fetch_python_package

# These releases cannot read devices with the protocol libraries of the test environment.
OLD_DRIVERS = ("asyncua==2.2.0", "pymodbus==3.16.3")
RELEASES_WITH_OLD_DRIVERS = ("0.3.0", "0.4.0", "0.5.0")


def fetch_old_drivers() -> list[Path]:
    """Install the packages into build/, unless they are there."""
    directories = []
    for package in OLD_DRIVERS:
        directory = fetch_python_package(package, "--no-deps")
        assert directory, f"cannot install {package}: it needs pip and a package index"
        directories.append(directory)
    return directories


def checkout(commit: str, directory: Path) -> Path:
    """Write the files of a commit to a new directory. Skips the test if the clone lacks it."""
    if not platform_versions.earlier(directory, commit):
        pytest.skip("a shallow clone does not have the earlier commit")
    return directory


@contextmanager
def released_site(version: str, commit: str, directory: Path, *, reads_devices: bool = False) -> Iterator[Site]:
    """Install the release in a new directory, with the dependencies of the test environment."""
    wheel = platform_versions.build(checkout(commit, directory / "source"), version, directory)
    python = platform_versions.install(wheel, directory / "environment")
    if reads_devices and version in RELEASES_WITH_OLD_DRIVERS:
        (dependencies,) = directory.glob("environment/lib/python*/site-packages/dependencies.pth")
        dependencies.write_text("\n".join([*map(str, fetch_old_drivers()), dependencies.read_text()]))
    locate = [python, "-P", "-c", "import headworks; print(headworks.__file__)"]
    assert Path(subprocess.check_output(locate, text=True)).is_relative_to(directory)
    with site() as here:
        here.program = (str(python), "-P", "-c", "from headworks.cli.main import run; run()")
        here.starts = True
        yield here
