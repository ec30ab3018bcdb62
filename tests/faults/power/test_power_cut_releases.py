"""An acknowledged release is complete after a power cut, and its repository accepts further pushes."""

from pathlib import Path

import pytest

from support.power_cuts import Machine, machine

APP = """
version: 2
app: shop
build: [[cp, bill.sh, built.sh]]
services:
  till: {command: [sh, till.sh], ready: spawned, upgrade: {healthy_for: 0s}}
tasks:
  bill: {command: [sh, built.sh]}
"""
GIT = ("git", "-c", "user.name=Ann", "-c", "user.email=ann@example.com")


def write_app(box: Machine, version: int) -> Path:
    source = box.root / "shop"
    source.mkdir(exist_ok=True)
    (source / "app.yaml").write_text(APP)
    (source / "till.sh").write_text("exec sleep 86400\n")
    (source / "bill.sh").write_text(f"echo billed by {version}\n")
    return source


def assert_runs_after_a_cut(box: Machine, version: int, *, journal: bool = False) -> None:
    box.power_cycle(journal=journal)
    box.hw("up", "--wait").good()
    box.until("till", "ready")
    assert f"billed by {version}" in box.hw("run", "shop/bill").good().out


def test_deploy_and_rollback_are_durable() -> None:
    with machine() as box:
        box.up()
        for version, journal in ((1, False), (2, True)):
            box.hw("deploy", str(write_app(box, version)), "--release", str(version)).good()
            assert_runs_after_a_cut(box, version, journal=journal)
        box.hw("rollback", "shop").good()
        assert_runs_after_a_cut(box, 1)


@pytest.mark.slow
def test_git_remote_and_push_are_durable() -> None:
    with machine() as box:
        box.up()
        box.hw("git-remote", "shop").good()
        box.power_cycle()
        box.hw("up", "--wait").good()
        (hook,) = box.home.glob("modules/**/hooks/pre-receive")
        for version, journal in ((1, True), (2, False)):
            source, repository = write_app(box, version), hook.parents[1]
            for words in ("init -b main", "add .", "commit -m change", f"push {repository} main"):
                box.run(*GIT, *words.split(), folder=source).good()
            box.hw("upgrade", "shop", "--wait").good()
            assert_runs_after_a_cut(box, version, journal=journal)
            box.run("git", "fsck", folder=repository).good()
            local, remote = (box.run("git", "rev-parse", "main", folder=path).out for path in (source, repository))
            assert local == remote
