"""A unit leaves the node of its data only on request."""

import shutil

from support.cli import Done, Site
from support.machines import machines

APP = """
app: shop
release: "%s"
volumes: {files: {}}
services:
  %s:
    command: [sh, -c, 'trap "sleep 1; touch $FILES/stopped; exit" TERM; while :; do sleep 0.1; done']
    env: {FILES: "${volume:files}"}
    data: true
    ready: {alive: 200ms}
    upgrade: {healthy_for: 200ms}
    %s
"""
FILES = "volumes/shop/files.volume"


def deploy(machine: Site, release: str, node: str, *options: str, unit: str = "db") -> Done:
    directory = machine.root / "shop"
    directory.mkdir(exist_ok=True)
    (directory / "app.yaml").write_text(APP % (release, unit, node and f"node: {node}"))
    return machine.hw("deploy", str(directory), *options)


def assert_pinned(done: Done, node: str) -> None:
    message = " ".join(done.err.split())
    assert done.code and "--allow-move" in message, message
    assert f"volume files stays on {node}" in message and f"data directory stays on {node}" in message


def assert_removal_waits(machine: Site, holder: Site) -> None:
    (holder.home / FILES / "stopped").unlink(missing_ok=True)
    machine.hw("app", "rm", "shop").good()
    assert (holder.home / FILES / "stopped").exists()


def test_storage_pins_its_unit_until_a_move_is_allowed() -> None:
    with machines("first", "edge") as (first, edge):
        deploy(first, "1.0", "").good()
        assert_pinned(deploy(first, "1.1", "edge"), "first")
        assert_removal_waits(first, first)
        deploy(first, "1.2", "first").good()
        assert_pinned(deploy(edge, "1.3", "edge", unit="renamed"), "first")

        (first.home / FILES / "order").touch()
        first.hw("app", "stop", "shop").good()
        shutil.copytree(first.home / FILES, edge.home / FILES)
        deploy(first, "1.4", "edge", "--allow-move").good()
        first.hw("app", "start", "shop").good()
        edge.until("db", "ready")
        assert (edge.home / FILES / "order").exists()
        assert "shop 1.2" in " ".join(first.hw("volume", "rm", "shop/files").err.split())

        assert_pinned(first.hw("rollback", "shop"), "edge")
        assert_pinned(edge.hw("upgrade", "shop", "1.2"), "edge")
        first.hw("rollback", "shop", "--allow-move").good()
        assert_removal_waits(edge, first)
        assert_pinned(deploy(edge, "1.5", ""), "first")
