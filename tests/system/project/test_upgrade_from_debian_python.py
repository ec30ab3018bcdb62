"""A running 0.6.0 on Debian's Python 3.11 reaches this commit by the changelog's steps for a clone and for pip.

The installations are real, and need a package index. tests/release covers the steps for servers.
"""

import json
import shlex
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from support.cli import Site, site
from support.release_artifacts import DEBIAN_PYTHON, LAST_ON_DEBIAN_PYTHON, check_load, write_load
from support.released_site import checkout
from support.tidy import ROOT
from support.waiting import wait_for

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]
PYTHON = Path(sys.executable).resolve()


@pytest.fixture
def here(tmp_path: Path) -> Iterator[Site]:
    """A site with the clone `headworks` at 0.6.0."""
    checkout(LAST_ON_DEBIAN_PYTHON, tmp_path / "released")  # skips in a shallow clone
    with site() as platform:
        write_load(platform.folder)
        shell(platform, f"git clone -q --no-checkout {shlex.quote(str(ROOT))} headworks")
        shell(platform, f"git -C headworks checkout -q -B installed {LAST_ON_DEBIAN_PYTHON}")
        yield platform


def shell(here: Site, script: str) -> str:
    """Run commands in the user's home directory, and return their stdout."""
    path = f"{here.root}/.local/bin:{PYTHON.parent}:/usr/bin:/bin"
    env = here.environment(PATH=path)
    done = subprocess.run(["sh", "-ec", script], cwd=here.root, env=env, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
    return done.stdout


def use(here: Site, program: str) -> None:
    """Make this program the `hw` of later commands."""
    shell(here, f"mkdir -p .local/bin; ln -sf ~/{program} .local/bin/hw")


def pids(here: Site) -> dict[str, int]:
    return {"boot": here.pid("boot")} | {name: unit["pid"] for name, unit in here.units().items()}


def python_of(pid: int) -> Path:
    return Path(f"/proc/{pid}/exe").resolve()


def start_released(here: Site, program: str) -> dict[str, int]:
    use(here, program)
    shell(here, f"PYTHON={DEBIAN_PYTHON} hw up site --wait")
    check_load(partial(shell, here), "0.6.0")
    assert python_of(here.pid("system")) == Path(DEBIAN_PYTHON).resolve()
    return pids(here)


def switch_and_check(here: Site, before: dict[str, int]) -> None:
    run = partial(shell, here)
    run("hw up -d; hw self-update --installed")
    assert python_of(here.pid("system")) == PYTHON
    check_load(run, "after the switch")
    assert pids(here) == before
    assert python_of(before["counter"]) == Path(DEBIAN_PYTHON).resolve()
    assert [unit["restarts"] for unit in json.loads(run("hw ps --json"))["units"]] == [0, 0]

    run("hw restart counter copy")
    wait_for(lambda: python_of(pids(here)["counter"]) == PYTHON, "the service to run on the new Python")
    check_load(run, "after restarting the units")


def restart_without(here: Site, old_installation: str) -> None:
    shell(here, f"rm -rf {old_installation}; hw down; hw up -d")
    assert python_of(here.pid("boot")) == PYTHON
    check_load(partial(shell, here), "without the old installation")


def test_a_platform_moves_to_a_second_clone(here: Site) -> None:
    before = start_released(here, "headworks/hw")
    shell(here, f"git clone -q {shlex.quote(str(ROOT))} headworks-new")
    use(here, "headworks-new/hw")
    switch_and_check(here, before)
    restart_without(here, "headworks")


def test_a_platform_survives_a_pull_into_its_clone(here: Site) -> None:
    before = start_released(here, "headworks/hw")
    shell(here, "git -C headworks pull -q --ff-only origin HEAD")
    switch_and_check(here, before)
    restart_without(here, "headworks/.venv/lib/python3.11")


def test_a_platform_moves_to_a_second_virtual_environment(here: Site) -> None:
    install = "bin/pip install -q -c headworks/constraints.txt ./headworks"
    shell(here, f"{DEBIAN_PYTHON} -m venv headworks-env; headworks-env/{install}")
    before = start_released(here, "headworks-env/bin/hw")
    shell(here, "git -C headworks pull -q --ff-only origin HEAD")
    shell(here, f"{PYTHON} -m venv headworks-new; headworks-new/{install}")
    use(here, "headworks-new/bin/hw")
    switch_and_check(here, before)
    restart_without(here, "headworks-env")
