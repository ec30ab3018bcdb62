"""A custom `apps_directory`, archives deployed from it, and a relocated home."""

import shutil
import subprocess
from pathlib import Path

import pytest

from support.cli import SLEEPER, Site, site
from support.waiting import wait_for

APP = """
app: shop
release: "1.0"
build: [[sh, -c, 'pwd > built; echo "#!/bin/sh" > run; echo "echo from $PWD; exec sleep 86400" >> run; chmod +x run']]
services:
  till: {command: [./run], ready: {log: from}, upgrade: {healthy_for: 100ms}}
"""


def archive(here: Site, name: str, app: str = APP) -> Path:
    """Create an app archive outside the watched directory."""
    folder = here.root / "source"
    folder.mkdir(exist_ok=True)
    (folder / "app.yaml").write_text(app)
    subprocess.run(["tar", "czf", str(here.root / name), "-C", str(here.root), "source"], check=True)
    return here.root / name


def test_an_archive_in_the_apps_directory_is_a_candidate() -> None:
    with site() as here:
        apps = here.root / "apps"
        here.up(f"apps_directory: {apps}\n{SLEEPER}")
        shutil.move(archive(here, "shop-1.0.tgz"), apps)
        (apps / "notes.zip").write_text("no archive")
        shown = here.hw("app", "ls").good().out
        assert "candidate: `hw app start shop` deploys shop-1.0.tgz" in shown and "cannot use notes.zip" in shown
        assert not (apps / "shop").exists(), "it waits"
        here.hw("app", "start", "shop").good()
        assert f"from {apps}/shop/version/1.0" in here.hw("logs", "shop/till").out
        assert "candidate" not in here.hw("app", "ls").good().out
        assert (apps / "shop/deploy/shop-1.0.tgz.result").read_text() == "released as shop 1.0: it runs\n"
        shutil.move(archive(here, "shop-1.1.tgz", APP.replace("1.0", "1.1")), apps)
        assert "`hw app start shop-1.1.tgz` deploys shop-1.1.tgz" in here.hw("app", "ls").good().out
        here.hw("app", "start", "shop-1.1.tgz").good()
        assert len(here.hw("releases", "shop", "--json").json["releases"]) == 2, "and it is not deployed a second time"


def test_the_apps_move_with_the_setting_and_are_built_again() -> None:
    with site() as here:
        here.up()
        here.hw("deploy", str(archive(here, "shop-1.0.tgz"))).good()
        apps = here.root / "apps"
        here.write(f"apps_directory: {apps}\n{SLEEPER}")
        done = here.hw("apply", str(here.folder))
        assert done.code != 0 and "while the platform is running" in done.err and not apps.exists()
        here.hw("down").good()
        assert "moved 1 app" in here.hw("up", str(here.folder), "-d").good().err
        wait_for(lambda: f"from {apps}/shop/version/1.0" in here.hw("logs", "shop/till").out, "the new build")
        assert (apps / "shop/version/1.0/built").read_text() == f"{apps}/shop/version/1.0\n"
        assert here.hw("events", "--kind", "ReleasesRebuilt", "--json").json["events"]
        here.hw("down").good()
        here.up()  # without the setting they are in the home again
        wait_for(
            lambda: f"from {here.home}/modules/shop" in here.hw("logs", "shop/till", "-n", "1").out, "the way back"
        )
        assert not (apps / "shop").exists()


@pytest.mark.slow
def test_a_moved_home_builds_its_apps_again_and_a_failing_build_keeps_the_old_files() -> None:
    with site() as here:
        here.up()
        app = APP.replace("build: [[", "build: [[sh, -c, 'test ! -e offline'], [")
        here.hw("deploy", str(archive(here, "shop-1.0.tgz", app))).good()
        version = here.home / "modules/shop/version/1.0"
        (version / "written").write_text("by a program")
        here.hw("down").good()
        old, here.home = here.home, here.root / "moved"
        old.rename(here.home)
        here.hw("up", "-d").good()
        version = here.home / "modules/shop/version/1.0"
        wait_for(lambda: f"from {version}" in here.hw("logs", "shop/till").out, "the new build")
        assert (version / "written").read_text() == "by a program"
        (version / "offline").touch()  # the next build fails
        here.hw("down").good()
        here.home.rename(old)
        here.home = old
        here.hw("up", "-d").good()
        here.until("shop/till", "ready") if "shop/till" in here.units() else here.until("till", "ready")
        assert "cannot build shop 1.0" in (here.home / "runtime/deployments/shop/log").read_text()
        assert not list((here.home / "modules/shop/version").glob(".*"))
