"""A Parquet archive that commits during a backup is saved with exactly the rows before its position."""

import os
import tarfile
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pyarrow.parquet as pq
import pytest

from headworks.connectors.parquet.runtime.target import ParquetTarget
from headworks.model.stage.positions import Position
from headworks.operations.backup.archive import Archive
from headworks.operations.backup.exclusions import Exclusions
from headworks.operations.backup.report import Report
from headworks.operations.backup.stage_targets import StageTargets
from headworks.operations.backup.user_files import UserFiles
from headworks.streams.log.record_batch import Record

DATA = "modules/shop/data"


@pytest.fixture
def target(tmp_path: Path) -> Iterator[ParquetTarget]:
    with closing(ParquetTarget(str(tmp_path / DATA), "archive")) as target:
        target.open("", [0])
        yield target


def commit(target: ParquetTarget) -> None:
    offset = target.written[0].offset if target.written else 0
    target.write([Record(timestamp_ms=1000, value=b'{"n": %d}' % offset)], {0: Position(offset + 1)})
    target.flush()


def changed_files(home: Path, after_listing: Callable[[], object]) -> list[str]:
    """Back up the user files, and extract them into `copy`."""

    class BusyArchive(Archive):
        def add_directory(self, name: str, status: os.stat_result | None = None, mode: int = 0o711) -> None:
            if name == DATA and status is not None:
                after_listing()
            super().add_directory(name, status, mode)

    report = Report()
    with tarfile.open(home / "backup.tar", "w") as tar:
        UserFiles(home, BusyArchive(tar, home), Exclusions(report, ()), set(), StageTargets(home, None, report)).save()
    with tarfile.open(home / "backup.tar") as tar:
        tar.extraction_filter = lambda member, _: member
        tar.extractall(home / "copy")
    return report.changed


def check_copy(home: Path) -> None:
    copy = home / "copy" / DATA
    rows = [n for path in sorted(copy.glob("*.parquet")) for n in pq.ParquetFile(path).read()["n"].to_pylist()]
    assert rows == list(range(ParquetTarget(str(copy), "archive").load()[0].offset))


@pytest.mark.parametrize("temporary", [".archive.new", ".archive.last.new"])
def test_a_commit_after_the_listing_is_left_out(tmp_path: Path, target: ParquetTarget, temporary: str) -> None:
    commit(target)
    (tmp_path / DATA / temporary).touch()
    assert not changed_files(tmp_path, lambda: commit(target))
    check_copy(tmp_path)


def test_a_first_commit_may_be_half_done(tmp_path: Path, target: ParquetTarget) -> None:
    commit(target)
    (tmp_path / DATA / ".archive.last").unlink()
    os.link(tmp_path / DATA / "archive-000000001.parquet", tmp_path / DATA / ".archive.new")
    assert not changed_files(tmp_path, lambda: commit(target))
    check_copy(tmp_path)


def test_commits_during_a_listing_leave_no_gap(
    tmp_path: Path, target: ParquetTarget, monkeypatch: pytest.MonkeyPatch
) -> None:
    listdir = os.listdir

    def racing_listdir(path: Path) -> list[str]:
        if path != tmp_path / DATA:
            return listdir(path)
        commit(target)
        missed = max(listdir(path))
        commit(target)
        return [name for name in listdir(path) if name != missed]

    monkeypatch.setattr(os, "listdir", racing_listdir)
    assert not changed_files(tmp_path, lambda: None)
    check_copy(tmp_path)


def test_similar_files_of_other_programs_are_saved_and_checked(tmp_path: Path, target: ParquetTarget) -> None:
    commit(target)
    for name in (".job.lock", ".job.last", ".job.new"):
        (tmp_path / DATA / name).write_text("old")
    assert changed_files(tmp_path, lambda: (tmp_path / DATA / ".job.last").write_text("newer")) == [f"{DATA}/.job.last"]
    assert (tmp_path / "copy" / DATA / ".job.new").exists()
