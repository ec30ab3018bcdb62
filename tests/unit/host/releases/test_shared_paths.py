"""Data at a shared path moves out of its release."""

import os
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from headworks.errors import Refused
from headworks.host.releases.folders import AppFolder
from headworks.host.releases.shared_paths import adopt, conflict_conditions, reconcile, record_links, releases_with_data


@pytest.fixture
def app(tmp_path: Path) -> AppFolder:
    folder = AppFolder(tmp_path, "shop")
    (folder.versions / "1").mkdir(parents=True)
    folder.create()
    return folder


def test_an_open_sqlite_database_moves_with_its_log(app: AppFolder) -> None:
    with closing(sqlite3.connect(app.versions / "1/shop.db", isolation_level=None)) as old:
        old.executescript("pragma journal_mode=wal; create table t(n); insert into t values (1)")
        assert adopt(app, "1", "shop.db") and not adopt(app, "1", "shop.db")
        old.execute("insert into t values (2)")
    with closing(sqlite3.connect(app.data / "shop.db")) as new:
        assert new.execute("select n from t").fetchall() == [(1,), (2,)]


def test_existing_data_is_not_overwritten(app: AppFolder) -> None:
    private, shared = app.versions / "1/orders", app.data / "orders"
    private.write_text("private")
    shared.write_text("shared")
    with pytest.raises(Refused, match="both have data"):
        adopt(app, "1", "orders")
    assert (private.read_text(), shared.read_text()) == ("private", "shared")


def save(path: Path, text: str, at: int) -> None:
    path.parent.mkdir(exist_ok=True)
    path.write_text(text)
    os.utime(path, (at, at))
    record_links(path.parent, [path.name])


def test_the_last_save_wins_and_a_concurrent_one_is_kept(app: AppFolder) -> None:
    for at, path in enumerate((app.data / "flows", app.versions / "2/flows", app.versions / "1/flows")):
        save(path, str(at), at)
    assert releases_with_data(app) == {"1", "2"} and not reconcile(app) and not releases_with_data(app)
    assert [(app.versions / release / "flows").read_text() for release in "12"] == ["2", "2"]
    assert (app.data / "flows.superseded").read_text() == "1"


def test_a_file_that_was_modified_later_in_place_is_not_overwritten(app: AppFolder) -> None:
    save(app.versions / "1/flows", "renamed", 1)
    save(app.data / "flows", "in place", 2)
    assert "both have data" in reconcile(app)[0].message
    assert (app.data / "flows").read_text() == "in place" and releases_with_data(app) == {"1"}


def test_a_record_cannot_name_files_outside_its_release(app: AppFolder) -> None:
    (app.versions / "other").write_text("kept")
    record_links(app.versions / "1", ["../other", str(app.versions / "other")])
    assert not reconcile(app) and not (app.versions / "other").is_symlink()


def test_only_conflicting_copies_are_a_condition(app: AppFolder, tmp_path: Path) -> None:
    save(app.data / "flows", "original", 1)
    save(app.versions / "1/flows", "renamed", 2)
    assert not list(conflict_conditions(tmp_path, ["shop"]))
    save(app.data / "flows", "in place", 3)
    assert [condition.id for condition in conflict_conditions(tmp_path, ["shop"])] == ["shared:shop:flows"]
    (app.versions / "1/flows").unlink()
    assert not list(conflict_conditions(tmp_path, ["shop"]))
