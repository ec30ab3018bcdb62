"""A site whose commands and platform run the code of a released commit, which is taken from the Git history."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from headworks.operations.self_update.update_path import PREVIOUS_RELEASE
from support import platform_versions
from support.cli import Site, site


def checkout(commit: str, directory: Path) -> Path:
    """Write the files of a commit to a new directory. Skips the test if the clone lacks it."""
    if not platform_versions.earlier(directory, commit):
        pytest.skip("a shallow clone does not have the earlier commit")
    return directory


@contextmanager
def released_site(
    directory: Path, version: str = PREVIOUS_RELEASE, commit: str = platform_versions.EARLIER
) -> Iterator[Site]:
    """Install the release in a new directory, with the dependencies of the test environment."""
    wheel = platform_versions.build(checkout(commit, directory / "source"), version, directory)
    python = platform_versions.install(wheel, directory / "environment")
    locate = [python, "-P", "-c", "import headworks; print(headworks.__file__)"]
    assert Path(subprocess.check_output(locate, text=True)).is_relative_to(directory)
    with site() as here:
        here.program = (str(python), "-P", "-c", "from headworks.cli.main import run; run()")
        here.starts = True
        yield here
