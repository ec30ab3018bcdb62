"""Grants of a stopped platform."""

import fcntl
from pathlib import Path

import pytest

from headworks.client.find_home import known_homes
from headworks.errors import Unavailable
from headworks.home import Layout
from headworks.operations.stopped_grants import stored_grants
from headworks.system.access.registry import GrantRegistry


def test_restored_grants_are_revoked_and_resumed(tmp_path: Path) -> None:
    for name in ("ann", "bob"):
        GrantRegistry(tmp_path).add(name, "admin", token=True)
    (tmp_path / Layout.RESTORE_ID).write_text("1\n")
    stored_grants(tmp_path, revoke="bob")
    assert not GrantRegistry(tmp_path).accepted()
    stored_grants(tmp_path, resume=True)
    assert [grant.name for grant, _ in GrantRegistry(tmp_path).accepted()] == ["ann"]


def test_nothing_changes_while_the_platform_starts(tmp_path: Path) -> None:
    GrantRegistry(tmp_path).add("ann", "admin")
    (tmp_path / Layout.BOOT_FOLDER).mkdir()
    with (tmp_path / Layout.BOOT_LOCK).open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with pytest.raises(Unavailable):
            stored_grants(tmp_path, revoke="ann")
    assert GrantRegistry(tmp_path).named("ann")


def test_a_replaced_home_is_not_a_platform(tmp_path: Path) -> None:
    for name in ("plant", ".plant.replaced-20300101T000000"):
        (tmp_path / ".headworks" / name / Layout.RUNTIME).mkdir(parents=True)
    assert [home.name for home in known_homes({"HOME": str(tmp_path)})] == ["plant"]
