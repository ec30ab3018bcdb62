"""The scan for suspended processes, with real ones."""

import os
import signal
import subprocess
from collections.abc import Iterator

import pytest

from headworks.host.processes import process_tree, stat
from headworks.host.suspended_processes import SuspensionScan
from support.waiting import wait_for


@pytest.fixture
def family() -> Iterator[tuple[int, int]]:
    """A parent and its child."""
    with subprocess.Popen(["sh", "-c", "sleep 1000; true"], start_new_session=True) as parent:
        try:
            (child,) = wait_for(lambda: process_tree(parent.pid) - {parent.pid})
            wait_for(lambda: stat(child).state == "S")
            yield parent.pid, child
        finally:
            os.killpg(parent.pid, signal.SIGKILL)


def suspend(pid: int) -> None:
    os.kill(pid, signal.SIGSTOP)
    wait_for(lambda: stat(pid).state == "T")


def test_a_descendant_is_found_at_the_second_scan_and_can_be_resumed(family: tuple[int, int]) -> None:
    (parent, child), scan = family, SuspensionScan()
    suspend(child)
    assert not scan.scan({parent: "db"})
    (process,) = scan.scan({parent: "db"})
    assert (process.pid, process.subject, process.scans) == (child, "db", 2)
    process._replace(start_ticks=process.start_ticks - 1).resume()  # an earlier process with this PID
    assert scan.scan({parent: "db"})[0].scans == 3
    process.resume()
    wait_for(lambda: stat(child).state != "T")
    assert not scan.scan({parent: "db"})
    suspend(child)
    assert not scan.scan({parent: "db"})


def test_a_process_belongs_to_the_first_subject(family: tuple[int, int]) -> None:
    (parent, child), scan = family, SuspensionScan()
    suspend(child)
    scan.scan({parent: "db"})
    assert not scan.scan({child: "worker", parent: "db"})
    assert [process.subject for process in scan.scan({child: "worker", parent: "db"})] == ["worker"]
