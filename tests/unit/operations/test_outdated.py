"""Services that run with an outdated file or secret are reported."""

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from headworks.config import load
from headworks.config.reading.applied_from import AppliedFrom, state_of
from headworks.operations.applied_files import files_read
from headworks.operations.drift import sentences
from support.waiting import wait_for


def test_files_are_mapped_to_the_services_that_read_them(tmp_path: Path) -> None:
    (tmp_path / "platform.yaml").write_text(
        """
version: 2
platform: p
vars: {motto: "${file:motto.txt}"}
services:
  web: {command: [serve, "${file:/etc/words}"], env: {MOTTO: "${motto}", KEY: "${secret:key:-none}"}}
  api: {command: [serve], env: {MOTTO: "${motto}", HOW: "${env:NO_SUCH:-${secret:how}}", PLAIN: x}}
tasks:
  load: {command: [load], env: {MOTTO: "${motto}"}}
"""
    )
    home = tmp_path / "home"
    assert files_read(home, load([tmp_path]).spec.units.values()) == {
        "/etc/words": ["main/web"],
        f"{tmp_path}/motto.txt": ["main/web", "main/api"],
        f"{home}/secrets/key": ["main/web"],
        f"{home}/secrets/how": ["main/api"],
    }


def entry(name: str, started_at: float | None, instance: int | None = None) -> dict[str, Any]:
    pid = None if started_at is None else 41
    return {"app": "main", "name": name, "instance": instance, "started_at": started_at, "pid": pid}


def test_only_services_started_before_the_change_are_outdated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    file = tmp_path / "motto"
    file.touch()
    changed_at = os.stat(file).st_ctime
    readers = ("main/old", "main/new", "main/down", "main/mixed", "main/soon")
    noted = AppliedFrom(reads={str(file): readers, "/no/such/file": ("main/old",)})
    units = [
        entry("old", changed_at - 1),
        entry("new", changed_at + 1),
        entry("down", None),
        entry("mixed", changed_at + 1, 1),
        entry("mixed", changed_at - 1, 2),
        entry("soon", changed_at - 1),
    ]
    assert list(sentences(noted, units, {"main/soon"})) == [
        "motto has changed, but old, mixed still run with the old contents; run `hw restart old mixed`"
    ]
    assert list(sentences(noted, units[1:3], ())) == []


def test_a_file_moved_out_and_back_counts_as_unchanged(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    file, away = tmp_path / ".env", tmp_path / "away"
    file.write_text("A=1")
    before = state_of(str(file))
    noted = AppliedFrom(reads={str(file): ("main/web",)}, states={str(file): before})
    since = before.changed_at + 1e-4

    def told() -> list[str]:
        return list(sentences(noted, [entry("web", since)], ()))

    def until_later(change: Callable[[], object]) -> None:
        """The clock of a file system is coarse."""
        wait_for(lambda: (change(), os.stat(file).st_ctime > since)[1], "a later time of change")

    until_later(lambda: (file.rename(away), away.rename(file)))
    assert told() == []
    times = os.stat(file).st_atime_ns, os.stat(file).st_mtime_ns
    away.write_text("A=2")
    os.utime(away, ns=times)
    away.rename(file)  # another file with the old time
    assert len(told()) == 1
    noted = AppliedFrom(reads=noted.reads, states={str(file): state_of(str(file))})  # applied without a restart
    assert len(told()) == 1
