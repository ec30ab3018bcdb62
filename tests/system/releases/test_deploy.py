"""`hw deploy` end to end: from a directory or an archive to running units, and the state after a failure."""

import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from support.archives import tree
from support.background import settle
from support.cli import HW, Site, site
from support.processes import end_tree, with_environment
from support.waiting import wait_for

APP = """
version: 2
app: shop
release: "{release}"
build: [[sh, -c, 'echo built > built; id -un']]
test: {test}
shared: [shop.db, uploads/]
keep: 2
services:
  api:
    command: [sh, -c, 'cat text built; echo x >> shop.db; exec sleep 86400']
    ready: {{log: built}}
    upgrade: {{healthy_for: 200ms, files: [text]}}
  still: {{command: [sleep, "86400"], ready: spawned, upgrade: {{healthy_for: 200ms, files: [none]}}}}
"""


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site() as test_site:
        test_site.up()
        yield test_site


def source(here: Site, release: str, text: str, test: str = "[]") -> Path:
    """Return the source directory of the app."""
    folder = here.root / "shop"
    folder.mkdir(exist_ok=True)
    (folder / "app.yaml").write_text(APP.format(release=release, test=test))
    (folder / "text").write_text(f"{text}\n")
    (folder / "shop.db").write_text("of the developer")
    return folder


def versions(here: Site) -> set[str]:
    return {path.name for path in (here.home / "modules/shop/version").iterdir()}


def module_files(here: Site) -> set[str]:
    settle(here.home)
    return set(tree(here.home / "modules"))


def entries(here: Site, folder: str) -> set[str]:
    """Return the names under a prefix of the app in the store."""
    keys = here.hw("store", "ls", f"/app/shop/{folder}", "-o", "name").good().out.split()
    return {key.rpartition("/")[2] for key in keys}


def test_an_app_is_deployed_and_then_updated() -> None:
    with site() as here:
        here.up()
        done = here.hw("deploy", str(source(here, "1.0", "hello")), "--json").good()
        assert done.json["app"] == "shop" and done.json["release"] == "1.0" and "shop 1.0 built in" in done.err
        assert "hello" in here.hw("logs", "shop/api").out
        app = here.home / "modules/shop"
        assert (app / "data/shop.db").read_text() == "x\n" and (app / "data/uploads").is_dir()
        assert tree(app / "version/1.0")["uploads"] == "-> ../../data/uploads"
        still = here.until("still", "ready")["pid"]
        (here.root / "shop/text").write_text("goodbye\n")
        here.hw("deploy", str(here.root / "shop")).good()  # the same name with other files
        assert "goodbye" in here.hw("logs", "shop/api").out and versions(here) == {"1.0", "1.0+2"}
        assert here.units()["still"]["pid"] == still and "sleeper" in here.units()
        assert (app / "data/shop.db").read_text() == "x\nx\n"


def test_a_failing_test_changes_nothing(here: Site) -> None:
    here.hw("deploy", str(source(here, "2.0", "two"))).good()
    settle(here.home)  # older releases are being removed
    before, api = versions(here), here.until("api", "ready")["pid"]
    done = here.hw("deploy", str(source(here, "2.1", "bad", "[[sh, -c, 'echo no apples; exit 3']]")))
    assert done.code == 1 and "  no apples" in done.err
    assert "cannot test shop 2.1: `sh -c 'echo no apples; exit 3'`: exited with status 3" in done.err
    assert versions(here) == before and here.units()["api"]["pid"] == api
    assert "no apples" in (here.home / "modules/shop/logs/2.1.log").read_text()


