"""Detecting when a file in a directory is complete. The time is an argument, so no test sleeps."""

import os
import sys
from pathlib import Path
from types import FrameType
from typing import Any

from headworks.core.scheduling.data_triggers import updated_input
from headworks.host.folder_scanner import NAMES_PER_S, CompleteFile, FolderScanner
from headworks.host.number_set import NumberSet
from headworks.model.scheduling.trigger_input import InputItem, WatchedInput, mark
from headworks.model.scheduling.triggers import File
from headworks.model.state import Now, State, TriggerState
from headworks.system.scheduling.new_files import STORED_MARKS_MAX, FolderWatch, clear, marks_directory


def test_a_file_is_incomplete_while_its_writer_pauses_for_three_seconds(tmp_path: Path) -> None:
    folder, file = FolderScanner(f"{tmp_path}/", "*.csv", stable_s=5.0), tmp_path / "a.csv"
    file.write_text("half")
    os.utime(file, (1, 1))  # a preserved mtime does not show that a copy is complete
    assert _complete(folder, 0.0) == _complete(folder, 3.0) == []
    file.write_text("half and half")
    assert _complete(folder, 3.1) == _complete(folder, 8.0) == []
    assert _complete(folder, 8.2) == ["a.csv"]


def _complete(folder: FolderScanner, steady: float) -> list[str]:
    scanned = folder.scan(steady, lambda mark: False, 500)
    assert scanned is not None
    return sorted(arrival.path for arrival in scanned)


def test_small_files_directories_and_unmatched_names_are_ignored(tmp_path: Path) -> None:
    folder = FolderScanner(f"{tmp_path}/", "**/*.csv", stable_s=0.0, size_min=3)
    (tmp_path / "deep/er.csv").mkdir(parents=True)
    for name, text in {"a.csv": "12", "b.csv": "123", "c.txt": "123", ".d.csv": "123", "deep/e.csv": "123"}.items():
        (tmp_path / name).write_text(text)
    assert _complete(folder, 0.0) == ["b.csv", "deep/e.csv"]


def test_an_unavailable_directory_does_not_affect_file_state(tmp_path: Path) -> None:
    inbox = tmp_path / "inbox"
    inbox.mkdir()
    (inbox / "a.csv").write_text("1")
    watch = FolderWatch(tmp_path, "main/a", File(folder=f"{inbox}/", pattern="*.csv", stable_s=0.0))
    event = watch.poll(None, Now(1.0, 1e9))
    assert event is not None and [arrival.place for arrival in event.found] == ["a.csv"]
    watched = updated_input(event, WatchedInput(last_at=1.0), Now(1.0, 1e9))
    inbox.rename(tmp_path / "away")
    assert watch.poll(watched, Now(2.0, 1e9)) is None
    (tmp_path / "away").rename(inbox)
    assert watch.poll(watched, Now(3.0, 1e9)) is None
    (inbox / "a.csv").unlink()
    event = watch.poll(watched, Now(4.0, 1e9))
    assert event is not None and len(event.gone) == 1 and updated_input(event, watched, Now(4.0, 1e9)).pending == ()


class _Large:
    """A directory too large to check in full at each scan. Each file found gets its run immediately."""

    def __init__(self, path: Path, stable_s: float = 0.0) -> None:
        for number in range(2 * NAMES_PER_S):
            (path / f"{number}.old").touch()
        self.path, self.seen = path, set[int]()
        self.folder = FolderScanner(f"{path}/", "*", stable_s)
        self.seen |= {arrival.mark for at in (0.0, stable_s) for arrival in self.look(at)}

    def look(self, steady: float) -> list[CompleteFile]:
        scanned = self.folder.scan(steady, self.seen.__contains__, 10_000)
        assert scanned is not None
        return scanned

    def names(self, steady: float) -> list[str]:
        return [arrival.path for arrival in self.look(steady)]


def test_a_file_created_during_the_last_scan_is_found(tmp_path: Path) -> None:
    large, before = _Large(tmp_path), tmp_path.stat()
    (tmp_path / "new").touch()
    os.utime(tmp_path, ns=(before.st_atime_ns, before.st_mtime_ns))  # as on a disk that counts whole seconds
    assert large.names(1.0) == ["new"]


def test_a_file_that_is_written_again_before_its_run_is_new(tmp_path: Path) -> None:
    large = _Large(tmp_path)
    (tmp_path / "new").write_text("one")
    (arrival,) = large.look(0.5)
    large.seen.add(arrival.mark)
    (tmp_path / "new").write_text("another")
    assert not large.folder.is_unchanged("new", lambda mark: mark == arrival.mark)
    assert large.names(1.0) == ["new"]


def test_the_settle_time_starts_at_the_scan_that_saw_the_change(tmp_path: Path) -> None:
    large = _Large(tmp_path, stable_s=1.0)
    (tmp_path / "new").write_text("half")
    assert large.names(1.5) == []
    (tmp_path / "new").write_text("half and half")
    assert large.names(1.8) == []
    assert large.names(2.6) == [], "1.1 s after it came, and 0.8 s after its change was seen"
    assert large.names(2.9) == ["new"]


def test_only_marks_that_no_trigger_needs_are_removed(tmp_path: Path) -> None:
    for name in ("needed", "useless"):
        NumberSet([1, 2]).write(marks_directory(tmp_path) / name)
    state = State(trigger_states={"main/a": TriggerState("main/a", watched={"file": WatchedInput(older="needed")})})
    clear(tmp_path, state)
    assert [path.name for path in marks_directory(tmp_path).iterdir()] == ["needed"]
    assert list(NumberSet.read(marks_directory(tmp_path) / "needed")) == [1, 2]


def test_marks_are_synced_before_the_store_references_them(tmp_path: Path) -> None:
    synced: list[str] = []

    def hook(_frame: FrameType, event: str, function: Any) -> None:
        if event == "c_call" and function.__name__ in ("fsync", "fdatasync"):
            synced.append(function.__name__)

    sys.setprofile(hook)
    try:
        NumberSet([1, 2]).write(marks_directory(tmp_path) / "marks")
    finally:
        sys.setprofile(None)
    assert len(synced) == 3, "the file, its folder, and the folder of that, which may be new"


def test_marks_of_pending_files_stay_in_the_store(tmp_path: Path) -> None:
    places = {mark(number): 0 for number in range(STORED_MARKS_MAX + 1)}
    watched = WatchedInput(places, (InputItem("waits.csv", 7, 1.0),), 1.0)
    event = FolderWatch(tmp_path, "main/a", File(folder=f"{tmp_path}/", pattern="*.csv")).poll(watched, Now(1.0, 1e9))
    assert event is not None and event.put_away is not None
    assert set(places) - set(event.put_away.marks) == {mark(7)}
