"""Release directories: a name identifies one content, and an interrupted build keeps its directory until it exits."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from headworks.errors import Refused
from headworks.host.releases import folders
from headworks.host.releases.folders import AppFolder, ReleaseFolder, remove_interrupted, remove_old
from support.archives import tree
from support.disks import fill, mounted
from support.processes import end_tree
from support.waiting import wait_for

BUILD = """
import subprocess, sys
from pathlib import Path
from headworks.host.releases.folders import AppFolder, ReleaseFolder
home = Path(sys.argv[1])
folder = ReleaseFolder.create(home)
app = AppFolder(home, "shop")
app.create()
folder.move_to(app, "1.4", list)
build = subprocess.Popen(["sleep", "1000"], pass_fds=[folder.lock], start_new_session=True)
print(build.pid, flush=True)
build.wait()
"""


@pytest.fixture
def app(tmp_path: Path) -> AppFolder:
    (tmp_path / "modules").mkdir()
    app_folder = AppFolder(tmp_path, "shop")
    app_folder.create()
    return app_folder


def made(home: Path, app: AppFolder, label: str, *known: str, text: str = "") -> ReleaseFolder:
    """A release of this label as another deployment would make it."""
    folder = ReleaseFolder.create(home)
    (folder.path / "file").write_text(text or label)
    folder.move_to(app, label, lambda: known)
    return folder


def test_a_duplicate_release_name_gets_a_numeric_suffix(tmp_path: Path, app: AppFolder) -> None:
    first = made(tmp_path, app, "1.4")
    second = made(tmp_path, app, "1.4")  # at the same time
    first.complete()
    second.complete()
    third = made(tmp_path, app, "1.4", "1.4", "1.4+2")
    assert [release.path.name for release in (first, second, third)] == ["1.4", "1.4+2", "1.4+3"]
    third.discard()
    assert [path.name for path in app.versions.iterdir()] == ["1.4", "1.4+2"] or len(list(app.versions.iterdir())) == 2


def test_leftovers_of_an_interrupted_deployment_are_replaced(tmp_path: Path, app: AppFolder) -> None:
    made(tmp_path, app, "1.4", text="half").complete()  # never registered with the platform
    folder = made(tmp_path, app, "1.4", text="whole")
    assert tree(app.versions) == {"1.4": "/", "1.4/file": "whole"}
    folder.complete()


def test_the_build_of_a_killed_deployment_keeps_its_directory(tmp_path: Path) -> None:
    """The deployment is killed, but its build keeps running."""
    (tmp_path / "modules").mkdir()
    app = AppFolder(tmp_path, "shop")
    with subprocess.Popen(
        [sys.executable, "-c", BUILD, str(tmp_path)], stdout=subprocess.PIPE, text=True
    ) as deployment:
        assert deployment.stdout is not None
        build = int(deployment.stdout.readline())
        os.kill(deployment.pid, signal.SIGKILL)
    try:
        folder = made(tmp_path, app, "1.4")
        assert folder.path.name == "1.4+2" and list(remove_old(app, lambda: ["1.4+2"])) == []
        assert (app.versions / "1.4").is_dir()
    finally:
        end_tree(build)
    wait_for(lambda: list(remove_old(app, lambda: ["1.4+2"])) == ["1.4"], "the folder to be removed")
    assert tree(app.versions) == {"1.4+2": "/", "1.4+2/file": "1.4"}
    folder.complete()


def test_unneeded_releases_are_removed(tmp_path: Path, app: AppFolder, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(folders, "FAILED_LOGS_MAX", 1)
    for number, label in enumerate(("1.0", "1.1", "1.2", "1.3")):
        if label != "1.0":
            made(tmp_path, app, label).complete()
        app.log_of(label).write_text("built")
        os.utime(app.log_of(label), (number, number))
    closed = app.versions / "1.1" / "packages"
    closed.mkdir()
    (closed / "x").write_text("")
    closed.chmod(0o500)  # as Go leaves its packages
    assert list(remove_old(app, lambda: ["1.2", "1.3"])) == ["1.1"]
    assert sorted(path.name for path in app.versions.iterdir()) == ["1.2", "1.3"]
    assert sorted(path.name for path in app.logs.iterdir()) == ["1.1.log", "1.2.log", "1.3.log"]


def test_a_concurrently_completed_release_is_kept(tmp_path: Path, app: AppFolder) -> None:
    made(tmp_path, app, "1.1").complete()
    answers = iter([[], ["1.1"]])  # registered between two queries
    assert list(remove_old(app, lambda: next(answers))) == [] and (app.versions / "1.1").is_dir()


def test_copies_of_killed_deployments_are_removed(tmp_path: Path) -> None:
    (tmp_path / "modules").mkdir()
    left = ReleaseFolder.create(tmp_path)
    (left.path / "part").write_text("")
    remove_interrupted(tmp_path)
    assert left.path.is_dir()
    left.complete()  # as if the process had ended
    remove_interrupted(tmp_path)
    assert not list((tmp_path / "modules").iterdir())


def test_an_app_may_have_a_disk_of_its_own(tmp_path: Path) -> None:
    (tmp_path / "modules").mkdir()
    with mounted(tmp_path / "modules/shop", "size=8m"):
        app = AppFolder(tmp_path, "shop")
        app.create()
        folder = ReleaseFolder.create(tmp_path)
        (folder.path / "file").write_text("x")
        assert folder.move_to(app, "1.4", list) == "1.4" and folder.path == app.versions / "1.4"
        folder.complete()
        assert (app.versions / "1.4/file").read_text() == "x"
        assert not [*app.path.glob(".*"), *(tmp_path / "modules").glob(".*")]


def test_a_full_disk_of_an_app_is_reported_and_leaves_no_files(tmp_path: Path) -> None:
    (tmp_path / "modules").mkdir()
    with mounted(tmp_path / "modules/shop", "size=1m"):
        app = AppFolder(tmp_path, "shop")
        app.create()
        fill(app.data / "filler")
        folder = ReleaseFolder.create(tmp_path)
        (folder.path / "file").write_text("x" * 10_000)
        with pytest.raises(Refused, match=r"cannot copy the release to .*/shop: no space left on device"):
            folder.move_to(app, "1.4", list)
        folder.discard()
        assert not [*app.path.glob(".*"), *(tmp_path / "modules").glob(".*"), *app.versions.iterdir()]
