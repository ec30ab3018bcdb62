"""For a host name with several addresses, the reachable one is used and remembered."""

import socket

import pytest

from headworks.model.specs import Publish
from headworks.nodes.host_addresses import create_connection, looked_up
from headworks.nodes.published import Neighbour
from headworks.system.cluster.ports.published_ports import _with_number
from support.host_names import ALIVE, DEAD, NAME, two_addresses
from support.ports import free_port


@pytest.mark.parametrize("is_silent", [False, True])
def test_the_reachable_address_is_used_and_then_preferred(is_silent: bool) -> None:
    port = free_port()
    with socket.create_server((ALIVE, port)), two_addresses(port, is_silent=is_silent):
        assert looked_up(NAME, port) == [DEAD, ALIVE]
        with create_connection(NAME, port, 20) as connection:
            assert connection.getpeername() == (ALIVE, port) and connection.gettimeout() == 20
        assert looked_up(NAME, port) == [ALIVE, DEAD]


@pytest.mark.parametrize(("is_silent", "error"), [(False, ConnectionRefusedError), (True, TimeoutError)])
def test_the_reason_is_reported_when_no_address_is_reachable(is_silent: bool, error: type[OSError]) -> None:
    port = free_port()
    with two_addresses(port, is_silent=is_silent), pytest.raises(error):
        create_connection(NAME, port, 0.3 if is_silent else 20)


def test_nginx_keeps_the_last_reachable_address_while_the_node_is_down() -> None:
    port = free_port()
    node = Neighbour(f"{NAME}:{port}", "1A", {"shop/web": Publish(8080)})
    with two_addresses(port, is_silent=False):
        assert _with_number(node) == (node._replace(address=f"{DEAD}:{port}"), False)
        with socket.create_server((ALIVE, port)):
            assert _with_number(node) == (node._replace(address=f"{ALIVE}:{port}"), True)
        assert _with_number(node) == (node._replace(address=f"{ALIVE}:{port}"), False)
