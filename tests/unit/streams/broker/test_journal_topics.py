"""Journals of other processes exposed as topics, as they are created and removed."""

import os
import shutil
from pathlib import Path
from typing import Any

import pytest

from headworks.streams.broker.journal_topics import JournalTopics
from headworks.streams.log.journal import Journal
from headworks.streams.log.log import Log
from headworks.streams.log.record_batch import Record
from support import disks


def test_a_session_may_be_removed_during_the_search_for_journals(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    runtime = tmp_path / "runtime"
    for folder in (runtime / "sessions" / "s1" / "requests", runtime / "system" / "data"):
        with Journal.open(folder) as journal:
            journal.append([Record(b"1", b"x")])
    listdir, scandir = os.listdir, os.scandir

    def gone(path: Any) -> None:
        if str(path).endswith("s1/requests"):
            monkeypatch.undo()
            shutil.rmtree(runtime / "sessions" / "s1")

    monkeypatch.setattr(os, "listdir", lambda path: (gone(path), listdir(path))[1])
    monkeypatch.setattr(os, "scandir", lambda path: (gone(path), scandir(path))[1])
    with Log.open(tmp_path / "log") as log:
        log.home = tmp_path
        JournalTopics(log).refresh()
        assert not (runtime / "sessions" / "s1").exists(), "it went while we looked"
        assert list(log.topics) == ["events", "runtime.system.data"]


def test_on_a_full_disk_the_logs_of_a_new_instance_appear_later(tmp_path: Path) -> None:
    home = tmp_path / "home"
    with disks.mounted(home, "size=8m"), Log.open(tmp_path / "log") as log:
        log.home = home
        with Journal.open(home / "runtime/units/main/web/1/log") as journal:
            journal.append([Record(b"1", b"x")])
        disks.fill(home / "filler")
        journals = JournalTopics(log)
        journals.refresh()
        assert "logs" not in log.topics
        (home / "filler").unlink()
        journals.refresh()
        assert "logs" in log.topics
