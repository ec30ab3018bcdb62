"""The tests neither see nor change the platforms of the person who runs them."""

import json
import shlex
import sys
from collections.abc import Iterator

import psutil
import pytest

from headworks.client.find_home import SERVICE
from support.debian_machines import Machine, debian_machine
from support.tidy import ROOT

PYTHON = f"PYTHONPATH={shlex.quote(str(ROOT / 'tests'))} {shlex.quote(sys.executable)}"
PYTEST = f"{PYTHON} -m pytest -p conftest /srv/test_it.py"
LIST_PLATFORMS = """
from pathlib import Path
from support.debian_machines import debian_machine

with debian_machine(Path("/srv/disk")) as machine:
    Path("/srv/listed").write_text(machine.run("hw ls --json"))
"""


@pytest.fixture(scope="module")
def laptop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machine]:
    """The machine of a contributor, with one test that prints the names of its variables."""
    with debian_machine(tmp_path_factory.mktemp("laptop")) as machine:
        (machine.root / "srv/test_it.py").write_text("import os\ndef test_it(): print('', *os.environ, '')\n")
        yield machine


def test_a_test_machine_has_none_of_the_hosts_platforms(laptop: Machine) -> None:
    """The README starts the example before it runs the tests."""
    if any((disk.mountpoint, disk.fstype) == ("/", "overlay") for disk in psutil.disk_partitions(all=True)):
        pytest.skip("the kernel stacks two overlay file systems at most")
    laptop.run("mkdir -p ~root/.headworks/station/runtime /srv/disk")
    laptop.run(f"{PYTHON} -c {shlex.quote(LIST_PLATFORMS)}")
    assert json.loads(laptop.run("cat /srv/listed"))["platforms"] == []
    assert "station" in laptop.run("hw ls")


def test_the_developers_variables_select_no_platform(laptop: Machine) -> None:
    names = {"HEADWORKS_HOME", "HEADWORKS_NODE", "NOTIFY_SOCKET", "LISTEN_FDS", "SUDO_USER", "SUDO_UID"}
    printed = laptop.run(f"{' '.join(f'{name}=1' for name in names)} {PYTEST} -s")
    assert names & set(printed.split()) == {"SUDO_UID"}, "git needs it for the clone of another user"


def test_no_test_runs_beside_the_platform_of_a_server(laptop: Machine) -> None:
    script = f"mkdir {SERVICE}; trap 'rmdir {SERVICE}' EXIT; {PYTEST}"
    assert f"cannot run the tests beside the platform in {SERVICE}" in laptop.run(script, pytest.ExitCode.USAGE_ERROR)
