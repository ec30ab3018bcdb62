"""Detecting the exit of another process, with and without kernel support."""

import errno
import os
import subprocess
import sys

import pytest

from support import older_kernel
from support.waiting import TIMEOUT_S

WAITS = """
import asyncio, subprocess, sys, time
from headworks.native import processes
from headworks.host.process_exit import wait_for_exit

async def main():
    child = subprocess.Popen(["sleep", "1000"])
    waiting = asyncio.create_task(wait_for_exit(child.pid))
    done, _ = await asyncio.wait([waiting], timeout=0.2)
    lived = not done and not processes.wait_for_exit(child.pid, 0.0)
    child.kill()
    await waiting
    print(lived, processes.wait_for_exit(child.pid, 5.0))
    child.wait()
    await wait_for_exit(child.pid)

asyncio.run(main())
"""


@pytest.mark.parametrize("error", [0, errno.ENOSYS, errno.EPERM])
def test_a_process_exit_is_detected(error: int) -> None:
    lacking = [sys.executable, older_kernel.__file__, str(error), older_kernel.PIDFD_CALLS] if error else []
    command = [*lacking, sys.executable, "-c", WAITS]
    done = subprocess.run(command, env=os.environ, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert (done.stdout, done.stderr) == ("True True\n", "")
