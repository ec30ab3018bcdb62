"""Tests that need their own kernel: `./test vm`.

By default, the session builds the image if necessary and starts a machine of its own. With TEST_VM set, it attaches to
the machine that `tests/vm/machine up` started there, and reboots it only if TEST_VM_REBOOT=1.
"""

import fcntl
import os
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import IO

import pytest

from support.vm import Vm

TEST_TIMEOUT_S = 2400


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Run the reboot last, after the other modules have registered their checks."""
    directory = Path(__file__).parent
    items.sort(key=lambda item: item.path == directory / "test_reboot.py")
    for item in items:
        if item.path.parent == directory:
            item.add_marker(pytest.mark.timeout(TEST_TIMEOUT_S))


@pytest.fixture(scope="session")
def vm_directory() -> Iterator[Path]:
    if attached := os.environ.get("TEST_VM"):
        yield Path(attached)
        return
    with TemporaryDirectory(prefix="hw-vm-") as directory:
        machine = Vm(Path(directory))
        try:
            machine.control("build")
            machine.control("up")
            yield machine.directory
        finally:
            machine.control("down")


@pytest.fixture(scope="session")
def vm_lock(vm_directory: Path) -> Iterator[IO[str]]:
    with (vm_directory / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_SH)
        yield lock


@pytest.fixture(scope="session")
def vm(vm_directory: Path, vm_lock: IO[str]) -> Iterator[Vm]:
    machine = Vm(vm_directory)
    machine.install_checkout()
    with machine.cleanups:
        yield machine


@pytest.fixture
def exclusive_vm(vm: Vm, vm_lock: IO[str]) -> Iterator[Vm]:
    """The machine, once no other session uses it."""
    if os.environ.get("TEST_VM") and os.environ.get("TEST_VM_REBOOT") != "1":
        pytest.skip("set TEST_VM_REBOOT=1 to reboot an attached machine")
    fcntl.flock(vm_lock, fcntl.LOCK_EX)
    yield vm
    fcntl.flock(vm_lock, fcntl.LOCK_SH)
