"""Programs from conda packages, served by an offline directory or a mirror on loopback."""

import os
import shutil
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import psutil
import pytest

from support import conda
from support.cli import HW, SLEEPER, Site
from support.recipes import service_site
from support.waiting import TIMEOUT_S, wait_for

# No machine has this command, so the package is always needed.
RECIPE = """
programs: {commands: [absent-program], conda: PACKAGE, apt: lz4}
service: {command: [sh, -c, "lz4 --version && exec sleep 86400"], ready: spawned}
"""
PACKAGE = "lz4-c=1"
PLATFORM = f"{SLEEPER}  tool: {{use: ./tool}}\n"
INSTALL_AS_NOBODY = """
import bz2, encodings.idna, pathlib, pwd, sys
from headworks.host.accounts import become
from headworks.operations.services.packages import install
become(pwd.getpwnam("nobody"))
install(pathlib.Path(sys.argv[1]), sys.argv[2:], print)
"""


class Mirror(ThreadingHTTPServer):
    """Serves the package cache. `fault` affects the files whose name starts with `victim`."""

    fault = victim = ""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), partial(MirrorRequest, directory=str(conda.channel(PACKAGE))))
        self.env = {"HEADWORKS_PACKAGES": f"http://127.0.0.1:{self.server_port}"}
        self.stalled, self.released = threading.Event(), threading.Event()


class MirrorRequest(SimpleHTTPRequestHandler):
    server: Mirror

    def copyfile(self, source: Any, outputfile: Any) -> None:
        content = source.read()
        fault = self.server.fault if Path(self.path).name.startswith(self.server.victim) else ""
        outputfile.write({"": content, "corrupt": content[::-1]}.get(fault, content[:1000]))
        if fault == "stall":
            self.server.stalled.set()
            self.server.released.wait()


@pytest.fixture
def mirror() -> Iterator[Mirror]:
    with Mirror() as server:
        threading.Thread(target=server.serve_forever).start()
        yield server
        server.released.set()
        server.shutdown()


@pytest.fixture
def here() -> Iterator[Site]:
    conda.channel(PACKAGE)
    with service_site() as here:
        (here.folder / "tool").mkdir()
        (here.folder / "tool/recipe.yaml").write_text(RECIPE.replace("PACKAGE", PACKAGE))
        yield here


def assert_runs_from_packages(here: Site) -> None:
    path = psutil.Process(here.until("tool", "ready")["pid"]).environ()["PATH"]
    assert shutil.which("lz4", path=path) == f"{here.home}/runtime/packages/lz4-c-1/bin/lz4"


def test_a_shipped_recipe_is_fetched_without_a_configuration(here: Site) -> None:
    conda.channel("etcd")
    assert "cannot find the recipe" in here.hw("service", "fetch", "usb", "--recipe", "../etcd").err
    here.hw("service", "fetch", "usb", "--recipe", "etcd").good()
    assert list(here.folder.glob("usb/*/etcd-*"))


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_an_installation_needs_no_access_to_the_current_directory(
    mirror: Mirror, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As with `sudo hw apply` in /root."""
    tmp_path.chmod(0o700)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HEADWORKS_PACKAGES", mirror.env["HEADWORKS_PACKAGES"])
    with tempfile.TemporaryDirectory(dir="/tmp") as home:
        shutil.chown(home, "nobody")
        subprocess.run([sys.executable, "-c", INSTALL_AS_NOBODY, home, PACKAGE], check=True)
        assert Path(home, "runtime/packages/lz4-c-1/bin/lz4").exists()


def test_packages_are_announced_installed_once_and_restored(here: Site) -> None:
    here.write(PLATFORM)
    assert f"download for tool: {PACKAGE} from {conda.CHANNEL}" in here.hw("plan").good().out
    assert not here.home.exists()
    here.hw("service", "fetch", offline := str(here.root / "USB stick")).good()
    assert "unpacking" in here.hw("up", ".", "--wait", env={"HEADWORKS_PACKAGES": offline}).good().err
    assert_runs_from_packages(here)
    plan = here.hw("plan", "--json").good().json
    assert not plan["changed"] and "downloads" not in plan

    backup = str(here.root / "backup.tar.gz")
    here.hw("backup", backup).good()
    here.hw("down").good()
    shutil.rmtree(here.home)
    unavailable = {"HEADWORKS_PACKAGES": str(here.root / "missing")}
    assert "the programs of tool are missing" in here.hw("restore", backup, env=unavailable).good().err
    here.hw("up", "-d", env=unavailable, folder=here.root).good()
    wait_for(lambda: "its programs in" in here.hw("why", "tool").out, "the explanation")
    here.hw("down").good()
    assert "unpacking" in here.hw("up", "--wait", folder=here.root).good().err
    assert_runs_from_packages(here)


def test_validation_offers_an_alternative_on_a_machine_without_packages(here: Site) -> None:
    (here.folder / "db").mkdir()
    (here.folder / "db/recipe.yaml").write_text(
        "programs: {commands: [absent], conda: absent=1, apt: absent-server}\nservice: {command: [absent]}"
    )
    here.write("services: {lake: {use: s3}, db: {use: ./db}}")
    here.hw("validate").good()
    result = here.hw("validate", before=("setarch", "linux32"), env={"PATH": os.defpath})
    errors = " ".join(result.err.split())
    assert result.code != 0 and errors.count("conda-forge has no packages for") == 2
    assert "install seaweedfs yourself" in errors and "apt install absent-server" in errors


@pytest.mark.slow
def test_a_failed_or_interrupted_download_changes_nothing(here: Site, mirror: Mirror) -> None:
    here.up()
    here.write(PLATFORM)
    packages = here.home / "runtime/packages"
    for mirror.victim, mirror.fault, cause in (("micromamba", "corrupt", "checksum"), ("lz4", "cut", "truncated")):
        result = here.hw("apply", env=mirror.env)
        assert result.code == 69 and cause in result.err and "apt install lz4" in result.err
        assert not list(packages.iterdir())

    mirror.fault = "stall"
    with subprocess.Popen([HW, "apply"], cwd=here.folder, env=here.environment(**mirror.env)) as command:
        stalled = mirror.stalled.wait(TIMEOUT_S)
        command.kill()
    assert stalled and list(here.units()) == ["sleeper"] and not (here.home / "runtime/services").exists()

    mirror.fault = ""
    here.hw("apply", env=mirror.env).good()
    assert_runs_from_packages(here)
    assert [path.name for path in packages.iterdir()] == ["lz4-c-1"]
