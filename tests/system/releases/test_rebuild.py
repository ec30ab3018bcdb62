"""A stale build is rebuilt or reported as the cause, and no rebuild or upgrade loses the files of an app."""

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks.host.releases.build_records import invalidate
from headworks.host.releases.folders import AppFolder
from support.background import settle
from support.cli import HW, Done, Site, site
from support.processes import end_tree
from support.waiting import wait_for

APP = """
app: shop
build: [[sh, build.sh]]
services:
  till: {command: [sh, run], ready: {log: from}, upgrade: {healthy_for: 100ms}}
"""


@pytest.fixture
def here() -> Iterator[Site]:
    with site() as platform:
        platform.up()
        yield platform


def deploy(here: Site, release: str, build: str = "", settings: str = "", **env: str) -> Done:
    """Deploy a service that, like a virtual environment, runs only where it was built."""
    source = here.root / "shop"
    source.mkdir(exist_ok=True)
    (source / "app.yaml").write_text(APP + settings)
    (source / "build.sh").write_text(f'set -e\n{build}\necho "cd $PWD && echo from $PWD && exec sleep 86400" > run')
    return here.hw("deploy", str(source), "--release", release, env=env).good()


def move_home(here: Site) -> None:
    here.hw("down").good()
    here.home = here.home.rename(here.root / "moved")
    here.hw("up", "-d")


@pytest.mark.slow
def test_a_move_rebuilds_all_kept_releases_with_their_network_settings(here: Site) -> None:
    for release in "12":
        deploy(here, release, f'test -e "$SSL_CERT_FILE" # {release}', SSL_CERT_FILE=__file__)
    move_home(here)
    here.until("till", "ready")
    record = here.home / "modules/shop/built/1"
    wait_for(lambda: str(here.home) in record.read_text(), "the rebuild of the older release")
    here.hw("rollback", "shop").good()
    assert here.until("till", "ready")["version"] == "1"


@pytest.mark.slow
def test_a_failed_rebuild_is_reported_with_the_command_that_repairs_it(here: Site) -> None:
    for release in "12":
        deploy(here, release, f'test "$TOKEN" # {release}', TOKEN="x")
    move_home(here)
    wait_for(lambda: "The last rebuild failed" in here.hw("events").out, "the failure")
    for command in (["status"], ["why", "shop/till"], ["doctor", "releases"]):
        output = here.hw(*command).out
        assert "cannot build shop 2: `sh build.sh`" in output and "hw app rebuild shop 2" in output, command
    assert here.hw("app", "rebuild", "shop").code == 1
    assert here.hw("app", "rebuild", "shop", env={"TOKEN": "x"}).good().out == "rebuilt shop 2\n"
    pid = here.until("till", "ready")["pid"]
    wait_for(lambda: here.hw("status").code == 0, "the fault to clear")

    assert here.hw("rollback", "shop").code == 1 and here.units()["till"]["pid"] == pid
    assert "rebuilding shop 1" in here.hw("rollback", "shop", env={"TOKEN": "x"}).good().err
    assert here.until("till", "ready")["version"] == "1"


def test_a_new_system_python_causes_a_rebuild(here: Site) -> None:
    deploy(here, "1", f"{sys.executable} -m venv --without-pip .venv")
    here.hw("down").good()
    settings = here.home / "modules/shop/version/1/.venv/pyvenv.cfg"
    settings.write_text(re.sub(r"(?m)^version = .*", "version = 3.7.3", settings.read_text()))
    here.hw("up", "-d")
    here.until("till", "ready")
    assert "3.7.3" not in settings.read_text()
    assert here.hw("events").out.count("built with Python 3.7, which has been replaced") == 1
    assert here.hw("logs", "shop/till").out.count("from ") == 2, "one start for each build"


