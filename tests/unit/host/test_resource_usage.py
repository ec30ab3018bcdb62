"""The usage of one run is found without reading the files of all processes."""

import subprocess
from contextlib import ExitStack

import psutil

from headworks.host.resource_usage import sample
from support.processes import end_tree
from support.waiting import wait_for

# A child, an orphan in the same session, and a child in a session of its own that has a child.
FAMILY = "sleep 600 & (sleep 600 & echo $!); setsid sh -c 'sleep 600 & exec sleep 600' & exec sleep 600"


def test_single_run_and_full_scans_find_the_same_processes() -> None:
    with ExitStack() as ending:
        main = ending.enter_context(
            subprocess.Popen(["sh", "-c", FAMILY], start_new_session=True, stdout=subprocess.PIPE)
        )
        ending.callback(end_tree, main.pid)
        ending.callback(end_tree, int(main.stdout.readline()))
        no_processes = range(1 << 23, (1 << 23) + len(psutil.pids()))  # so many runs, that all of /proc is read
        wait_for(lambda: sample([main.pid, *no_processes])[main.pid].processes == 5, "all five")
        wait_for(lambda: sample([main.pid]) == sample([main.pid, *no_processes]), "the same usage")
