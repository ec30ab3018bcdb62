"""`hw top` on a real terminal: operator actions and exit."""

import os
import re
import shlex
import signal
import sys
import time
from collections.abc import Iterator

import psutil
import pytest

from headworks.cli.top.screen import LEAVE_ALT_SCREEN
from headworks.host.output.follower import LISTING_TIME_FRACTION
from support.cli import HW, Site, site
from support.processes import with_environment
from support.ssh_server import ssh_server
from support.terminal import Terminal
from support.waiting import wait_for

UNITS = """
services:
  web:
    command: [sh, -c, 'for number in $(seq 500); do echo "line $number"; done; echo oops >&2; exec sleep 86400']
    ready: spawned
  db: {command: [sh, -c, 'echo "no port left"; exit 3']}
  api: {command: [sleep, "86400"], depends_on: {db: ready}}
tasks:
  report: {command: [sh, -c, "echo counted"]}
"""


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site() as test_site:
        test_site.write(UNITS)
        test_site.hw("up", "-d").good()
        test_site.until("web", "ready")
        yield test_site


@pytest.mark.slow
def test_problems_and_hints_fit_a_small_screen(here: Site) -> None:
    terminal = Terminal(here, "top", columns=80, lines=24)
    before = terminal.settings
    lines = terminal.until_shown("1 problem", "try: hw logs db --tail 50", "api waits for it", "no port left")
    assert "db" in lines[2] and "exited with status 3" in lines[2], "the first row of the list"
    assert all(len(line) <= 80 for line in lines)
    terminal.type("\x1b[B\x1b[B")
    terminal.until_shown("> api", "no output yet")
    terminal.type("w")
    terminal.until_shown("why api", "because", "next")
    terminal.type("H")
    terminal.until_shown("── health", "storage")
    terminal.type("?")
    terminal.until_shown("Confirm an action")
    terminal.type("qq")
    assert terminal.ended() == 0
    assert terminal.written.endswith(LEAVE_ALT_SCREEN.encode()) and terminal.settings == before


@pytest.mark.slow
def test_output_follows_scrolls_back_and_is_searched(here: Site) -> None:
    terminal = Terminal(here, "top")
    terminal.type("/web\r\x1b[B\r")
    terminal.until_shown("output of web", "line 500", "oops")
    terminal.type("\x1b[H")
    terminal.until_shown("line 1\n", but="line 500")
    terminal.type("/line 42\r")
    terminal.until_shown("line 42\n", "line 429\n", but="line 41")
    terminal.type("\x1b")
    terminal.until_shown("1 of 4 units", "oops")
    terminal.type("\x03")
    assert terminal.ended() == 0


def test_units_are_stopped_started_and_run(here: Site) -> None:
    pid = here.units()["web"]["pid"]
    terminal = Terminal(here, "top")
    terminal.type("/web\r")
    terminal.until_shown("1 of 4 units")
    terminal.type("\x1b[Bx")
    terminal.until_shown("Stop web? The unit stays stopped until you start it.", "hw stop web")
    terminal.type("n")
    terminal.until_shown("Enter output", but="Stop web?")
    assert here.units()["web"]["pid"] == pid
    terminal.type("xy")
    terminal.until_shown("web is stopped", "○ inactive")
    terminal.type("sy")
    terminal.until_shown("● ready")
    here.until("web", "ready")
    terminal.type("\x1b\x1b/report\r")
    terminal.until_shown("/report  1 of 4 units")
    terminal.type("\x1b[Bny")
    terminal.until_shown("counted", "exit 0")
    terminal.type("q")
    assert terminal.ended() == 0


@pytest.mark.slow
def test_the_live_view_survives_a_system_process_restart(here: Site) -> None:
    terminal = Terminal(here, "top")
    terminal.until_shown("● ready")
    here.hw("debug", "system", "hold").good()
    terminal.until_shown("the system process is restarting")
    here.hw("debug", "system", "release").good()
    terminal.until_shown("● ready", but="the system process is restarting")
    terminal.resize(60, 12)
    terminal.until_shown("q quit", "db")
    os.kill(terminal.pid, signal.SIGTERM)
    assert terminal.ended() == 143
    assert terminal.written.endswith(LEAVE_ALT_SCREEN.encode()), "the terminal is left as it was"


