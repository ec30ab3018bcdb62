"""The address of the console in messages."""

import pytest

from headworks.model.specs import ConsoleSpec


@pytest.mark.parametrize("listen", ["", "127.0.0.1:80", "localhost:80", "[::1]:80", "0.0.0.0:80", "[::]:80"])
def test_a_local_or_unspecified_address_needs_a_url(listen: str) -> None:
    assert not ConsoleSpec(listen).link_url
    assert ConsoleSpec(listen, "https://plant.example/").link_url == "https://plant.example"


@pytest.mark.parametrize("listen", ["192.0.2.1:80", "plant.example:80", "[2001:db8::1]:80"])
def test_a_reachable_address_is_linked(listen: str) -> None:
    assert ConsoleSpec(listen).link_url == f"http://{listen}"
