"""Today's `hw` with a system process of 423e72b, as between `git pull` and `hw upgrade --installed`."""

import os
import subprocess
import sysconfig
import venv
from collections.abc import Iterator

import pytest

from support import platform_versions as versions
from support.cli import Site, site

EARLIER_HW = "from headworks.tools.cli.main import run; run()"
TASKS = """tasks:
  report: {command: [touch, ran], trigger: {cron: 0 0 29 2 *}}
  sync: {command: ["true"], trigger: {cron: 0 * * * *}}
"""


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site() as test_site:
        source, environment = test_site.root / "earlier", test_site.root / "venv"
        if not versions.earlier(source):
            pytest.skip("a shallow clone does not have the earlier commit")
        venv.create(environment, symlinks=True)
        (packages,) = environment.glob("lib/*/site-packages")
        (packages / "earlier.pth").write_text(os.linesep.join([str(source / "src"), sysconfig.get_path("purelib")]))
        test_site.write(TASKS)
        up = [str(environment / "bin/python"), "-c", EARLIER_HW, "up", str(test_site.folder), "--wait"]
        subprocess.run(up, env=test_site.environment(), check=True, timeout=60)
        yield test_site


@pytest.mark.parametrize("words", [("--", "--dry-run"), ("--again",)])
def test_a_task_does_not_run_without_its_input(here: Site, words: tuple[str, ...]) -> None:
    assert "hw self-update --installed" in here.hw("run", "report", *words).err
    assert not (here.folder / "ran").exists()


@pytest.mark.parametrize("command", ["why", "events", "next"])
def test_commands_accept_unit_names(here: Site, command: str) -> None:
    here.hw(command, "main/report").good()


@pytest.mark.parametrize("command", ["disk", "pause --all", "resume --all"])
def test_an_unsupported_command_suggests_the_upgrade(here: Site, command: str) -> None:
    assert "hw self-update --installed" in here.hw(*command.split()).err


def test_upcoming_runs_are_listed_in_short_form(here: Site) -> None:
    assert here.hw("next").good().out.count("cron") == 10
    assert "will still start sync; " in here.hw("stop", "sync").good().err
