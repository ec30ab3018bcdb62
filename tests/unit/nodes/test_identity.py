"""The identity of a home as a node of its cluster."""

import stat
from pathlib import Path

import pytest

from headworks.errors import Corrupt, Refused
from headworks.foundation.addresses import join_host_port
from headworks.nodes import identity
from headworks.nodes.identity import Identity, KeyFiles, Peer, host_and_port, server_name

EDGE = Identity("edge-1", "Plant_7", "10.0.0.7:7443", ":7443", "first", "10.0.0.1:7443", "2A")


def test_a_node_identity_persists_and_its_keys_are_private(tmp_path: Path) -> None:
    assert identity.load(tmp_path) is None
    identity.save(tmp_path, EDGE, KeyFiles("certificate", "key", "authority"))
    loaded = identity.load(tmp_path)
    assert loaded == EDGE._replace(home=str(tmp_path))
    assert loaded.first_peer == Peer("first", "10.0.0.1:7443") and not loaded.first
    folder = tmp_path / "runtime/node"
    assert {file.name for file in folder.iterdir()} == {"node.json", "certificate.pem", "key.pem", "authority.pem"}
    assert {stat.S_IMODE(path.stat().st_mode) for path in folder.iterdir()} == {0o600}
    assert stat.S_IMODE(folder.stat().st_mode) == 0o700
    identity.remove(tmp_path)
    assert identity.load(tmp_path) is None and not any(folder.iterdir())


@pytest.mark.parametrize("text", ["", "{}", "[]", '{"name": "x"}'])
def test_a_damaged_identity_is_reported(tmp_path: Path, text: str) -> None:
    identity.save(tmp_path, EDGE)
    (tmp_path / "runtime/node/node.json").write_text(text)
    with pytest.raises(Corrupt, match=r"cannot read .*node\.json"):
        identity.load(tmp_path)


def test_node_and_server_names_are_valid() -> None:
    assert identity.checked_name(identity.usual_name())
    for name in ("", "Edge", "-a", "a-", "a.b", "a" * 64, "a\n"):
        with pytest.raises(Refused):
            identity.checked_name(name)
    assert server_name("edge-1", "Plant_7") == "api.edge-1.plant-7.internal"


def test_addresses_are_split_into_host_and_port() -> None:
    for text, parts in {
        "plant.example:7443": ("plant.example", 7443), "10.0.0.1": ("10.0.0.1", 0), "[::1]:80": ("::1", 80),
        "[fd00::2]": ("fd00::2", 0), ":7443": ("", 7443), "7443": ("", 7443),
    }.items():  # fmt: skip
        assert host_and_port(text) == parts
        assert not parts[1] or text.isdecimal() or join_host_port(*parts) == text
    for text in ("::1", "a:b", "a:99999", "http://a", "a b", "a@b:1", "[::1", "a:1:2", "99999", "123456", "[x]:1"):
        with pytest.raises(Refused, match="as an address"):
            host_and_port(text)
    with pytest.raises(Refused) as refused:
        host_and_port("fd00::2")
    assert refused.value.hint == "write [fd00::2], or [fd00::2]:PORT"
