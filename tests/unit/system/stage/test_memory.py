"""The memory of stages is durable, and a change costs only its own size."""

import json
from pathlib import Path

import pytest

from headworks.home import Layout
from headworks.system.stage import memory

STAGES = {"a", "b"}


@pytest.fixture
def path(tmp_path: Path) -> Path:
    (tmp_path / Layout.STAGE_MEMORY).parent.mkdir(parents=True)
    return tmp_path / Layout.STAGE_MEMORY


def test_changes_are_appended_until_the_file_has_doubled(tmp_path: Path, path: Path) -> None:
    memory.store(tmp_path, "a", {"large": "x" * 100_000}, STAGES)
    written_bytes = 0
    for number in range(300):
        before = path.read_bytes()
        memory.store(tmp_path, "b", {"small": f"{number:01000}"}, STAGES, may_append=True)
        after = path.read_bytes()
        written_bytes += len(after.removeprefix(before))
        assert len(after) < 210_000
    assert written_bytes < 3 * 300 * 1000
    assert memory.load(tmp_path) == {"a": {"large": "x" * 100_000}, "b": {"small": f"{299:01000}"}}


def test_the_previous_release_can_read_the_file_until_the_home_is_migrated(tmp_path: Path, path: Path) -> None:
    for key in "xyz":
        memory.store(tmp_path, "a", {key: "1"}, STAGES)
    assert json.loads(path.read_text()) == {"a": dict.fromkeys("xyz", "1")}


def test_a_torn_change_loses_no_other(tmp_path: Path, path: Path) -> None:
    path.write_text(json.dumps({"a": {"old": "1"}}))
    for key in ("kept", "also kept", "torn"):
        memory.store(tmp_path, "a", {key: "2"}, STAGES, may_append=True)
    path.write_bytes(path.read_bytes()[:-3])
    memory.store(tmp_path, "b", {"new": "3"}, STAGES)
    assert memory.load(tmp_path) == {"a": {"old": "1", "kept": "2", "also kept": "2"}, "b": {"new": "3"}}


@pytest.mark.usefixtures("path")
def test_removed_stages_and_the_oldest_entries_are_dropped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(memory, "ENTRIES_MAX", 2)
    for stage, key, value in (("a", "x", "1"), ("b", "x", "1"), ("b", "y", "2"), ("b", "x", "3"), ("b", "z", "4")):
        memory.store(tmp_path, stage, {key: value}, STAGES)
    assert memory.load(tmp_path) == {"a": {"x": "1"}, "b": {"x": "3", "z": "4"}}
    memory.store(tmp_path, "b", {"z": "5"}, {"b"})
    assert memory.load(tmp_path) == {"b": {"x": "3", "z": "5"}}