def test_tests_run_without_a_release_and_leave_nothing(here: Site) -> None:
    check = "[[sh, -c, 'test ! -e shop.db && cat built text && grep -q good text && echo > left']]"
    folder = source(here, "2.9", "good", check)
    here.hw("deploy", str(folder)).good()
    (here.home / "modules/shop/version/2.9/left").unlink()
    before, api = module_files(here), here.until("api", "ready")["pid"]
    source(here, "2.10", "bad", check)
    done = here.hw("test", "../shop")
    assert done.code == 1 and "  built\n  bad\n" in done.err and "cannot test shop 2.10: `sh -c" in done.err
    done = here.hw("test", "shop", "--json").good()
    assert "  built\n  good\n" in done.err
    assert done.json.items() >= {"app": "shop", "release": "2.9", "source": "current release", "commands": 1}.items()
    (folder / "app.yaml").write_text("app: fresh\ntasks: {a: {command: [ls], directory: '${data_dir}'}}\n")
    subprocess.run(["tar", "czf", str(here.root / "fresh-1.tgz"), "-C", str(here.root), "shop"], check=True)
    assert "fresh 1 (archive fresh-1.tgz) has no tests" in here.hw("test", "../fresh-1.tgz").good().out
    assert "cannot find fresh" in here.hw("test", "fresh").err
    assert "cannot test main: it has no release" in here.hw("test", "main").err
    after = module_files(here)
    assert after <= before and "shop/version/2.9/text" in after and here.units()["api"]["pid"] == api


def test_the_deploy_timeout_covers_the_upgrade(here: Site) -> None:
    folder = source(here, "2.3", "late")
    file = folder / "app.yaml"
    file.write_text(file.read_text().replace("healthy_for: 200ms, files: [text]", "healthy_for: 8s"))
    done = here.hw("deploy", str(folder), "--timeout", "5")
    assert done.code == 124 and "it continues" in done.err
    wait_for(lambda: here.hw("releases", "shop", "--json").json["releases"][-1]["state"] == "current", "2.3 to run")


def test_a_failed_release_shows_the_output_of_its_program(here: Site) -> None:
    here.hw("deploy", str(source(here, "2.4", "good"))).good()
    file = here.root / "shop/app.yaml"
    bad = "echo the table is missing >&2; exit 3"
    file.write_text(file.read_text().replace("cat text built; echo x >> shop.db; exec sleep 86400", bad))
    file.write_text(file.read_text().replace("healthy_for: 200ms, files: [text]", "deadline: 3s"))
    done = here.hw("deploy", str(here.root / "shop"), "--release", "2.5")
    assert done.code == 6 and "recent output of shop/api#" in done.err and "  the table is missing" in done.err
    assert "  good" not in done.err, "that is the old release, which runs again"


def test_errors_refer_to_the_users_file(here: Site) -> None:
    folder = source(here, "2.2", "x")
    (folder / "app.yaml").write_text("app: shop\nservices: {api: {comand: [sleep]}}\n")
    done = here.hw("deploy", "../shop")
    assert done.code == 2 and "../shop/app.yaml:2:18: unknown key `comand` in a service" in done.err
    done = here.hw("deploy", str(here.folder))
    assert done.code == 4 and "it has no app.yaml" in done.err


def test_an_app_is_checked_without_a_release(here: Site) -> None:
    folder = here.root / "checked"
    folder.mkdir()
    text = "app: checked\nservices: {a: {command: [sleep, 9], depends_on: [main/%s], node: any, exclusive: true}}\n"
    (folder / "app.yaml").write_text(text % "nothing")
    for name in ("../checked", "../checked/app.yaml"):
        done = here.hw("validate", name)
        assert done.code == 2 and "../checked/app.yaml:2:50: unknown unit `main/nothing`" in done.err
    (folder / "app.yaml").write_text((text % "nothing").replace("depends_on: [main/nothing], ", ""))
    assert here.hw("validate", "../checked").good().out == "../checked/app.yaml: valid, 1 unit\n"
    assert "checked" not in here.hw("app", "ls").good().out


def test_the_build_of_a_killed_deployment_is_cleaned_up_later(here: Site) -> None:
    """The build keeps running. The next deployment leaves it alone, and a later one removes its directory."""
    folder = source(here, "3.0", "three", "[[sh, -c, 'echo begun; exec sleep 1000']]")
    with subprocess.Popen(
        [HW, "deploy", str(folder)], env=here.environment(), cwd=here.folder, stderr=subprocess.PIPE, text=True
    ) as first:
        assert first.stderr is not None
        wait_for(lambda: first.stderr is not None and "begun" in first.stderr.readline(), "the test to begin")
        own = psutil.Process(first.pid).children(recursive=True)  # other tests have a release 3.0, too
        os.kill(first.pid, signal.SIGKILL)
    builds = [process for process in with_environment("HEADWORKS_VERSION", "3.0") if process in own]
    try:
        here.hw("deploy", str(source(here, "3.0", "three"))).good()
        assert {"3.0", "3.0+2"} <= versions(here) and "three" in here.hw("logs", "shop/api").out
    finally:
        for build in builds:
            end_tree(build.pid)
    assert builds
    here.hw("deploy", str(source(here, "3.1", "more"))).good()
    wait_for(lambda: "3.0" not in versions(here))


