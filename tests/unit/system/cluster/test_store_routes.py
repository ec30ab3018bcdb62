"""A node never loses its route to a cluster store behind a published port."""

import pytest

from headworks.model.specs import Publish
from headworks.nodes.published import Neighbour
from headworks.system.cluster.store.store_routes import Route, local_ports, renewed, to_other_machines, with_routes

ADDRESS = "postgresql://plant:${secret:store}@127.0.0.1:6432/headworks"
AT_A, AT_B = Route(6432, "a", "10.0.0.1:443"), Route(6432, "b", "10.0.0.2:443")
SERVES = {"b": Neighbour(AT_B.address, "1B", {"main/pool": Publish(6432), "main/web": Publish(80)})}


@pytest.mark.parametrize(
    ("address", "ports"),
    [
        (ADDRESS, [6432]),
        ("postgresql://localhost,db:1,127.0.0.1:6433/plant?sslrootcert=/a@b", [5432, 6433]),
        ("postgresql://plant:${file:/etc/word}@127.0.0.1:6432/plant", [6432]),
        ("etcd://127.0.0.1", [2379]),
        ("zookeeper://zk1:2181,[::1]:2181", []),
        ("", []),
    ],
)
def test_loopback_ports_are_found(address: str, ports: list[int]) -> None:
    assert local_ports(address) == ports


def test_a_route_is_replaced_only_by_current_store_data() -> None:
    assert renewed([AT_A], ADDRESS, SERVES, is_current=True) == (AT_B,)
    assert renewed([AT_A], ADDRESS, SERVES, is_current=False) == (AT_A,), "another node has told a newer one"
    assert renewed([], ADDRESS, SERVES, is_current=False) == (AT_B,), "the store has just moved there"
    assert renewed([AT_A], ADDRESS, {}, is_current=True) == (AT_A,), "its node counts as down, or stops the service"
    assert renewed([AT_A], "postgresql://db:6432/plant", SERVES, is_current=True) == ()


def test_a_new_node_reaches_the_store_before_member_discovery() -> None:
    routes = to_other_machines([AT_A, AT_B, Route(6432, "beside", "127.0.0.1:7444")], own="b")
    ((name, node),) = with_routes({}, routes).items()
    assert (name, node.address, list(node.served.values())) == ("a", AT_A.address, [Publish(6432)])
