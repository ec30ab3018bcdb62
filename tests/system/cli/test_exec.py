"""`hw exec` behaves like the command itself, in the environment of a unit."""

import os
import signal
import subprocess
from collections.abc import Iterator

import pytest

from support.cli import HW, Site, site
from support.terminal import Terminal

UNITS = """
secrets: {key: generate}
services:
  web: {command: [sleep, '86400'], ready: spawned, instances: 2, directory: /usr, env: {KEY: '${secret:key}'}}
tasks:
  report: {command: ['true'], umask: '027'}
"""


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site(in_process=True) as platform:
        platform.root.chmod(0o755)
        platform.starts = True
        platform.up(UNITS + ("  guest: {command: ['true'], user: nobody, directory: /}\n" if os.getuid() == 0 else ""))
        yield platform


def test_exec_passes_environment_stdin_and_exit_status(here: Site) -> None:
    command = [HW, "exec", "web.2", "--", "sh", "-c", "cat; pwd; echo $KEY $HEADWORKS_INSTANCE $MINE; exit 42"]
    result = subprocess.run(
        command, env=here.environment(MINE="x"), input="piped\n", capture_output=True, text=True, check=False
    )
    key = (here.home / "secrets/key").read_text()
    assert (result.returncode, result.stdout) == (42, f"piped\n/usr\n{key} 2\n"), result.stderr


def test_exec_in_an_idle_task_has_literal_arguments_and_default_sigpipe(here: Site) -> None:
    result = here.hw("exec", "report", "--", "sh", "-c", 'umask; yes "$0" | head -1', "${home}")
    assert result == (0, "0027\n${home}\n", "")


def test_exec_supports_a_terminal_and_ctrl_c(here: Site) -> None:
    terminal = Terminal(here, "exec", "web", "--", "sh", "-c", "test -t 0 && echo $TERM && exec cat")
    terminal.until("xterm-256color")
    terminal.type("\x03")
    assert terminal.ended() == -signal.SIGINT


def test_exec_reports_errors(here: Site) -> None:
    assert here.hw("exec", "web", "--", "no-such-program").code == 127
    assert here.hw("exec", "web", "--", str(here.folder / "platform.yaml")).code == 126
    result = here.hw("exec", "nothing", "--", "true")
    assert result.code and "nothing" in result.err


@pytest.mark.skipif(os.getuid() != 0, reason="needs root to become another user")
def test_exec_runs_as_the_user_of_the_unit(here: Site) -> None:
    assert here.hw("exec", "guest", "--", "id", "-un").good().out == "nobody\n"
    assert here.hw("exec", "guest", "--", "no-such-program").code == 127  # PATH includes the private home
