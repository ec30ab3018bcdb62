"""Deploying with real `git push`: a push that fails its tests is rejected, and the running release is the branch's."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from support.cli import Site, site
from support.waiting import wait_for

APP = """
version: 2
app: shop
test: [[sh, test.sh]]
services:
  api:
    command: [sh, -c, 'cat text; exec sleep 86400']
    ready: {log: .}
    upgrade: {healthy_for: 200ms}
"""
GIT = {"GIT_CONFIG_GLOBAL": "/dev/null", "GIT_CONFIG_NOSYSTEM": "1"}
WHO = ["-c", "user.name=Anna", "-c", "user.email=anna@example.org", "-c", "init.defaultBranch=main"]


class Clone:
    """A repository of a developer."""

    def __init__(self, here: Site, name: str) -> None:
        self.here, self.folder = here, here.root / name
        self.folder.mkdir()
        self.git("init", "--quiet")
        self.git("remote", "add", "plant", str(here.home / "modules/shop/git"))

    def git(self, *words: str) -> subprocess.CompletedProcess[str]:
        """Run git in this repository."""
        env = {**self.here.environment(), **GIT}
        return subprocess.run(
            ["git", *WHO, *words], cwd=self.folder, env=env, capture_output=True, text=True, check=False, timeout=170
        )

    def commit(self, text: str, test: str = "test -e text") -> str:
        """A commit whose release prints this text; its id."""
        (self.folder / "app.yaml").write_text(APP)
        (self.folder / "text").write_text(f"{text}\n")
        (self.folder / "test.sh").write_text(test)
        (self.folder / ".gitattributes").write_text("test.sh export-ignore\n")
        self.git("add", "--all")
        assert self.git("commit", "--quiet", "-m", text).returncode == 0
        return self.git("rev-parse", "HEAD").stdout.strip()


@contextmanager
def site_with_remote() -> Iterator[Site]:
    with site() as test_site:
        test_site.up()
        test_site.hw("git-remote", "shop").good()
        yield test_site


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site_with_remote() as test_site:
        yield test_site


@pytest.fixture
def clone(here: Site, request: pytest.FixtureRequest) -> Clone:
    return Clone(here, request.node.name)


def branch(here: Site) -> str:
    repository = here.home / "modules/shop/git"
    result = subprocess.run(
        ["git", "-C", str(repository), "rev-parse", "main"], capture_output=True, text=True, check=False
    )
    return result.stdout.strip()


def output(here: Site) -> str:
    return here.hw("logs", "shop/api").out.strip().rpartition("| ")[2]


def test_a_push_is_released_and_a_broken_one_refused() -> None:
    with site_with_remote() as here:
        clone = Clone(here, "first")
        clone.commit("one")
        done = clone.git("push", "plant", "main")
        assert done.returncode == 0 and "remote: " in done.stderr and "tested in" in done.stderr, done.stderr
        assert output(here) == "one"
        good = branch(here)
        clone.commit("two", "echo no apples; git status; exit 3")
        done = clone.git("push", "plant", "main")
        assert done.returncode != 0 and "no apples" in done.stderr and "exited with status 3" in done.stderr
        assert branch(here) == good and output(here) == "one"


def test_a_push_is_refused_if_a_unit_fails_its_tests(here: Site, clone: Clone) -> None:
    before = branch(here)
    clone.commit("untested")
    (clone.folder / "app.yaml").write_text(f"{APP}    test: [[sh, -c, 'echo testing $HEADWORKS_UNIT; exit 3']]\n")
    clone.git("commit", "--quiet", "-am", "a test of the unit")
    done = clone.git("push", "--force", "plant", "main")
    assert done.returncode != 0 and "testing api" in done.stderr
    assert "cannot test api of shop" in done.stderr and branch(here) == before


def test_a_rolled_back_push_is_reported_to_users_and_scripts(here: Site, clone: Clone) -> None:
    clone.commit("good")
    clone.git("push", "--force", "plant", "main")
    here.hw("upgrade", "shop", "--wait").good()
    clone.commit("bad")
    path = clone.folder / "app.yaml"
    path.write_text(path.read_text().replace("200ms", "200ms, smoke: [{exec: [sh, -c, 'echo no apples; exit 3']}]"))
    clone.git("commit", "--quiet", "-am", "untested")
    done = clone.git("push", "plant", "main")
    assert done.returncode == 0 and "remote: NOT RELEASED" in done.stderr and "no apples" in done.stderr, done.stderr
    asked = here.hw("upgrade", "shop", "--wait", "--json")
    assert (asked.code, asked.json["state"], output(here)) == (6, "rolled back", "good")
    assert here.hw("upgrade", "shop", "no-such", "--wait").code == 4


def test_a_tag_in_the_same_push_names_the_release(here: Site, clone: Clone) -> None:
    clone.commit("tagged")
    clone.git("tag", "-a", "v1.4", "-m", "1.4")
    done = clone.git("push", "--force", "plant", "main", "v1.4")
    assert done.returncode == 0, done.stderr
    assert output(here) == "tagged" and (here.home / "modules/shop/version/v1.4/text").read_text() == "tagged\n"


def test_other_branches_are_only_stored(here: Site, clone: Clone) -> None:
    before = output(here)
    clone.commit("elsewhere")
    done = clone.git("push", "plant", "main:work")
    assert done.returncode == 0 and "work is stored but not deployed" in done.stderr and output(here) == before
    done = clone.git("push", "plant", ":main")
    assert done.returncode != 0 and "cannot delete main" in done.stderr


@pytest.mark.slow
def test_only_one_of_two_concurrent_pushes_is_deployed(here: Site, clone: Clone) -> None:
    """Both are built; git accepts one of them, and that one runs."""
    other = Clone(here, "other")
    commits = {}
    base = clone.commit("base")
    assert clone.git("push", "--force", "plant", "main").returncode == 0
    other.git("pull", "--quiet", "plant", "main")
    test = f"touch {here.root}/$HEADWORKS_VERSION; until [ -e {here.root}/go ]; do sleep 0.05; done"
    pushes = []
    for checkout, text in ((clone, "left"), (other, "right")):
        commits[checkout.commit(text, test)] = text
        env = {**here.environment(), **GIT}
        words = ["git", *WHO, "push", "plant", "main"]
        pushes.append(subprocess.Popen(words, cwd=checkout.folder, env=env, stderr=subprocess.PIPE, text=True))
    wait_for(lambda: all((here.root / commit[:10]).exists() for commit in commits), "both tests to run")
    (here.root / "go").touch()
    codes = [push.wait(170) for push in pushes]
    outputs = [push.stderr.read() for push in pushes if push.stderr is not None]
    for push in pushes:
        assert push.stderr is not None
        push.stderr.close()
    assert sorted(map(bool, codes)) == [False, True], outputs
    assert branch(here) != base and output(here) == commits[branch(here)]


def test_a_push_to_the_remote_of_another_app_is_refused(here: Site, clone: Clone) -> None:
    clone.commit("other")
    path = Path(clone.folder, "app.yaml")
    path.write_text(path.read_text().replace("app: shop", "app: web"))
    clone.git("commit", "--quiet", "-am", "web")
    done = clone.git("push", "--force", "plant", "main")
    assert done.returncode != 0 and "cannot deploy web as shop" in done.stderr


def test_the_command_shows_how_to_push(here: Site) -> None:
    shown = here.hw("git-remote", "shop").good().out
    assert shown.startswith(f"git remote add test {here.home}/modules/shop/git\n") and "git push test main" in shown
    assert here.hw("git-remote", "shop", "-o", "name").out == f"{here.home}/modules/shop/git\n"
    assert here.hw("git-remote", "../x").code == 2
    assert os.access(here.home / "modules/shop/git/hooks/pre-receive", os.X_OK)


def test_a_tag_that_is_no_valid_release_name_is_ignored(here: Site, clone: Clone) -> None:
    commit = clone.commit("scoped")
    clone.git("tag", "@shop/site@1.2.0")
    result = clone.git("push", "--force", "--tags", "plant", "main")
    assert result.returncode == 0 and (here.home / "modules/shop/version" / commit[:10]).is_dir(), result.stderr


def test_a_push_with_a_submodule_is_rejected(here: Site, clone: Clone) -> None:
    before, commit = branch(here), clone.commit("themed")
    clone.git("update-index", "--add", "--cacheinfo", f"160000,{commit},theme")
    clone.git("commit", "--quiet", "-m", "Add a submodule")
    result = clone.git("push", "--force", "plant", "main")
    assert result.returncode and "submodules are missing (theme)" in result.stderr and branch(here) == before


@pytest.mark.slow
@pytest.mark.parametrize("pattern", ["objects/??/*", "refs/heads/main", "**/*"], ids=["objects", "branch", "all"])
def test_a_repository_with_empty_files_is_repaired(here: Site, clone: Clone, pattern: str) -> None:
    clone.commit("before the cut")
    assert clone.git("push", "--force", "plant", "main").returncode == 0
    for path in filter(Path.is_file, (here.home / "modules/shop/git").glob(pattern)):
        path.chmod(0o700)
        path.write_bytes(b"")
    assert "removed the corrupt reference refs/heads/main" in here.hw("git-remote", "shop").good().err
    clone.commit("after the cut")
    result = clone.git("push", "plant", "main")
    assert result.returncode == 0 and output(here) == "after the cut", result.stderr


@pytest.mark.slow
def test_a_failed_first_push_reports_that_nothing_runs(here: Site, clone: Clone) -> None:
    remote = here.hw("git-remote", "blog", "-o", "name").good().out.strip()
    clone.commit("first")
    failing = APP.replace("shop", "blog").replace("200ms", "200ms, smoke: [{exec: [sh, -c, 'exit 3']}]")
    (clone.folder / "app.yaml").write_text(failing)
    clone.git("commit", "--quiet", "-am", "Fail the smoke test")
    stderr = clone.git("push", remote, "main").stderr
    assert "NOT RELEASED" in stderr and "no release of blog is running" in stderr and "Traceback" not in stderr
