"""`hw up` as the command of a container."""

import os
import signal
import subprocess

import psutil
import pytest

from headworks.cli.context import CliContext
from headworks.cli.foreground import output_on_failure
from support.cli import HW, site
from support.waiting import TIMEOUT_S, wait_for

UNITS = """
services:
  db: {command: [sh, run.sh, db, "0"]}
  web: {command: [sh, run.sh, web, "1"], depends_on: [db]}
"""
SCRIPT = 'trap \'sleep $2; echo "$1 saved" | tee -a saved; exit\' TERM; echo "$1 runs"; while :; do sleep 0.1; done'


def test_an_interrupted_start_prints_the_output_so_far(capfd):
    with site() as here:
        here.write("services: {db: {command: [sh, -c, 'echo db runs; exec sleep 600']}}")
        here.hw("up", ".", "-d")
        wait_for(lambda: "db runs" in here.hw("logs", "db").out)
        here.hw("down")
        cli = CliContext()
        cli.home_given = str(here.home)
        with pytest.raises(KeyboardInterrupt), output_on_failure(cli, 0):
            raise KeyboardInterrupt
        assert capfd.readouterr().out.count("db runs") == 1


@pytest.mark.parametrize("is_init", [False, True])
def test_sigterm_stops_the_units_in_order_and_their_output_is_printed(is_init):
    namespace = ["unshare", *(["--map-root-user"] if os.geteuid() else []), "-pf", "--kill-child", "--mount-proc"]
    with site() as here, (log := here.root / "log").open("w") as output:
        here.write(UNITS)
        (here.folder / "run.sh").write_text(SCRIPT)
        with_orphan = ["sh", "-c", 'sleep 600 & exec "$0" up .', HW]
        command = [*namespace, *with_orphan] if is_init else [HW, "up", ".", "--foreground"]
        with subprocess.Popen(command, cwd=here.folder, env=here.environment(), stdout=output) as process:
            try:
                wait_for(lambda: "web runs" in log.read_text() and "db runs" in log.read_text())
                main = psutil.Process(process.pid)
                if is_init:
                    (main,) = main.children()
                    (orphan,) = (child for child in main.children() if child.name() == "sleep")
                    orphan.kill()
                    wait_for(lambda: not orphan.is_running())
                else:
                    assert here.hw("up", "--foreground").code == 2
                main.send_signal(signal.SIGTERM)
                main.send_signal(signal.SIGINT)
                assert process.wait(TIMEOUT_S) == 0
            finally:
                process.kill()
        assert (here.folder / "saved").read_text() == "web saved\ndb saved\n"
        assert log.read_text().count("web saved") == log.read_text().count("db saved") == 1
