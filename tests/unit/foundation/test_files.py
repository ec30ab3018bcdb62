"""File replacement is atomic, and leaves no temporary files."""

import os
import sys
from pathlib import Path
from types import FrameType
from typing import Any

import pytest

from headworks.foundation import files


@pytest.mark.parametrize("shared", [False, True])
def test_a_failed_replace_keeps_the_original_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, shared: bool
) -> None:
    file = tmp_path / "state.json"
    files.replace(file, b"old", durable=False, shared=shared)

    def full(*_: object) -> None:
        raise OSError(28, "No space left on device")

    with monkeypatch.context() as patch, pytest.raises(OSError, match="No space left"):
        patch.setattr(os, "fdatasync", full)
        files.replace(file, b"new", shared=shared, durable=True)
    assert [(entry.name, entry.read_bytes()) for entry in tmp_path.iterdir()] == [("state.json", b"old")]
    files.replace(file, b"new", durable=False, shared=shared)
    assert [(entry.name, entry.read_bytes()) for entry in tmp_path.iterdir()] == [("state.json", b"new")]


def test_files_that_differ_only_in_their_suffix_can_be_replaced_at_the_same_time(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "fdatasync", lambda _: files.replace(tmp_path / "1.1", b"second", durable=False))
    files.replace(tmp_path / "1.0", b"first", durable=True)
    assert {entry.name: entry.read_bytes() for entry in tmp_path.iterdir()} == {"1.0": b"first", "1.1": b"second"}


def test_a_file_with_the_longest_name_can_be_replaced(tmp_path: Path) -> None:
    file = tmp_path / f"{'ä' * 125}.json"
    files.replace(file, b"{}", durable=False)
    assert list(tmp_path.iterdir()) == [file]


def test_only_a_durable_write_is_synced(tmp_path: Path) -> None:
    calls: list[str] = []

    def hook(_frame: FrameType, event: str, function: Any) -> None:
        if event == "c_call" and function.__name__ in ("fdatasync", "replace", "fsync"):
            calls.append(function.__name__)

    sys.setprofile(hook)
    try:
        files.replace(tmp_path / "pid", b"5", durable=False)
        files.replace(tmp_path / "pid", b"6", durable=True)
    finally:
        sys.setprofile(None)
    assert calls == ["replace", "fdatasync", "replace", "fsync"], "the content, the new name, and the folder"


@pytest.mark.parametrize("shared", [False, True])
def test_a_symlink_replaces_any_existing_file(tmp_path: Path, shared: bool) -> None:
    link = tmp_path / "stdout"
    link.write_text("a file")
    for target in ("12.out", "13.out"):
        files.link(link, target, shared=shared)
        assert os.readlink(link) == target
    assert [entry.name for entry in tmp_path.iterdir()] == ["stdout"]


def test_a_streamed_file_appears_only_when_complete(tmp_path: Path) -> None:
    path = tmp_path / "1.log"
    path.write_bytes(b"old")
    with pytest.raises(KeyboardInterrupt), files.replacing(path, durable=False) as file:
        file.write(b"half")
        raise KeyboardInterrupt
    assert [(entry.name, entry.read_bytes()) for entry in tmp_path.iterdir()] == [("1.log", b"old")]
    with files.replacing(path, durable=False) as file:
        file.write(b"x" * 100_000)
        assert path.read_bytes() == b"old"
    assert [(entry.name, entry.read_bytes()) for entry in tmp_path.iterdir()] == [("1.log", b"x" * 100_000)]


def test_creating_a_file_does_not_overwrite_a_concurrent_one(tmp_path: Path) -> None:
    path = tmp_path / "plant.tar"
    with pytest.raises(FileExistsError), files.creating(path) as file:
        file.write(b"ours")
        path.write_bytes(b"theirs")
    assert [(entry.name, entry.read_bytes()) for entry in tmp_path.iterdir()] == [("plant.tar", b"theirs")]


def test_a_created_file_is_not_written_through_a_link(tmp_path: Path) -> None:
    path, other = tmp_path / "plant.tar", tmp_path / "other"
    other.write_bytes(b"other")
    files.temporary_path(path).symlink_to(other)
    with files.creating(path) as file:
        file.write(b"ours")
    assert {entry.name: entry.read_bytes() for entry in tmp_path.iterdir()} == {"plant.tar": b"ours", "other": b"other"}


def test_a_link_that_appears_just_before_the_file_is_opened_is_not_followed(tmp_path: Path) -> None:
    path, other = tmp_path / "plant.tar", tmp_path / "other"
    other.write_bytes(b"other")
    creating = files.creating(path)
    files.temporary_path(path).symlink_to(other)
    with pytest.raises(FileExistsError), creating as file:
        file.write(b"ours")
    assert {entry.name: entry.read_bytes() for entry in tmp_path.iterdir()} == {"other": b"other"}


def test_the_whole_content_is_in_the_file_when_it_is_synced(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    sizes: list[int] = []
    monkeypatch.setattr(os, "fdatasync", lambda fd: sizes.append(os.fstat(fd).st_size))
    files.replace(tmp_path / "state.json", b"short", durable=True)
    assert sizes == [5]


def test_a_link_is_replaced_after_an_attempt_that_was_killed(tmp_path: Path) -> None:
    link = tmp_path / "stdout"
    link.symlink_to("11.out")
    (tmp_path / "stdout.new").symlink_to("12.out")
    files.link(link, "13.out")
    assert {entry.name: os.readlink(entry) for entry in tmp_path.iterdir()} == {"stdout": "13.out"}


def test_the_file_name_limit_is_in_bytes(tmp_path: Path) -> None:
    path = tmp_path / ("水" * 85)
    with files.creating(path) as file:
        file.write(b"new")
    assert list(tmp_path.iterdir()) == [path]


def test_a_damaged_line_does_not_hide_the_others(tmp_path: Path) -> None:
    (tmp_path / "lines").write_bytes(b"a\xff\nb\n")
    assert files.lines_of(tmp_path / "lines")[1:] == ["b"]