def test_old_releases_are_removed(here: Site) -> None:
    for number in range(3):
        folder = source(here, f"4.{number}", str(number))
        subprocess.run(
            ["tar", "czf", str(here.root / f"shop-4.{number}.tar.gz"), "-C", str(here.root), "shop"], check=True
        )
        here.hw("deploy", str(here.root / f"shop-4.{number}.tar.gz")).good()
        assert folder.exists()
    still = here.until("still", "ready")["pid"]  # nothing about it has changed, so it runs in an older release
    wait_for(lambda: versions(here) == {"4.1", "4.2", Path(f"/proc/{still}/cwd").resolve().name})
    (shown,) = here.hw("versions", "--json").good().json["apps"]
    assert {shown["release"], *shown["others"]} == versions(here)
    wait_for(lambda: entries(here, "version") == versions(here), "the store to show the folders")


def test_release_signatures_are_verified(here: Site) -> None:
    key, archive = here.root / "key", here.root / "shop-5.0.tar.gz"
    source(here, "5.0", "five")
    subprocess.run(["tar", "czf", str(archive), "-C", str(here.root), "shop"], check=True)
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(key)], check=True)
    signers = here.home / "modules/allowed_signers"
    signers.write_text(f"anna@example.org {key.with_suffix('.pub').read_text()}")
    try:
        done = here.hw("deploy", str(archive))
        assert done.code == 8 and "cannot deploy shop-5.0.tar.gz: it is not signed" in done.err
        subprocess.run(["ssh-keygen", "-q", "-Y", "sign", "-f", str(key), "-n", "file", str(archive)], check=True)
        here.hw("deploy", str(archive)).good()
        with archive.open("ab") as file:
            file.write(b"\0")
        done = here.hw("deploy", str(archive))
        assert done.code == 8 and "signature verification failed" in done.err
    finally:
        signers.unlink()


def test_an_archive_in_the_deploy_directory_is_deployed_once(here: Site) -> None:
    """The error for a corrupt archive is written next to it."""
    drop = here.home / "modules/shop/deploy"
    drop.mkdir(parents=True, exist_ok=True)
    source(here, "6.0", "dropped")
    subprocess.run(["tar", "czf", str(drop / "shop-6.0.tar.gz"), "-C", str(here.root), "shop"], check=True)
    (drop / "broken.zip").write_text("not an archive")
    results = [drop / f"{name}.result" for name in ("shop-6.0.tar.gz", "broken.zip")]
    good, bad = (wait_for(result.read_text, f"{result.name}") for result in results)
    assert good == "released as shop 6.0: it runs\n" and "dropped" in here.hw("logs", "shop/api").out
    assert "cannot use broken.zip: the file is corrupt or is not an archive" in bad
    number = len(here.hw("releases", "shop", "--json").json["releases"])
    (drop / "shop-6.0.tar.gz").touch()  # it counts again, and changes nothing
    wait_for(lambda: results[0].stat().st_mtime_ns >= (drop / "shop-6.0.tar.gz").stat().st_ctime_ns, "a second look")
    assert len(here.hw("releases", "shop", "--json").json["releases"]) == number
    assert entries(here, "deploy") == {"shop-6.0.tar.gz", "broken.zip"}
    wait_for(lambda: "not an archive" in here.hw("store", "get", "/app/shop/deploy/broken.zip").out, "its result")
    (drop / "broken.zip").unlink()
    wait_for(lambda: entries(here, "deploy") == {"shop-6.0.tar.gz"}, "the store to forget it")
