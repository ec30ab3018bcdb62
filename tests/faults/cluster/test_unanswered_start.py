"""Boot crashes before it acknowledges a start, and the node then loses the lease, although the run has started."""

import fcntl
import os
import signal

from headworks.home import Layout
from headworks.host.boot_process import start_boot
from support import exclusive
from support.boot import next_boot_dies_at
from support.machines import machines
from support.waiting import wait_for

APP = """
version: 2
app: shop
release: "1"
env: {{BEATS: {beats}}}
tasks:
  count:
    command: [python3, -IS, beats.py, "0"]
    node: any
    trigger: {{every: 1s, missed: all, overlap: buffer_all}}
"""


def test_an_unacknowledged_start_does_not_repeat_its_scheduled_time() -> None:
    with machines("first", "edge") as (first, edge):
        beats, app = first.root / "beats", first.root / "shop"
        app.mkdir()
        (app / "beats.py").write_text(exclusive.PROGRAM)
        (app / "app.yaml").write_text(APP.format(beats=beats))
        first.hw("node", "drain", "first").good()
        next_boot_dies_at(edge.home, "after_record shop/count#1")
        os.kill(edge.pid("boot"), signal.SIGKILL)
        boot = start_boot(edge.home)["pid"]
        # The system process may be waiting to start boot, too. It must be done with that before we take the lock.
        wait_for(lambda: edge.hw("status", "--json").json["boot"]["pid"] == boot, "its connection to the new boot")
        next_boot_dies_at(edge.home, "")
        store = first.pid("system")

        with (edge.home / Layout.BOOT_STARTING).open() as starting:
            fcntl.flock(starting, fcntl.LOCK_EX)  # the next boot has to wait
            first.hw("deploy", str(app)).good()
            wait_for(lambda: exclusive.lives(beats), "the first run")
            os.kill(store, signal.SIGSTOP)
            try:
                wait_for(lambda: "shop/count" in edge.hw("events", "--kind", "LeaseLost").out, "the end of the lease")
            finally:
                os.kill(store, signal.SIGCONT)

        wait_for(lambda: len(exclusive.lives(beats)) > 2, "the next runs")
        assert not exclusive.repeated(exclusive.lives(beats), "count")
