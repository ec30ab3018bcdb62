"""A backup copies user files consistently, or reports them."""

import json
import os
import sqlite3
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest

from headworks.home import Layout
from headworks.operations.backup.archive import Archive
from headworks.operations.backup.archive_file import back_up
from headworks.operations.backup.exclusions import Exclusions
from headworks.operations.backup.instant import SavedFile
from headworks.operations.backup.report import Report
from headworks.operations.backup.restoring import restore
from headworks.operations.backup.stage_targets import StageTargets
from headworks.operations.backup.user_files import UserFiles
from headworks.store.move_state import StoreEndpoint
from headworks.system.cluster.store.store_location import StoreLocation, save_store_location
from support.cli import HW

DATA = "modules/shop/data"
TRANSFERS = """
import random, sqlite3, sys, time
db = sqlite3.connect(sys.argv[1], timeout=600)
db.execute("pragma journal_mode = " + sys.argv[2])
db.execute("pragma synchronous = off")
db.execute("create table account (balance, token unique)")
with db:
    db.executemany("insert into account values (0, randomblob(300))", [()] * 10000)
print(flush=True)
while True:
    with db:
        for amount in (1, -1) * 5:
            row = (amount, random.randint(1, 10000))
            db.execute("update account set balance = balance + ?, token = randomblob(300) where rowid = ?", row)
    time.sleep(0.002)
"""


@pytest.fixture
def home(tmp_path: Path) -> Path:
    for directory in (DATA, Layout.RUNTIME):
        (tmp_path / "home" / directory).mkdir(parents=True)
    return tmp_path / "home"


