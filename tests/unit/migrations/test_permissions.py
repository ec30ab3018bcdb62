"""The homes of the 0.1.0 preview were open to other users."""

import os
from pathlib import Path

from headworks.migrations.permissions import close_to_others

DAMAGED = "runtime/units/main/web/0/log.damaged.1"
OPEN = ("data/t-0", "metadata", "runtime/store/changes", "runtime/boot/requests", "runtime/units/main/web/0/log")


def mode(path: Path) -> int:
    return path.stat().st_mode & 0o777


def test_an_older_home_is_restricted_once_and_stays_traversable(tmp_path: Path) -> None:
    old = os.umask(0o022)
    try:
        for name in (*OPEN, "runtime/units/main/web/0/stdio", DAMAGED, "runtime/channel"):
            (tmp_path / name).mkdir(parents=True)
    finally:
        os.umask(old)
    close_to_others(tmp_path)
    closed = ["data", "metadata", "runtime/store", "runtime/boot/requests"]
    closed += ["runtime/units/main/web/0/log", "runtime/units/main/web/0/stdio", DAMAGED]
    assert {name: mode(tmp_path / name) for name in closed} == dict.fromkeys(closed, 0o700)
    assert mode(tmp_path / "runtime") == mode(tmp_path / "runtime/boot") == mode(tmp_path / "runtime/channel") == 0o755
    assert mode(tmp_path / "runtime/units") == 0o711, "units of other users pass here"
    close_to_others(tmp_path)
    assert mode(tmp_path / "runtime/units") == 0o711


def test_a_directory_gains_no_permissions(tmp_path: Path) -> None:
    (tmp_path / "metadata").mkdir()
    (tmp_path / "metadata").chmod(0o550)
    close_to_others(tmp_path)
    assert mode(tmp_path / "metadata") == 0o500
