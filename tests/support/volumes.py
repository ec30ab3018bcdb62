"""Real sized volumes on loop devices."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from headworks.host.volumes.allocations import RECORD, Allocation, read_allocation
from support.cli import Done, Site
from support.ports import own_folder


def allocation_pool() -> Iterator[Path]:
    """The body of a fixture that provides a temporary directory for allocations."""
    if os.geteuid() != 0 or not os.access("/dev/loop-control", os.W_OK) or not os.access("/sys/block", os.W_OK):
        pytest.skip("needs root and loop devices")
    root = own_folder()
    root.chmod(0o755)
    yield root
    for path in list(root.glob(f"*/*/{RECORD}")):
        record = read_allocation(path.parent)
        assert record is not None
        allocation = Allocation(path.parent, record)
        subprocess.run(["umount", "--lazy", allocation.target.parent], check=False, capture_output=True)
        allocation.storage.remove()  # succeeds even if another test's mount namespace has inherited the mount
    shutil.rmtree(root)


def apply(here: Site, pool: Path, *arguments: str) -> Done:
    return here.hw("volume", "apply", "--no-systemd", "--directory", str(pool), *arguments)


def listed(here: Site) -> Any:
    return here.hw("volume", "ls", "--json").good().json["volumes"]
