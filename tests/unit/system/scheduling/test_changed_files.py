"""Detecting changes to watched files and directories, once the files have settled."""

import os
import time
from pathlib import Path

from headworks.model.events import FilesChanged
from headworks.model.specs import Watch
from headworks.model.state import Now
from headworks.system.scheduling.changed_files import ChangedFiles


class Looks:
    """Scans one directory on a fake clock."""

    def __init__(self, folder: Path) -> None:
        self.files = ChangedFiles("main/web", Watch(((f"{folder}/", "**/*.toml"),), settle_s=1.0))
        self.is_known = False

    def at(self, steady: float) -> FilesChanged | None:
        event = self.files.poll(Now(steady, time.time()), is_known=self.is_known)
        self.is_known = self.is_known or event is not None
        return event


def names(event: FilesChanged | None) -> list[str]:
    assert event is not None
    return [os.path.basename(name) for name in event.names]


def test_file_changes_are_debounced(tmp_path: Path) -> None:
    looks = Looks(tmp_path)
    (tmp_path / "a.toml").write_text("1")
    assert names(looks.at(10.0)) == [], "the first look comes at once"
    for number in range(5):
        (tmp_path / f"{number}.toml").write_text("1")
        assert looks.at(11.0 + number / 2) is None
    assert looks.at(13.9) is None
    assert names(looks.at(14.0)) == [f"{number}.toml" for number in range(5)]
    assert looks.at(99.0) is None


def test_every_kind_of_file_change_is_detected(tmp_path: Path) -> None:
    looks, file = Looks(tmp_path), tmp_path / "below" / "a.toml"
    file.parent.mkdir()
    file.write_text("1")
    first = looks.at(10.0)
    file.write_text("22")  # in place
    assert looks.at(20.0) is None
    assert names(looks.at(22.0)) == ["a.toml"]
    (tmp_path / "new").write_text("33")
    os.replace(tmp_path / "new", file)
    looks.at(30.0)
    assert names(looks.at(32.0)) == ["a.toml"]
    before = time.time()
    file.unlink()
    looks.at(40.0)
    gone = looks.at(42.0)
    assert names(gone) == ["a.toml"]
    assert first and gone and gone.at >= before and gone.digest != first.digest


def test_an_unavailable_directory_counts_as_unchanged(tmp_path: Path) -> None:
    (tmp_path / "config").mkdir()
    (tmp_path / "config" / "a.toml").write_text("1")
    looks = Looks(tmp_path / "config")
    assert looks.at(10.0)
    (tmp_path / "config").rename(tmp_path / "away")
    assert (looks.at(20.0), looks.at(30.0)) == (None, None)
    (tmp_path / "away").rename(tmp_path / "config")
    assert (looks.at(40.0), looks.at(50.0)) == (None, None)


def test_a_directory_is_watched_recursively(tmp_path: Path) -> None:
    files = ChangedFiles("main/web", Watch(((f"{tmp_path}/", "config"),), settle_s=1.0))
    assert files.poll(Now(10.0, time.time()), is_known=False)
    (tmp_path / "config" / "below").mkdir(parents=True)  # it may come later
    (tmp_path / "config" / "below" / "a.toml").write_text("1")
    assert files.poll(Now(20.0, time.time()), is_known=True) is None
    assert names(files.poll(Now(22.0, time.time()), is_known=True)) == ["a.toml"]
