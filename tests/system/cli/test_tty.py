"""`tty: true`: a program has a terminal, and is supervised like any other."""

import os
import signal
from collections.abc import Iterator

import pytest

from support.cli import Site, site
from support.processes import with_environment
from support.waiting import wait_for

TALKER = """
trap 'echo reloaded' HUP
trap 'sleep 0.2; echo saved; exit' TERM
echo "pid $$ on $TERM: $(stty size < /dev/tty)"
while :; do read -r line && echo "heard $line"; done
"""
UNITS = """
services:
  talker: {command: [sh, talker.sh], tty: true, stdin: fifo, reload: HUP, ready: {log: pid}}
tasks:
  flood: {command: [sh, -c, 'test -t 0 -a -t 1 -a -t 2 && seq 20000 >&2; exit 7'], tty: true, env: {MARK: flood}}
  leaver: {command: [sh, -c, 'trap "" HUP; sleep 86400 &'], tty: true}
  plain: {command: [grep, "^Sig[BI]", /proc/self/status]}
  same: {command: [grep, "^Sig[BI]", /proc/self/status], tty: true}
"""


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site() as test_site:
        (test_site.folder / "talker.sh").write_text(TALKER)
        test_site.up(UNITS)
        yield test_site


def test_all_output_and_the_exit_code_arrive_and_nothing_is_left(here: Site) -> None:
    done = here.hw("run", "flood")
    assert done.err.rstrip().endswith("exited with status 7"), "the relay is no process that was left behind"
    assert here.hw("logs", "flood", "--raw").out == "".join(f"{number}\n" for number in range(1, 20001))
    assert not list(with_environment("MARK", "flood"))
    here.hw("run", "leaver").good()
    assert "1 leftover background process" in here.units()["leaver"]["reason"]


def test_no_signal_is_blocked_or_ignored(here: Site) -> None:
    assert here.hw("run", "same").good().out == here.hw("run", "plain").good().out != ""


def test_the_program_keeps_its_pid_stdin_and_signals_and_outlives_boot(here: Site) -> None:
    def wait_until_said(text: str) -> None:
        wait_for(lambda: text in here.hw("logs", "talker").out, text)

    pid = here.units()["talker"]["pid"]
    wait_until_said(f"pid {pid} on xterm: 24 80")
    here.hw("reload", "talker").good()
    wait_until_said("reloaded")
    os.kill(here.pid("boot"), signal.SIGKILL)
    here.hw("up", "--wait").good()
    (fifo,) = here.home.glob("runtime/units/main/talker/*/stdio/stdin")
    fifo.write_text("hello\n")
    wait_until_said("heard hello")
    for length in (4000, 8001):  # a terminal takes lines of 4095 bytes
        fifo.write_text(f"{'x' * length}\n")
        wait_for(lambda n=length: f"heard {'x' * n}\n" in here.hw("logs", "talker", "--raw").out, "the long line")
    assert here.units()["talker"]["pid"] == pid
    here.hw("stop", "talker").good()
    wait_until_said("saved")


@pytest.mark.skipif(os.geteuid() != 0, reason="only root starts programs as other users")
def test_another_user_gets_a_terminal(here: Site) -> None:
    here.up(f"{UNITS}  who: {{command: [sh, -c, 'test -t 1 && id -un'], tty: true, user: nobody, directory: /}}\n")
    assert "nobody" in here.hw("run", "who").good().out
