"""Which home a node has, when a machine has several."""

import sys
from pathlib import Path

import pytest

from headworks.client.find_home import check_platform, find_home, home_for_node, label, shown_name
from headworks.errors import NotFound, Refused
from headworks.nodes.former_membership import FormerMembership
from headworks.nodes.identity import Identity, save
from headworks.system.cluster.membership import Settings


def node(folder: Path, home: str, name: str, platform: str) -> Path:
    """A home that is a node, and to which nothing was applied."""
    path = folder / ".headworks" / home
    save(path, Identity(name, platform, "127.0.0.1:1", "127.0.0.1:1", "first", "127.0.0.1:1", "1"))
    return path


def test_a_new_node_gets_the_default_home_unless_it_is_taken(tmp_path: Path) -> None:
    env = {"HOME": str(tmp_path)}
    usual = tmp_path / ".headworks/plant"
    assert home_for_node("plant", "edge-1", env) == usual
    node(tmp_path, "plant", "first", "plant")
    assert home_for_node("plant", "edge-1", env) == tmp_path / ".headworks/plant.edge-1"
    assert home_for_node("plant", "first", env) == home_for_node("plant", "", env) == usual


def test_a_node_is_selected_by_its_name(tmp_path: Path) -> None:
    env = {"HOME": str(tmp_path)}
    first, edge = node(tmp_path, "plant", "first", "plant"), node(tmp_path, "plant.edge-1", "edge-1", "plant")
    for name, home in (("first", first), ("edge-1", edge)):
        assert find_home(env={**env, "HEADWORKS_NODE": name}, folder=tmp_path) == home
    assert find_home(env={**env, "HEADWORKS_NODE": "first", "HEADWORKS_HOME": str(edge)}) == edge, "as units have it"
    with pytest.raises(NotFound, match="cannot find the node edge-2 on this machine") as missing:
        find_home(env={**env, "HEADWORKS_NODE": "edge-2"}, folder=tmp_path)
    assert missing.value.hint == "local nodes: first, edge-1"
    other = node(tmp_path, "shop", "first", "shop")
    with pytest.raises(Refused, match="several platforms have a node with this name"):
        find_home(env={**env, "HEADWORKS_NODE": "first"}, folder=tmp_path)
    (tmp_path / "platform.yaml").write_text("version: 2\nplatform: shop\n")
    assert find_home(env={**env, "HEADWORKS_NODE": "first"}, folder=tmp_path) == other


def test_the_home_of_a_node_belongs_to_its_platform(tmp_path: Path) -> None:
    edge = node(tmp_path, "plant.edge-1", "edge-1", "plant")
    assert shown_name(edge) == "plant"
    assert label(edge, {"HOME": str(tmp_path)}) == "plant.edge-1 (platform: plant)"
    check_platform(edge, "plant")
    with pytest.raises(Refused, match="this is the home of the platform plant"):
        check_platform(edge, "shop")


def test_a_server_joins_with_the_home_of_its_service(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    service, env = tmp_path / "service", {"HOME": str(tmp_path)}
    (service / "runtime").mkdir(parents=True)
    monkeypatch.setattr(sys.modules[home_for_node.__module__], "SERVICE", service)
    assert home_for_node("plant", "", env) == home_for_node("plant", "edge-1", env) == service


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        (Settings(), Settings("edge", ":443", "127.0.0.1:7443")),
        (Settings("box", "plant.example.com"), Settings("box", "plant.example.com:443", "127.0.0.1:7443")),
        (Settings(address=":9000"), Settings("edge", ":9000")),
    ],
)
def test_a_node_stays_behind_nginx_unless_it_is_given_another_port(given: Settings, expected: Settings) -> None:
    assert given.with_defaults(FormerMembership("plant", "edge", ":443", "127.0.0.1:7443")) == expected