@pytest.mark.slow
def test_files_of_programs_survive_repeated_and_killed_rebuilds(here: Site) -> None:
    deploy(here, "1", 'test -z "$HANG" || { touch hanging; sleep 86400; }')
    directory, pid = here.home / "modules/shop/version/1", here.units()["till"]["pid"]
    (directory / "orders").write_text("apples")
    with subprocess.Popen([HW, "app", "rebuild", "shop"], env=here.environment(HANG="1")) as command:
        try:
            wait_for((directory / "hanging").exists, "the build")
        finally:
            end_tree(command.pid)
    wait_for((directory / "run").exists, "the previous build to return")
    assert here.units()["till"]["pid"] == pid
    for _ in range(2):
        here.hw("app", "rebuild", "shop").good()
    assert (directory / "orders").read_text() == "apples" and here.until("till", "ready")["pid"] != pid


@pytest.mark.slow
def test_a_newly_shared_path_restarts_units_and_keeps_its_files(here: Site) -> None:
    deploy(here, "1")
    app, pid = AppFolder(here.home, "shop"), here.units()["till"]["pid"]
    (app.versions / "1/uploads").mkdir()
    (app.versions / "1/uploads/photo").write_text("apples")
    assert f"to {app.data}/uploads" in deploy(here, "2", settings="shared: [uploads/]").err
    assert here.units()["till"]["pid"] != pid and (app.versions / "2/uploads/photo").read_text() == "apples"
    invalidate(app, "1")
    assert "restored without its build output" in here.hw("rollback", "shop").good().err
    assert (app.versions / "1/uploads/photo").samefile(app.data / "uploads/photo")


def save_by_rename(path: Path, text: str) -> None:
    path.with_name("new").write_text(text)
    path.with_name("new").rename(path)


@pytest.mark.slow
def test_a_shared_file_that_is_saved_by_rename_follows_the_current_release(here: Site) -> None:
    app, settings = AppFolder(here.home, "shop"), "shared: [flows.json]\nkeep: 2"
    deploy(here, "1", "# 1", settings)
    for old, new in ("12", "23"):
        save_by_rename(app.versions / old / "flows.json", old)
        deploy(here, new, f"# {new}", settings)
        assert (app.versions / new / "flows.json").read_text() == old
    save_by_rename(app.versions / "3/flows.json", "before the rebuild")
    here.hw("app", "rebuild", "shop").good()
    assert (app.versions / "3/flows.json").read_text() == "before the rebuild"
    save_by_rename(app.versions / "3/flows.json", "before the rollback")
    here.hw("rollback", "shop").good()
    assert (app.versions / "2/flows.json").read_text() == "before the rollback"

    save_by_rename(app.versions / "3/flows.json", "diverged")
    os.utime(app.versions / "3/flows.json", (0, 0))
    assert "both have data" in here.hw("deploy", str(here.root / "shop"), "--release", "4").err
    assert (app.versions / "3/flows.json").read_text() == "diverged" and not (app.versions / "4").exists()


@pytest.mark.slow
def test_a_shared_directory_of_the_source_needs_no_slash(here: Site) -> None:
    (here.root / "shop/uploads").mkdir(parents=True)
    (here.root / "shop/uploads/.gitkeep").touch()
    warnings = deploy(here, "1", settings="shared: [uploads, media]").err
    assert (AppFolder(here.home, "shop").versions / "1/uploads").is_dir()
    assert "write `media/`" in warnings and "write `uploads/`" not in warnings


def test_pruning_keeps_the_files_that_old_releases_saved_late(here: Site) -> None:
    app = AppFolder(here.home, "shop")
    for release in "123":
        deploy(here, release, f"# {release}", "shared: [a.txt, b.txt]")
    (app.data / "a.txt").write_text("in place")
    saves = "cd ..; echo late | tee 1/new 2/new; touch -d @0 1/new; mv 1/new 1/a.txt; mv 2/new 2/b.txt"
    saves += "; echo saved; sleep 86400"
    late = f"  late: {{command: [sh, -c, '{saves}'], ready: {{log: saved}}, upgrade: {{healthy_for: 100ms}}}}\n"
    deploy(here, "4", "# 4", f"{late}shared: [a.txt, b.txt]\nkeep: 2")
    settle(here.home)
    assert not (app.versions / "2").exists()
    assert (app.data / "b.txt").read_text() == (app.versions / "1/a.txt").read_text() == "late\n"
