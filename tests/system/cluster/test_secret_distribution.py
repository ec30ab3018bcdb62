"""Shared secrets reach exactly the nodes that need them, and local secrets stay untouched."""

from collections.abc import Iterator

import pytest

from support.cli import Site
from support.machines import machines
from support.secret_commands import SERVICE, deploy, received, set_secret, statuses
from support.waiting import wait_for


@pytest.fixture(scope="module")
def nodes() -> Iterator[list[Site]]:
    with machines("first", "edge", "spare") as cluster:
        yield cluster


def test_secrets_are_distributed_and_rotated_and_nodes_catch_up(nodes: list[Site]) -> None:
    first, edge, spare = nodes
    set_secret(first, "index", "build-value").good()
    app = f"""
secrets: {{key: generate}}
build_env: {{INDEX: '${{secret:index}}'}}
build: [[sh, -c, 'test -n "$INDEX"']]
services:
  web: {{{SERVICE}, node: edge, env: {{VALUE: '${{secret:token}}', KEY: '${{secret:key}}'}}}}
"""
    assert "secret `token` does not exist" in deploy(first, "1", app).err
    assert set_secret(first, "token", "first-value").good().out == "set secret token on first, edge\n"
    deploy(first, "1", app).good()
    assert received(edge, "web") == "first-value" and not (spare.home / "secrets").exists()
    assert "on node edge" in first.hw("exec", "web", "--", "true").err
    assert "shop/web" in spare.hw("secret", "rm", "token").err

    set_secret(first, "token", "second-value").good()
    assert received(edge, "web") == "second-value" and statuses(spare, "token") == {"first": "shared", "edge": "shared"}
    store = b"".join(path.read_bytes() for path in first.home.glob("runtime/data/store.sqlite*"))
    assert b"shop" in store and b"second-value" not in store

    key = received(edge, "web", "KEY")
    deploy(spare, "2", app).good()
    assert (spare.home / "secrets/key").read_text() == key

    set_secret(first, "unused", "obsolete").good()
    edge.hw("secret", "pull", "unused").good()
    edge.hw("down").good()
    result = set_secret(first, "token", "third-value")
    assert result.code == 3 and "edge" in result.err and "incomplete" in result.err, result
    assert first.hw("secret", "rm", "unused").code == 3
    edge.hw("up", "-d")
    wait_for(lambda: received(edge, "web") == "third-value", "the new value")
    wait_for(lambda: not (edge.home / "secrets/unused").exists(), "the removal")
    assert not (spare.home / "secrets/token").exists()


def test_a_manually_placed_secret_is_neither_sent_nor_overwritten(nodes: list[Site]) -> None:
    first, _, spare = nodes
    path = spare.home / "secrets/manual"
    path.parent.mkdir(mode=0o700, exist_ok=True)
    path.touch(mode=0o600)
    path.write_text("by hand")
    assert first.hw("secret", "pull", "manual").code
    result = set_secret(first, "manual", "new")
    assert result.code and "--force" in result.err and statuses(first, "manual") == {"spare": "local"}
    set_secret(first, "manual", "new", "--local").good()
    assert path.read_text() == "by hand"
    set_secret(first, "manual", "new", "--force").good()
    assert path.read_text() == "new"
    first.hw("secret", "rm", "manual").good()
    assert not path.exists()