@contextmanager
def writer(script: str, *arguments: str | Path) -> Iterator[None]:
    with subprocess.Popen([sys.executable, "-c", script, *arguments], stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout is not None and process.stdout.readline()
            yield
            assert process.poll() is None, "the backup must not break the writer"
        finally:
            process.kill()


def round_trip(home: Path, *exclude: str) -> dict[str, Any]:
    """Back up, and restore into the sibling `new`."""
    saved = back_up(home, home.with_name("backup.tgz"), overwrite=False, exclude=exclude)
    restored = restore(home.with_name("backup.tgz"), home.with_name("new"))
    assert all(saved[key] == restored[key] for key in ("complete", "changed", "omitted"))
    return restored


def omissions(report: dict[str, Any]) -> dict[str, bool]:
    return {omission["name"]: omission["expected"] for omission in report["omitted"]}


@pytest.mark.parametrize("journal", ["delete", "wal", "persist", "memory"])
def test_a_busy_sqlite_database_is_consistent(home: Path, journal: str) -> None:
    with writer(TRANSFERS, home / DATA / "shop #1?.log", journal):
        assert round_trip(home)["complete"]
    (copy,) = (home.with_name("new") / DATA).iterdir()
    with closing(sqlite3.connect(copy)) as database:
        assert database.execute("pragma integrity_check").fetchall() == [("ok",)]
        assert database.execute("select count(*), sum(balance) from account").fetchone() == (10000, 0)
        assert (database.execute("pragma journal_mode").fetchone() == ("wal",)) == (journal == "wal")


def test_a_damaged_database_is_copied_unchanged(home: Path) -> None:
    content = b"SQLite format 3\0" + b"x" * 5000
    (home / DATA / "shop.db").write_bytes(content)
    assert round_trip(home)["complete"]
    assert (home.with_name("new") / DATA / "shop.db").read_bytes() == content


def test_files_that_change_after_the_listing_are_reported(home: Path, tmp_path: Path) -> None:
    data = home / DATA
    for name in ("a-copied", "b-trigger", "c-modified", "d-deleted", "e-untouched"):
        (data / name).write_text("old")

    class ChangingArchive(Archive):
        def add_file(self, file: SavedFile, *, may_shrink: bool = False) -> None:
            if file.name.endswith("b-trigger"):
                for name in ("a-copied", "b-trigger", "c-modified", "f-created"):
                    (data / name).write_text("newer")
                (data / "d-deleted").unlink()
            super().add_file(file, may_shrink=may_shrink)

    os.truncate(data / "b-trigger", 3 << 20)  # shrinks while it is read
    report = Report()
    with tarfile.open(tmp_path / "backup.tar", "w") as tar:
        UserFiles(
            home, ChangingArchive(tar, tmp_path), Exclusions(report, ()), set(), StageTargets(home, None, report)
        ).save()
    assert report.changed == [f"{DATA}/{name}" for name in ("b-trigger", "c-modified", "d-deleted")]
    assert not report.is_complete


def test_a_data_directory_on_another_disk_is_saved(home: Path, tmp_path: Path) -> None:
    disk = (home / DATA).rename(tmp_path / "disk")
    (home / DATA).symlink_to(disk)
    (disk / "rows").write_text("precious")
    (disk / "latest").symlink_to("rows")
    assert round_trip(home)["complete"]
    (disk / "rows").unlink()
    assert (tmp_path / "new" / DATA / "latest").read_text() == "precious"


def test_omitted_data_is_reported(home: Path, tmp_path: Path) -> None:
    for directory in (home / "pg", home / ".cache", home / "scratch", home / "modules/blog", tmp_path / "photos"):
        directory.mkdir()
    (home / DATA / "photos").symlink_to(tmp_path / "photos")
    (home / "modules/blog/data").symlink_to(tmp_path / "unmounted")
    report = round_trip(home, "scratch")
    assert not report["complete"]
    unexpected = dict.fromkeys(("pg", f"{DATA}/photos", "modules/blog/data"), False)
    assert omissions(report) == {**unexpected, ".cache": True, "scratch": True}


def test_an_external_store_is_named_without_its_password(home: Path) -> None:
    save_store_location(home, StoreLocation(StoreEndpoint(1, "etcd://root:sesame@127.0.0.1:2379")))
    (home / Layout.NODE_IDENTITY).write_text("{}")
    report = round_trip(home)
    assert omissions(report) == {"shared store": True, "other nodes": True}
    assert "etcd" in str(report["omitted"]) and "sesame" not in str(report)


def test_unreadable_data_makes_the_backup_incomplete(home: Path) -> None:
    for name in ("closed/file", "secret", "readable"):
        (home / DATA / name).parent.mkdir(exist_ok=True)
        (home / DATA / name).write_text("content")
    for name in ("closed", "secret"):
        (home / DATA / name).chmod(0)
    without_override = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"] * (os.geteuid() == 0)
    command = [*without_override, HW, "--home", home, "backup", home.with_name("backup.tar"), "--json"]
    result = subprocess.run(command, capture_output=True, check=False)
    (home / DATA / "closed").chmod(0o700)
    assert result.returncode == 3, result.stderr
    assert omissions(json.loads(result.stdout)) == {f"{DATA}/closed": False, f"{DATA}/secret": False}
    assert restore(home.with_name("backup.tar"), home.with_name("new"))["complete"] is False
    assert os.listdir(home.with_name("new") / DATA) == ["readable"]


def test_hard_links_setgid_bits_and_fifos_are_expected_omissions(home: Path) -> None:
    (home / DATA / "rows").write_text("content")
    os.link(home / DATA / "rows", home / DATA / "link")
    os.mkfifo(home / DATA / "pipe")
    (home / DATA).chmod(0o2770)
    features = ("hard links", "setuid and setgid bits", "FIFOs")
    assert omissions(round_trip(home)) == {f"{feature} in {DATA}": True for feature in features}


def test_the_hard_links_of_an_import_are_not_reported(home: Path) -> None:
    (home / DATA / "archive+2026-03-02-000000001.parquet").write_text("content")
    os.link(home / DATA / "archive+2026-03-02-000000001.parquet", home / DATA / "2026-03-02.added-000000001")
    assert omissions(round_trip(home)) == {}
