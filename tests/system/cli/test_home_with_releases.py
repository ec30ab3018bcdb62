"""A home and a backup written by 4fed950a open without loss.

The app `shop` was pushed three times: `v1`, `v2`, and `broken`, whose migration failed. The archive also holds the
platform's configuration, the app's git clone, and a backup taken just before `hw down`.
"""

import re
import shutil
import subprocess
import sys

import msgspec
import pytest

from headworks.client import Client
from headworks.model.digests import config_digest
from headworks.model.specs import PlatformSpec
from support.cli import site
from support.older_homes import unpack, use_free_port
from support.waiting import wait_for


@pytest.fixture(scope="module", params=["home", "backup"])
def here(request):
    with site() as here:
        unpack("4fed950a", here)
        if request.param == "backup":
            shutil.rmtree(here.home)
            here.hw("restore", str(here.root / "backup.tar.gz")).good()
            use_free_port(here.home)
        here.folder = here.root  # start the stored configuration
        here.hw("up", "-d").good()
        yield here


def test_configuration_store_output_and_tokens_are_unchanged(here):
    here.until("keeper", "ready")
    spec = msgspec.convert(Client(here.home).config()["spec"], PlatformSpec)
    assert config_digest(spec) == spec.digest
    assert here.hw("store", "get", "/user/colour").good().out.strip() == "blue"
    assert here.hw("logs", "report", "--raw").good().out == "reported\n"
    assert "wall" in here.hw("console", "tokens").good().out


def test_a_stage_resumes_without_resending(here):
    def copies():
        return sorted(here.hw("topic", "tail", "copies", "--raw").out.split())

    here.until("copy", "ready")
    here.hw("topic", "produce", "orders", '{"id":4}').good()
    wait_for(lambda: '{"id":4}' in copies(), "the new record")
    assert copies() == [f'{{"id":{n}}}' for n in (1, 2, 3, 4)]


def test_the_app_starts_rolls_back_and_accepts_a_push_through_its_old_hooks(here):
    app, clone = here.home / "modules/shop", here.root / "shop"
    served = app / "data/uploads/served"
    here.until("web", "ready")
    assert served.read_text() == "v2\n"
    assert (app / "data/migrations").read_text() == "v1\nv2\n"
    here.hw("rollback", "shop").good()
    assert served.read_text() == "v1\n"

    for hook in (app / "git/hooks").glob("*-receive"):
        hook.write_text(re.sub(r"exec \S+", f"exec {sys.executable}", hook.read_text()))
    (clone / "version").write_text("v3\n")
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com"]
    for arguments in (["commit", "-am", "v3"], ["push", app / "git", "main"]):
        subprocess.run([*git, *arguments], cwd=clone, env=here.environment(), check=True)
    assert served.read_text() == "v3\n"
    here.hw("rollback", "shop").good()
    assert served.read_text() == "v1\n"
