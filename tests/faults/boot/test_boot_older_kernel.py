"""Boot signals and monitors processes on kernels without pidfds."""

import errno
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from support import older_kernel
from support.boot import Node
from support.processes import alive
from support.waiting import TIMEOUT_S, wait_for

START = "import sys; from headworks.host import boot_process; boot_process.start_boot(sys.argv[1])"
DEAF = "trap '' TERM; echo deaf; while :; do sleep 0.1; done"


def start(node: Node, error: int) -> None:
    """Start boot on a kernel that returns this error for unknown system calls."""
    node.install()
    lacking = [sys.executable, older_kernel.__file__, str(error), older_kernel.PIDFD_CALLS]
    subprocess.run([*lacking, sys.executable, "-c", START, node.home], timeout=TIMEOUT_S, check=True)


@pytest.mark.parametrize("error", [errno.ENOSYS, errno.EPERM])
def test_runs_are_supervised_without_pidfds(node: Node, error: int) -> None:
    start(node, error)
    pids = {}
    for number in (1, 2, 3):
        run = f"main/deaf.{number}#1"
        pids[run] = node.spawn(run, "/bin/sh", "-c", DEAF, stop={"grace_s": 0.2})
        node.says(run, "deaf")
    assert "collector" not in Path(node.home, "runtime/boot/log").read_text()

    node.ask("stop", run="main/deaf.1#1")
    assert node.end("main/deaf.1#1")["signal"] == signal.SIGKILL
    assert not alive(pids["main/deaf.1#1"])

    node.kill_boot()
    start(node, error)
    assert {run for run, state in node.runs().items() if not state["ended"]} == {"main/deaf.2#1", "main/deaf.3#1"}
    node.ask("signal", run="main/deaf.2#1", signal="KILL")
    assert node.end("main/deaf.2#1")["known"] is False
    assert node.runs()["main/deaf.3#1"]["ended"] is None and alive(pids["main/deaf.3#1"])

    boot = int(node.hello()["pid"])
    node.ask("shutdown")
    wait_for(lambda: not alive(boot), "the end of boot")
    assert not alive(pids["main/deaf.3#1"])
    assert not Path(node.home, "runtime/boot/pid").exists()
