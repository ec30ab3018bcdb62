"""Directories that keep processed files: new files are found among any number, with little state per file."""

import hashlib
import os
import sys
from pathlib import Path

import msgspec
import pytest

from headworks.core.scheduling import data_triggers
from headworks.host import folder_scanner
from headworks.model.scheduling.trigger_input import InputItem, MovedMarks, WatchedInput
from headworks.model.scheduling.triggers import File
from headworks.model.state import Now
from headworks.system.scheduling import new_files
from headworks.system.scheduling.new_files import FolderWatch, marks_directory

MANY = 3_000
ENTRY_BYTES_MAX = 100_000  # the store's limit is 262,144


class Reader:
    """A trigger with its state, and a task that takes all pending files immediately."""

    def __init__(self, home: Path, inbox: Path, watched: WatchedInput | None = None, **settings: float) -> None:
        self.trigger = File(folder=f"{inbox}/", pattern="*.csv", **{"stable_s": 0.0, **settings})  # type: ignore[arg-type]
        self.watch = FolderWatch(home, "main/load", self.trigger)
        self.watched, self.steady = watched or WatchedInput(last_at=1.0), 1.0
        self.put_away: list[MovedMarks] = []

    def look(self) -> list[str]:
        """The names found by the next scan."""
        self.steady += 1.0
        now = Now(self.steady, 2e9)
        event = self.watch.poll(self.watched, now)
        if event is None:
            return []
        self.put_away += [event.put_away] if event.put_away is not None else []
        after = data_triggers.updated_input(event, self.watched, now)
        assert len(msgspec.json.encode(after)) < ENTRY_BYTES_MAX
        self.watched = msgspec.structs.replace(after, pending=())
        return [arrival.place for arrival in after.pending]

    def all(self) -> list[str]:
        """Scan until no new names appear, and return all."""
        collected, quiet = self.look(), 0
        while quiet < 3:
            more = self.look()
            collected, quiet = collected + more, 0 if more else quiet + 1
        return collected


def fill(inbox: Path, names: range) -> set[str]:
    inbox.mkdir(exist_ok=True)
    for number in names:
        (inbox / f"2026-{number:06}.csv").touch()
    return {f"2026-{number:06}.csv" for number in names}


def test_new_files_are_found_among_any_number_of_old_ones(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(folder_scanner, "WAITING_MAX", MANY // 4)
    inbox, home = tmp_path / "in", tmp_path / "home"
    names = fill(inbox, range(MANY))
    reader = Reader(home, inbox)
    collected = reader.all()
    assert len(collected) == MANY and set(collected) == names
    for name in ("2027.csv", "2025.csv"):
        (inbox / name).write_text("new")
        assert reader.look() + reader.look() == [name]
    (inbox / "2025.csv").replace(inbox / "2026-000001.csv")
    assert reader.look() + reader.look() == ["2026-000001.csv"]

    (inbox / "2026-000002.csv").write_text("written again in place")
    collected = [name for _ in range(MANY // folder_scanner.NAMES_PER_S + 1) for name in reader.look()]
    assert collected == ["2026-000002.csv"]

    after_restart = Reader(home, inbox, reader.watched)
    assert after_restart.all() == []


def test_an_idle_directory_is_rarely_scanned(tmp_path: Path) -> None:
    fill(tmp_path / "in", range(MANY))
    reader = Reader(tmp_path / "home", tmp_path / "in")
    assert len(reader.all()) == MANY
    looks = MANY // folder_scanner.NAMES_PER_S
    for _ in range(2 * looks):  # until all are known, and the directory has settled
        reader.look()
    listed: list[str] = []
    sys.addaudithook(lambda event, args: listed.append(str(args[0])) if event == "os.scandir" else None)
    for _ in range(2 * looks):
        reader.look()
    assert 1 <= sum(str(tmp_path) in path for path in listed) <= 3


def test_marks_of_moved_files_expire(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(new_files, "DELETED_MARKS_MAX", 2000)
    inbox, home = tmp_path / "in", tmp_path / "home"
    reader = Reader(home, inbox)
    for first in range(0, 8000, 1000):
        names = fill(inbox, range(first, first + 1000))
        assert set(reader.all()) == names
        for name in names:
            (inbox / name).unlink()
    kept = (
        sum(path.stat().st_size for path in marks_directory(home).iterdir() if path.name == reader.watched.older) // 8
    )
    assert 0 < kept < 4000


def test_files_processed_by_an_older_version_do_not_trigger_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(new_files, "DELETED_MARKS_MAX", -10_000)  # every spill drops the marks of deleted files
    inbox = tmp_path / "in"
    fill(inbox, range(1500))
    places = {}
    for path in inbox.iterdir():
        stat = os.stat(path)
        fingerprint = f"{path.name}\0{stat.st_ino}\0{stat.st_mtime_ns}\0{stat.st_size}"
        places[f"{int.from_bytes(hashlib.blake2b(fingerprint.encode(), digest_size=5).digest(), 'big'):x}"] = 0
    reader = Reader(tmp_path / "home", inbox, WatchedInput(places, last_at=1.0))
    assert reader.look() == [] and reader.watched.older and not reader.watched.places
    (inbox / "new.csv").touch()
    assert reader.look() + reader.look() == ["new.csv"]
    assert Reader(tmp_path / "home", inbox, reader.watched).all() == []


def test_a_pending_file_of_an_older_version_is_kept_until_it_changes(tmp_path: Path) -> None:
    (name,) = fill(tmp_path / "in", range(1))
    number = folder_scanner.mark_of(name, os.stat(tmp_path / "in" / name)) % 2**40
    watched = WatchedInput({f"{number:x}": 0}, (InputItem(name, number, 1.0),), last_at=1.0)
    watch = Reader(tmp_path / "home", tmp_path / "in").watch
    assert watch.poll(watched, Now(2.0, 2e9)) is None
    (tmp_path / "in" / name).write_text("changed")
    assert watch.poll(watched, Now(3.0, 2e9)).gone == (f"{number:x}",)


def test_long_file_names_reduce_the_pending_batch_size(tmp_path: Path) -> None:
    folder = tmp_path / "in"
    folder.mkdir()
    for number in range(600):
        (folder / f"{'x' * 200}{number:04}.csv").touch()
    reader = Reader(tmp_path / "home", folder)
    assert 250 <= len(reader.look()) < 400
    assert len(reader.all()) > 200