@pytest.mark.slow
def test_an_exception_leaves_a_clean_terminal(here: Site) -> None:
    """The message appears below the earlier content of the screen."""
    program = here.folder / "fails.py"
    program.write_text(
        "from headworks.cli.top.screen import Screen\nwith Screen():\n    raise RuntimeError('broken')\n"
    )
    terminal = Terminal(here, program=[sys.executable, str(program)])
    before = terminal.settings
    assert terminal.ended() == 1
    assert "broken" in terminal.written.decode().partition(LEAVE_ALT_SCREEN)[2]
    assert terminal.settings == before


@pytest.mark.slow
def test_top_refuses_a_missing_or_dumb_terminal(here: Site) -> None:
    assert "not a terminal" in here.hw("top").err
    terminal = Terminal(here, "top", TERM="dumb")
    terminal.until("TERM=dumb does not support cursor movement")
    assert terminal.ended() == 2


@pytest.mark.slow
def test_the_live_view_works_without_colours_and_utf8(here: Site) -> None:
    terminal = Terminal(here, "top", NO_COLOR="1", LC_ALL="C", LANG="C")
    lines = terminal.until_shown("* ready", "report")
    assert "\n".join(lines).isascii()
    assert not re.search(rb"\x1b\[[\d;]*[34]\dm", terminal.written), "no colour of letters or behind them"
    terminal.type("q")
    assert terminal.ended() == 0


@pytest.mark.slow
def test_over_ssh_the_view_takes_input_resizes_and_exits_on_disconnect(here: Site) -> None:
    with ssh_server() as (program, *login):
        settings = [f"{name}={value}" for name, value in here.environment().items() if name != "LANG"]
        command = shlex.join(["env", *settings, HW, "top"])
        terminal = Terminal(here, "-tt", *login, command, program=[program], columns=80, lines=24)
        terminal.until_shown("1 problem", "try: hw logs db --tail 50", "no port left")
        terminal.type("/web\r\x1b[Br")
        terminal.until_shown("hw restart web")
        old = here.units()["web"]["run"]
        terminal.type("y")
        terminal.until_shown("● ready", but="hw restart web")
        wait_for(lambda: here.units()["web"]["run"] != old, "another run")
        terminal.resize(110, 30)
        terminal.until_shown("line 478", "oops", "q quit")  # more than 24 lines have room for

        def remote() -> list[psutil.Process]:
            processes = with_environment("HEADWORKS_HOME", str(here.home))
            return [
                process for process in processes if process.cmdline()[-1:] == ["top"] and process.pid != terminal.pid
            ]

        assert remote()
        os.kill(terminal.pid, signal.SIGKILL)  # as when the network is lost
        terminal.hang_up()
        wait_for(lambda: not remote(), "its end")


@pytest.mark.alone
@pytest.mark.slow
def test_a_thousand_units_cost_little_while_nothing_happens() -> None:
    with site() as large, site() as small:
        for one, count in ((large, 1000), (small, 20)):
            one.up("tasks:\n" + "".join(f"  task-{number}: {{command: [echo]}}\n" for number in range(count)))
        terminal, other = Terminal(large, "top"), Terminal(small, "top")
        other.until_shown("20 units healthy", "health", "no output yet")
        terminal.until_shown("1000 units healthy", "health", "no output yet")
        processes = [psutil.Process(one.pid) for one in (terminal, other)]
        before = [sum(one.cpu_times()[:2]) for one in processes]
        time.sleep(20.0)  # the measurement interval
        many_s, few_s = (sum(one.cpu_times()[:2]) - had for one, had in zip(processes, before, strict=True))
        print(f"{many_s:.2f} s with 1,000 units, {few_s:.2f} s with 20")
        assert many_s < 3 * few_s + LISTING_TIME_FRACTION * 20.0, "only the search for new instances grows with them"
        other.type("q")
        assert other.ended() == 0
        terminal.type("q")
        assert terminal.ended() == 0
