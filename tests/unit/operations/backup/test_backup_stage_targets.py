"""A backup has the local targets of stages as of its instant, and a restore puts them back."""

import json
import shutil
import sqlite3
import tarfile
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pyarrow.parquet as pq
import pytest

from headworks.config import load
from headworks.connectors.parquet.runtime.target import ParquetTarget
from headworks.home import Layout
from headworks.host.offsite_status import gap_conditions
from headworks.model.stage.positions import Position
from headworks.model.state import State
from headworks.operations.applied_files import note_files
from headworks.operations.backup import writing
from headworks.operations.backup.archive import DESCRIPTION
from headworks.operations.backup.archive_file import back_up
from headworks.operations.backup.progress import Progress
from headworks.operations.backup.report import SavedTarget
from headworks.operations.backup.restoring import restore
from headworks.operations.backup.target_placement import TargetPlacement
from headworks.streams.log.record_batch import Record


class Plant:
    """A stopped home whose stage has a table and an archive."""

    def __init__(self, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.root, self.home, self.folder = root, root / "home", root / "site"
        self.database, self.archive = self.folder / "plant.db", self.folder / "archive"
        self.messages: list[str] = []
        self._monkeypatch = monkeypatch
        (self.home / Layout.SYSTEM_FOLDER).mkdir(parents=True)
        self.folder.mkdir()

    def declare(self, database: str = "plant.db", archive: str = "archive") -> None:
        self.database, self.archive = (self.folder / database).resolve(), (self.folder / archive).resolve()
        targets = json.dumps([f"sqlite:{database}?table=rows", f"parquet:{archive}"])
        text = f"platform: p\ntopics: {{readings: {{}}}}\nstages: {{out: {{from: readings, to: {targets}}}}}"
        (self.folder / "platform.yaml").write_text(text)
        loaded = load(self.folder)
        note_files(self.home, loaded)
        self._monkeypatch.setattr(writing, "stored_state", lambda home: State(spec=loaded.spec))
        self.commit()

    def commit(self) -> None:
        """Add a row to both targets."""
        self.database.parent.mkdir(parents=True, exist_ok=True)
        with closing(sqlite3.connect(self.database)) as database:
            database.executescript(
                "pragma journal_mode = wal; create table if not exists rows (n); insert into rows values (1)"
            )
        with closing(ParquetTarget(str(self.archive), "out")) as target:
            target.open("", [0])
            offset = target.written[0].offset if target.written else 0
            target.write([Record(timestamp_ms=1000, value=b'{"n": 1}')], {0: Position(offset + 1)})
            target.flush()

    def counts(self) -> tuple[int, int, int]:
        """The rows of the table and of the archive, and the archive's position."""
        with closing(sqlite3.connect(self.database)) as database:
            (rows,) = database.execute("select count(*) from rows").fetchone()
        archived = sum(pq.read_metadata(path).num_rows for path in self.archive.glob("*.parquet"))
        return rows, archived, ParquetTarget(str(self.archive), "out").load()[0].offset

    def back_up(self, *exclude: str, after_instant: Callable[[], object] = lambda: None) -> dict:
        class LateProgress(Progress):
            def begin(self, activity: str) -> None:
                if activity == "saving the platform":
                    after_instant()

        return back_up(self.home, self.root / "backup.tar", overwrite=True, exclude=exclude, progress=LateProgress())

    def restore(self, *, replaces: bool = False, into: Path | None = None) -> bool:
        copy = self.root / "copy"
        targets = [SavedTarget(**target) for target in restore(self.root / "backup.tar", copy)["targets"]]
        placement = TargetPlacement(
            copy, str(self.home), str(into or self.folder), lambda text, _: self.messages.append(text)
        )
        return placement.put_back(targets, replaces=replaces)


@pytest.fixture
def plant(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Plant:
    return Plant(tmp_path, monkeypatch)


@pytest.mark.parametrize("paths", [("plant.db", "archive"), ("../disk/a/plant.db", "../disk/a"), ("plant.db", ".")])
def test_targets_are_restored_without_the_commits_after_the_instant(plant: Plant, paths: tuple[str, str]) -> None:
    plant.declare(*paths)
    backup = plant.back_up(after_instant=plant.commit)
    assert backup["complete"] and not backup["omitted"] and plant.counts() == (2, 2, 2)
    for name in ("site", "disk"):
        shutil.rmtree(plant.root / name, ignore_errors=True)
    assert plant.restore()
    assert plant.counts() == (1, 1, 1)


def test_targets_in_the_home_are_saved_at_the_instant_and_move_with_it(plant: Plant) -> None:
    plant.declare(f"{plant.home}/tables/plant.db", f"{plant.home}/volumes/main/out")
    assert plant.back_up(after_instant=plant.commit)["complete"]
    assert plant.restore()
    plant.database, plant.archive = plant.root / "copy/tables/plant.db", plant.root / "copy/volumes/main/out"
    assert plant.counts() == (1, 1, 1)


def test_targets_move_with_the_directory_of_the_configuration(plant: Plant) -> None:
    plant.declare()
    plant.back_up()
    plant.commit()
    assert plant.restore(into=plant.root / "new")
    assert plant.counts() == (2, 2, 2)
    plant.database, plant.archive = plant.root / "new/plant.db", plant.root / "new/archive"
    assert plant.counts() == (1, 1, 1)


@pytest.mark.parametrize("replaces", [False, True])
def test_newer_targets_are_kept_or_set_aside(plant: Plant, *, replaces: bool) -> None:
    plant.declare()
    plant.back_up()
    plant.commit()
    (plant.archive / "notes.txt").touch()
    assert plant.restore(replaces=replaces)
    assert (plant.archive / "notes.txt").exists()
    assert [message.startswith("kept the existing") for message in plant.messages] == [not replaces] * 2
    if replaces:
        assert plant.counts() == (1, 1, 1)
        (plant.database,) = plant.folder.glob("plant.db.before-restore-*/plant.db")
        (plant.archive,) = plant.folder.glob("archive.before-restore-*")
    assert plant.counts() == (2, 2, 2)


def test_a_log_without_its_database_is_not_applied_to_the_restored_one(plant: Plant) -> None:
    plant.declare()
    plant.back_up()
    plant.database.rename(plant.folder / "plant.db-wal")
    assert plant.restore()
    assert not (plant.folder / "plant.db-wal").exists() and plant.counts() == (1, 1, 1)


def test_a_target_that_cannot_be_put_back_fails_the_restore(plant: Plant) -> None:
    plant.declare()
    plant.back_up()
    (plant.root / "file").touch()
    assert not plant.restore(into=plant.root / "file/new")
    assert all(message.startswith("cannot restore") for message in plant.messages)


@pytest.mark.parametrize("pattern", ["./plant.db", "/*/plant.db"])
def test_an_unsaved_target_is_a_condition_until_it_is_excluded(plant: Plant, pattern: str) -> None:
    plant.declare()
    plant.database.unlink()
    plant.database.symlink_to("plant.db")
    assert not plant.back_up()["complete"]
    (condition,) = gap_conditions(plant.home)
    assert f"{plant.database} is missing" in condition.text
    backup = plant.back_up(pattern)
    assert backup["complete"] and [omission["name"] for omission in backup["omitted"]] == [pattern]
    assert not list(gap_conditions(plant.home))


def test_a_backup_file_names_the_skipped_files_and_its_secrets(plant: Plant) -> None:
    plant.declare()
    for name in ("platform.schema.json", "notes.txt", "archive/index.html"):
        (plant.folder / name).touch()
    backup = back_up(plant.home, plant.folder / "backup.tar", overwrite=False)
    assert [omission["name"] for omission in backup["omitted"]] == [f"archive, notes.txt in {plant.folder}"]
    with tarfile.open(plant.folder / "backup.tar") as archive:
        assert b"contains the secrets" in archive.extractfile(DESCRIPTION).read()


def test_the_other_targets_are_restored_after_one_that_was_not_saved(plant: Plant) -> None:
    plant.declare()
    plant.database.unlink()
    plant.database.symlink_to("plant.db")
    plant.back_up()
    shutil.rmtree(plant.folder)
    assert plant.restore()
    assert plant.messages == [f"restored {plant.archive}"]
